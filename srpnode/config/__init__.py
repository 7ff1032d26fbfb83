"""Whole server: the keys of the configuration file."""
