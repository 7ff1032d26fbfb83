"""After the operator's purge, goes over the file once to overwrite stale copies of its packets.

The meta row has the next page, so a restart continues the pass. A further purge begins it again.
"""

import sqlite3
from pathlib import Path

from srpnode.archive import files
from srpnode.archive.space import Space
from srpnode.archive.store import Store
from srpnode.remnants import Scrubber

STEP_MS = 200  # so that it takes little of the disk's time
RETRY_MS = 60_000


class Scrubbing:
    """Close it after the database. folder: None for an archive in memory"""

    def __init__(self, store: Store, folder: Path | None) -> None:
        self._store = store
        self._scrubber = Scrubber(folder / files.DATABASE) if folder else None
        self._due_ms = 0

    def step(self, space: Space, now_ms: int) -> None:
        """Between two transactions. Raises sqlite3.Error if the file is damaged."""
        store = self._store
        if not (self._scrubber and store.meta.scrub_page) or now_ms < self._due_ms:
            return
        self._due_ms = now_ms + STEP_MS
        try:
            store.meta.scrub_page = self._scrubber.step(store.db, store.meta.scrub_page)
            if not store.meta.scrub_page:
                store.needs_meta = True
                store.has_removed = not space.empty_log(store)
        except (sqlite3.OperationalError, OSError):  # a full disk, which must not fail the commits
            self._due_ms = now_ms + RETRY_MS

    def close(self) -> None:
        if self._scrubber:
            self._scrubber.close()
