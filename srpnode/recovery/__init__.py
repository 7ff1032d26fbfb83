"""Whole server: backup and restore of a server, and export and import of its history."""
