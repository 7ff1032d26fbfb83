"""Syncs the stored outbox to disk, so that its events survive a power failure.

A sync for each event would slow a burst down to the disk's rate. After each sync we therefore
pause, and the next sync covers all events that came meanwhile and are still unconfirmed.
"""

from __future__ import annotations

import math

from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.peer.delivery.state.store import Store

PAUSE_FACTOR = 9  # times the duration of a sync, so syncs take a tenth of a burst's time
PAUSE_MAX_S = 1.0


class OutboxSync:
    """A failed sync is kept in `Store.failure`, which flush() raises."""

    def __init__(self, store: Store | None) -> None:
        self._store = store
        self._unsynced: set[Entry] = set()
        self._pause_end_s = -math.inf

    @property
    def due_s(self) -> float:
        return self._pause_end_s if self._unsynced else math.inf

    def add(self, entry: Entry) -> None:
        """The store has committed this event."""
        self._unsynced.add(entry)
        self.sync_if_due()

    def remove(self, entry: Entry) -> None:
        self._unsynced.discard(entry)

    def sync_if_due(self) -> None:
        if monotonic() >= self.due_s:
            self.sync()

    def sync(self) -> None:
        store = self._store
        if store and self._unsynced and not store.is_closed:  # closing syncs too
            started_s = monotonic()
            with store.in_background():
                sync_commits(store)
            pause_s = PAUSE_FACTOR * (monotonic() - started_s)
            self._pause_end_s = monotonic() + min(pause_s, PAUSE_MAX_S)
        self._unsynced.clear()


def sync_commits(store: Store) -> None:
    """SQLite syncs its log only with a commit, so this writes the version again."""
    db = store.db
    (version,) = db.execute("PRAGMA user_version").fetchone()
    db.execute("PRAGMA synchronous = FULL")
    try:
        db.execute(f"PRAGMA user_version = {version}")
    finally:
        db.execute("PRAGMA synchronous = NORMAL")
