"""Notes which records a room of the store has, in the temporary database of an import."""

import sqlite3

from srpnode.history.engine import UNLIMITED, Record

SCHEMA = """
CREATE TABLE present (owner, position, id, time_ms, PRIMARY KEY (owner, position)) WITHOUT ROWID;
CREATE INDEX ids ON present (owner, id);
"""


class Inventory:
    def __init__(self, db: sqlite3.Connection, owner: int) -> None:
        self._db = db
        self._owner = owner
        self._is_empty = True  # as in a first restore, which then needs no query

    def add(self, record: Record) -> None:
        row = self._owner, record.position, record.id, record.time_ms
        self._db.execute("INSERT OR REPLACE INTO present VALUES (?, ?, ?, ?)", row)
        self._is_empty = False

    def find_position(self, record: Record) -> int:
        """That of the store's record with the same ID, or 0."""
        query = "SELECT max(position) FROM present INDEXED BY ids WHERE owner = ? AND id = ?"
        return self._select(query, record.id, default=0)

    def find_time_ms(self, position: int) -> int:
        query = "SELECT max(time_ms) FROM present WHERE owner = ? AND position = ?"
        return self._select(query, position, default=UNLIMITED)

    def find_newest_ms(self, skipped: int) -> int:
        """Among all but the first `skipped` records."""
        rest = "SELECT time_ms FROM present WHERE owner = ? ORDER BY position LIMIT -1 OFFSET ?"
        return self._select(f"SELECT max(time_ms) FROM ({rest})", skipped, default=0)

    def _select(self, query: str, value: object, default: int) -> int:
        if self._is_empty:
            return default
        (found,) = self._db.execute(query, (self._owner, value)).fetchone()
        return default if found is None else found
