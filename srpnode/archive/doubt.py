"""Tells a failed read from damage. SQLite reports both as corruption.

Network storage can fail a read and serve the next one, and a needless salvage would take hours and
give all readers the notice. So each thread repeats what has failed, first at once, and then after
each pause. Only a failure that lasts for about three seconds counts as damage.

A repeated step may succeed because it omits the chore that has failed, such as reading a link. So
failures that keep returning count as damage too.
"""

import sqlite3
from collections.abc import MutableSequence

from srpnode.archive.meta import DamageError

PAUSE_MS = 500
FAILURES_MAX = 8  # in a row
RELAPSES_MAX = 64  # with successes between them, but no long pause
FORGET_MS = 40_000  # a link is read every 15 s
SQLITE_IOERR_CORRUPTFS = sqlite3.SQLITE_IOERR | 33 << 8  # EIO outside of a statement


def read_code(error: Exception) -> int:
    """SQLite's primary result code, or 0."""
    return int(getattr(error, "sqlite_errorcode", 0)) & 255


def is_damage(error: Exception) -> bool:
    """Whether the error means damage, at least if it lasts."""
    is_certain = isinstance(error, DamageError) or read_code(error) == sqlite3.SQLITE_NOTADB
    return is_certain or may_pass(error)


def may_pass(error: Exception) -> bool:
    """Whether one failed read can cause this sign of damage."""
    is_eio = getattr(error, "sqlite_errorcode", 0) == SQLITE_IOERR_CORRUPTFS
    return is_eio or read_code(error) == sqlite3.SQLITE_CORRUPT


class Doubt:
    """The recent failures of one kind of step. notes: for the journal"""

    def __init__(self, notes: MutableSequence[str]) -> None:
        self._notes = notes
        self._failures = self._relapses = 0
        self._failed_ms = -FORGET_MS
        self.retry_ms = 0

    def note_failure(self, now_ms: int) -> bool:
        """Returns whether it has lasted."""
        if now_ms - self._failed_ms >= FORGET_MS:
            self._relapses = 0
            self._notes.append("a read of the archive has failed and is repeated; check the disk")
        self._failures += 1
        self._relapses += 1
        self._failed_ms = now_ms
        self.retry_ms = now_ms if self._failures == 1 else now_ms + PAUSE_MS
        return self._failures >= FAILURES_MAX or self._relapses >= RELAPSES_MAX

    def note_success(self) -> None:
        self._failures = 0

    def forget(self) -> None:
        """The very read that has failed has succeeded, or its file is gone."""
        self._failures = self._relapses = 0
