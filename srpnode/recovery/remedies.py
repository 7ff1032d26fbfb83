"""Says what to do about the failures of a backup that would recur every night."""

import errno
import os
import shlex
from pathlib import Path

from srpnode.config import locations
from srpnode.config.load import Loaded
from srpnode.daemon.health.sandbox import HIDDEN
from srpnode.daemon.state import server_files
from srpnode.history.backup import backups
from srpnode.history.engine import Room
from srpnode.history.engines import database_path, engine_name

TIMER = "srpnode-backup"
EDIT = f"with `systemctl edit {TIMER}`"


def for_timer(error: OSError, folder: Path) -> str:
    """For a folder in which no file can be made. Empty unless the timer's sandbox is the cause."""
    if os.path.basename(os.environ.get("RUNTIME_DIRECTORY", "")) != TIMER:
        return ""
    if isinstance(error, PermissionError):
        command = f"chgrp root {shlex.quote(str(folder))} && chmod g+rwx {shlex.quote(str(folder))}"
        return f"the timer may not write into another user's folder; run `{command}`"
    if any(map(folder.is_relative_to, HIDDEN["ProtectHome"])):
        settings = f"ProtectHome=read-only and ReadWritePaths={folder}"
        return f"the timer's sandbox hides home folders; add {settings} {EDIT}"
    if error.errno == errno.EROFS:
        return f"it is read-only for the timer; add ReadWritePaths={folder} {EDIT}"
    return ""


def for_missing(path: str) -> str:
    if not (unit := server_files.find_lender(path)):
        return f"{path} is missing; bring it back, or restart if it is new"
    return (
        f"{path} is a credential that only {unit} has; give the backup the same LoadCredential= "
        f"line {EDIT}, and run `systemctl start {TIMER}` (no two credentials may share a name)"
    )


def for_damage(loaded: Loaded, path: Path, room: Room | None) -> str:
    """The commands that repair the store, from the last complete backup at or beside `path`."""
    is_default = not loaded.files or locations.is_default(loaded.files[0])
    options = [] if is_default else ["-c", loaded.files[0]]

    def history(*words: object) -> str:
        return shlex.join(["srpnode", "history", *map(str, words), *options])

    rescued = path.with_name("rescued.srph")
    candidates = path, *sorted(path.parent.glob(backups.DATED_NAMES), reverse=True)
    sources = [*filter(_has_complete_history, candidates)][:1]
    if room and engine_name(loaded.config) == "nats":
        selection = ["--application", room.cluster.hex(), "--room", room.id.hex()]
        removal = history("purge", *selection)
    else:
        selection = []
        database = database_path(loaded.config)
        aside = shlex.quote(str(database.with_name("damaged-XXXX")))
        removal = f'mv {shlex.quote(str(database))}* "$(mktemp -d {aside})"'
    steps = (
        f"{history('export', rescued)}  # it reports the damage again",
        removal,
        *(history("import", source, *selection) for source in (*sources, rescued)),
    )
    heading = "\nlater backups fail too; stop each server that uses this history, and run:"
    return "\n  ".join([heading, *steps])


def _has_complete_history(path: Path) -> bool:
    found = backups.read_backup(path)
    return bool(found and found.history and not found.about.problem)
