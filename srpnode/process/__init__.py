"""Whole server: what node, gateway and HTTP service all use, and the files that they exchange."""
