"""What a state folder keeps of one room: its logical clock, its ledger and its position."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from srpnode.peer.delivery.reading.ledger import Generation, IdSet, Ledger, Summary
from srpnode.peer.delivery.reading.visit import Times
from srpnode.peer.delivery.state.store import Store

# Each is followed by the room's ID.
SETTINGS = (
    "clock",
    "cursor",
    "stragglers",
    "ledger",
    "migrated",
    "suspects",
    "heard",
    "worked",
    "consumed",
    "committed",
    "visit",
)
MERGE_ROWS = 512  # of one ID each, after which they become a chunk
CHUNK_BYTES = 32_768  # a chunk that has reached this size is not written again


class Position(NamedTuple):
    """See Bookmark."""

    cursor: str = ""
    horizon_s: float = 0.0
    stragglers: tuple[str, ...] = ()


class RoomState:
    """The `put_` methods are part of the caller's transaction; `note_` methods have their own.

    is_deleted     callbacks that outlive forget() must store nothing
    is_migrated    the IDs that 0.2.0 or 0.3.0 kept for all rooms together apply to this room
    """

    def __init__(self, store: Store, subcluster_id: bytes, number: int) -> None:
        self.clock = int(store.get(f"clock {subcluster_id.hex()}", 0))
        self.is_deleted = False
        self.is_migrated = bool(store.get(f"migrated {subcluster_id.hex()}", False))
        self._store = store
        self._hex_id = subcluster_id.hex()
        self._number = number
        self._ledger: Ledger | None = None
        self._stragglers: tuple[str, ...] = ()
        self._loose_rows = 0
        self._unsaved: Position | None = None  # after a failed write

    @property
    def is_open(self) -> bool:
        return not self.is_deleted and not self._store.is_closed

    def ledger(self) -> Ledger:
        """Loads the IDs of the finished events. The result saves itself when it rotates."""
        ledger = Ledger()
        self._ledger = ledger
        if stored := self._store.get(f"ledger {self._hex_id}", None):
            ledger.number, *summaries = stored
            newer, older, ledger.forgotten = (Summary(*each) for each in summaries)
        else:
            newer = Summary()
            older = Summary()
        with self._store.explained():
            ledger.newer = Generation(self._ids(ledger.number), newer)
            ledger.older = Generation(self._ids(ledger.number - 1), older)
        ledger.on_rotate = self.note_ledger
        ledger.measure()
        return ledger

    def position(self) -> Position:
        cursor, horizon_s = self._store.get(f"cursor {self._hex_id}", (None, 0.0))
        self._stragglers = tuple(self._store.get(f"stragglers {self._hex_id}", ()))
        return Position(cursor or "", horizon_s, self._stragglers)

    def note_position(self, position: Position) -> None:
        if self.is_open:
            self._unsaved = position
            with self._store.in_background():
                with self.transaction():
                    self._put("cursor", [position.cursor or None, position.horizon_s])
                    if position.stragglers or self._stragglers:
                        self._put("stragglers", position.stragglers)
                self._unsaved = None
            self._stragglers = self._stragglers or position.stragglers

    def visit(self) -> Times:
        return Times(*self._store.get(f"visit {self._hex_id}", ()))

    def note_visit(self, times: Times) -> None:
        if self.is_open:
            self._store.note(f"visit {self._hex_id}", list(times))

    def suspects(self) -> dict[str, int]:
        """The marks of Suspects."""
        return dict(self._store.get(f"suspects {self._hex_id}", {}))

    def note_suspects(self, marks: dict[str, int]) -> None:
        if self.is_open:
            self._store.note(f"suspects {self._hex_id}", marks)

    def heard(self) -> int:
        """The position of the last letter that a listener got."""
        return int(self._store.get(f"heard {self._hex_id}", 0))

    def note_heard(self, last: int) -> None:
        if self.is_open:
            self._store.note(f"heard {self._hex_id}", last)

    def worked(self) -> list[str]:
        """The event names whose listeners have succeeded without closing, in an ordered room."""
        return list(self._store.get(f"worked {self._hex_id}", []))

    def note_worked(self, names: list[str]) -> None:
        if self.is_open:
            self._store.note(f"worked {self._hex_id}", names)

    def consumed(self) -> dict[str, str]:
        """The cursors of consume(), by event name."""
        return dict(self._store.get(f"consumed {self._hex_id}", {}))

    def committed(self) -> dict[str, list[Any]]:
        """The commit times of those cursors; see rooms/positions.py."""
        return dict(self._store.get(f"committed {self._hex_id}", {}))

    def save_consumed(self, cursors: dict[str, str], times: dict[str, list[Any]]) -> None:
        """Raises StateError."""
        if not self.is_open:
            return
        with self._store.explained():
            try:
                self._write_consumed(cursors, times)
            except sqlite3.OperationalError:
                # After a checkpoint, the log reuses its space, so a full disk may still do.
                self._store.db.execute("PRAGMA wal_checkpoint")
                self._write_consumed(cursors, times)

    def _write_consumed(self, cursors: dict[str, str], times: dict[str, list[Any]]) -> None:
        with self._store.db:
            self._put("consumed", cursors)
            self._put("committed", times)

    def note_finished(self, event_id: bytes, clock: int) -> None:
        if self.is_open:
            with self._store.in_background(), self.transaction():
                self.put_finished(event_id, clock)

    def note_ledger(self) -> None:
        if self.is_open:
            with self._store.in_background(), self.transaction():
                self.put_ledger()

    def close(self) -> None:
        """The room is left. Its callbacks may still finish events."""
        if self._unsaved:
            self.note_position(self._unsaved)
        if self._loose_rows:
            self.note_ledger()

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """After a rollback, as on a full disk, the next write saves the clock and the ledger."""
        clock = self.clock
        try:
            with self._store.db:
                yield
        except BaseException:
            self.clock = clock
            self._loose_rows = MERGE_ROWS
            raise

    def put_migrated(self) -> None:
        self._put("migrated", True)

    def put_finished(self, ids: bytes, clock: int) -> None:
        if ids:
            row = self._number, self._ledger.number if self._ledger else 0, ids
            self._store.db.execute("INSERT INTO ids VALUES (?, ?, ?)", row)
            self._loose_rows += 1
        if self._loose_rows >= MERGE_ROWS:
            self.put_ledger()
        if clock > self.clock:
            self._put("clock", clock)
            self.clock = clock

    def put_ledger(self) -> None:
        """Saves the summaries, merges the newest IDs, and deletes the forgotten ones."""
        ledger = self._ledger
        db = self._store.db
        if ledger is None:
            return
        summaries = ledger.newer.summary, ledger.older.summary, ledger.forgotten
        self._put("ledger", [ledger.number, *([s.authors, s.committed_ms] for s in summaries)])
        small = f"FROM ids WHERE room = ? AND generation = ? AND length(ids) < {CHUNK_BYTES}"
        for key in (self._number, ledger.number - 1), (self._number, ledger.number):
            if len(rows := db.execute(f"SELECT ids {small}", key).fetchall()) > 1:
                db.execute(f"DELETE {small}", key)
                db.execute("INSERT INTO ids VALUES (?, ?, ?)", [*key, b"".join(r[0] for r in rows)])
        oldest = self._number, ledger.number - 1
        db.execute("DELETE FROM ids WHERE room = ? AND generation < ?", oldest)
        self._loose_rows = 0

    def _ids(self, generation: int) -> IdSet:
        query = "SELECT ids FROM ids WHERE room = ? AND generation = ?"
        rows = self._store.db.execute(query, [self._number, generation])
        return IdSet(b"".join(row[0] for row in rows))

    def _put(self, name: str, value: object) -> None:
        self._store.put(f"{name} {self._hex_id}", value)


def delete(store: Store, subcluster_id: bytes) -> None:
    """Removes a room, as part of the caller's transaction."""
    names = [[f"{name} {subcluster_id.hex()}"] for name in SETTINGS]
    store.db.executemany("DELETE FROM settings WHERE name = ?", names)
    query = "DELETE FROM ids WHERE room = (SELECT number FROM rooms WHERE id = ?)"
    store.db.execute(query, [subcluster_id])
    store.db.execute("DELETE FROM rooms WHERE id = ?", [subcluster_id])
    store.copies.remove_room(subcluster_id)


def register(store: Store, subcluster_id: bytes, day: int) -> RoomState:
    """Marks a room as used on this day, as part of the caller's transaction."""
    store.db.execute(
        "INSERT INTO rooms (id, used_day) VALUES (:id, :day) "
        "ON CONFLICT (id) DO UPDATE SET used_day = :day WHERE used_day != :day",
        {"id": subcluster_id, "day": day},
    )
    row = store.db.execute("SELECT number FROM rooms WHERE id = ?", [subcluster_id]).fetchone()
    return RoomState(store, subcluster_id, row[0])
