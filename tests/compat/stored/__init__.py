"""Data that a release has stored, and the applications that write and open it."""
