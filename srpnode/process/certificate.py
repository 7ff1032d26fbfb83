"""Finds the gateway's certificate, and warns when a change of web.state_dir leaves it behind."""

import os

from srpnode.config import locations, schema
from srpnode.config.load import Loaded, source
from srpnode.process import exchange, state_dir
from srpnode.process.status_files import Status

NAME = "gateway.pem"


def path_in(directory: str) -> str:
    """The file that has the key and the certificate."""
    return os.path.join(directory, NAME)


def find_warnings(loaded: Loaded) -> list[str]:
    """For `check`, `reload` and the start of the gateway, before it makes a new certificate."""
    new_dir = loaded.config.web.state_dir
    if not loaded.files or not state_dir.is_missing(path_in(new_dir)):
        return []
    if not (old_dir := _find_old_dir(loaded)):
        return []
    problem = f"{new_dir} lacks {NAME}, and pages with shipped entries refuse a new certificate"
    remedy = f"move that file from {old_dir}, replacing any new one, and restart the gateway"
    return [f"web.state_dir: {problem}; {remedy}"]


def _find_old_dir(loaded: Loaded) -> str:
    """The directory in which the gateway of this configuration has had its certificate, or ""."""
    status = exchange.read(loaded.config.web.status_file, Status)
    report = status.get("configuration") if status else None
    if report and report["source"] == source(loaded.files[0]):
        running_dir = str(report["settings"].get("web.state_dir", ""))
        if not state_dir.is_missing(path_in(running_dir)):  # the node may not look into it
            return running_dir
    # Any other file may configure a second instance, which needs a certificate of its own.
    default_dir = schema.DEFAULT_WEB_STATE_DIR
    if locations.is_default(loaded.files[0]) and os.path.exists(path_in(default_dir)):
        return default_dir
    return ""
