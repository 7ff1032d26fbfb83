"""Notices a lost log. SQLite takes a missing or unreadable one for empty, and undoes its commits.

An empty file beside the log keeps two invariants, also through a kill or a power cut:

* It exists before a commit is confirmed, and stays until the database has all commits.
* While it exists, the log has a header. So only empty_log() may truncate the log.

The functions raise sqlite3.Error and OSError.
"""

import contextlib
import sqlite3
from pathlib import Path

from srpnode import disk
from srpnode.archive import files, raw


def is_log_lost(folder: Path) -> bool:
    """A running node may empty its log meanwhile, so we look at the mark twice."""
    mark = folder / files.LOG_MARK
    return mark.exists() and not raw.has_log_header(folder / files.DATABASE) and mark.exists()


def note_commit(folder: Path) -> None:
    """After a commit that has written to the log."""
    mark = folder / files.LOG_MARK
    if not mark.exists():
        with contextlib.suppress(OSError):  # a full disk must not stop the confirmations
            mark.touch(0o600)
            disk.sync(folder)


def empty_log(db: sqlite3.Connection, folder: Path | None) -> bool:
    """Returns False if a reader was in the way."""
    if not _checkpoint(db, "RESTART"):
        return False
    if folder:
        with contextlib.suppress(FileNotFoundError):
            (folder / files.LOG_MARK).unlink()
            disk.sync(folder)
    return _checkpoint(db, "TRUNCATE")


def _checkpoint(db: sqlite3.Connection, mode: str) -> bool:
    (is_busy, _, _) = db.execute(f"PRAGMA wal_checkpoint({mode})").fetchone()
    return not is_busy
