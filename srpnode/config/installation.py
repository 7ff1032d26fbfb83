"""Explains that the packages' configuration file is missing."""

import os

from srpnode.config import schema

TEMPLATE = "/usr/share/srpnode/initial.toml"


def explain_missing_file(path: str | None) -> str:
    """A message if `path` means the file that the package has created, and it is gone; else ""."""
    file = schema.DEFAULT_FILE
    if path not in (None, file) or os.path.lexists(file) or not os.path.exists(TEMPLATE):
        return ""
    return (
        f"{file} is missing, so the service cannot start; restore it from your backup, or run "
        f"`install -m 644 {TEMPLATE} {file}`, which opens the server to everybody "
        f"unless a file in {file}.d restricts it"
    )
