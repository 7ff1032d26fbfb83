"""Sends files and folders between two peers that share a ticket."""
