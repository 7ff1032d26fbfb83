"""Waiting, ports, seeds, and what the machine allows."""
