"""The part of the outbox whose events are never given up. It can be larger than memory."""

from __future__ import annotations

from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.peer.delivery.state.outbox_sync import sync_commits
from srpnode.peer.delivery.state.store import Store, dump, load


def spooled_keys(store: Store) -> list[bytes]:
    """The shared keys of the rooms that have such events. Raises StateError."""
    with store.explained():
        return [key for (key,) in store.db.execute("SELECT DISTINCT shared_key FROM spool")]


class Spool:
    """The stored events of one room. Their numbers only grow. Methods raise StateError."""

    def __init__(self, store: Store, shared_key: bytes) -> None:
        self._store = store
        self._shared_key = shared_key
        self._is_synced = True

    def measure(self) -> tuple[int, int, int]:
        """The number of events, their bytes, and the number of the newest."""
        query = "SELECT count(*), total(size), max(number) FROM spool WHERE shared_key = ?"
        with self._store.explained():
            count, size, newest = self._store.db.execute(query, [self._shared_key]).fetchone()
        return count, int(size), newest or 0

    def add(self, entry: Entry) -> int:
        """Returns the event's number."""
        return self._store.claim_space(lambda: self._insert(entry))

    def _insert(self, entry: Entry) -> int:
        value = dump([entry.event, [datagram.hex() for datagram in entry.datagrams]])
        statement = "INSERT INTO spool (shared_key, size, value) VALUES (?, ?, ?)"
        with self._store.explained(), self._store.db as db:
            inserted = db.execute(statement, [self._shared_key, entry.size, value])
        self._is_synced = False
        return inserted.lastrowid or 0

    def next(self, after: int) -> tuple[int, Entry]:
        """The oldest event after a number, which must exist."""
        query = "SELECT number, value FROM spool WHERE shared_key = ? AND number > ? ORDER BY 1"
        with self._store.explained():
            rows = self._store.db.execute(f"{query} LIMIT 1", [self._shared_key, after])
            ((number, value),) = rows
            name, datagrams = load(value)
            return number, Entry(name, self._shared_key, [*map(bytes.fromhex, datagrams)])

    def remove(self, first: int, last: int) -> None:
        statement = "DELETE FROM spool WHERE shared_key = ? AND number BETWEEN ? AND ?"
        with self._store.explained(), self._store.db as db:
            db.execute(statement, [self._shared_key, first, last])
        self._is_synced = False

    def note_done(self, number: int) -> None:
        """Keeps its error in `Store.failure`: the event is then only sent again."""
        with self._store.in_background():
            self.remove(number, number)

    def sync(self) -> None:
        """Lets the changes so far survive a power failure."""
        if not self._is_synced and not self._store.is_closed:  # closing syncs too
            self._store.claim_space(self._sync)

    def _sync(self) -> None:
        with self._store.explained():
            sync_commits(self._store)
        self._is_synced = True
