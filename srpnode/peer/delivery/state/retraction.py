"""Makes finished events unfinished again after close(); listening/closers.py decides when."""

from __future__ import annotations

import contextlib
import logging
from typing import Self

from srpnode.core.logwire import START, position
from srpnode.peer.delivery.reading.ledger import ID_BYTES
from srpnode.peer.delivery.state.room_state import Position, RoomState
from srpnode.peer.delivery.state.store import Store
from srpnode.peer.errors import StateError


class Retraction:
    """Opens the state folder once more, which close() has released."""

    def __init__(self, store: Store, subcluster_id: bytes, earlier: Position) -> None:
        """earlier: the room's position while the events were unfinished"""
        self._path = store.path
        self._subcluster_id = subcluster_id
        self._earlier = earlier
        self._marks: dict[bytes, int] = {}  # by the event's ID; see suspects.py

    def add(self, event_id: bytes, mark: int) -> Self:
        self._marks[event_id] = mark
        return self

    def save(self) -> None:
        if not self._path.exists():  # the application has removed its state
            return
        try:
            with contextlib.closing(Store(self._path.parent)) as store, store.explained():
                query = "SELECT number FROM rooms WHERE id = ?"
                if row := store.db.execute(query, [self._subcluster_id]).fetchone():
                    self._rewind(RoomState(store, self._subcluster_id, row[0]))
                    self._remove_ids(store, row[0])
        except StateError as error:
            text = "a listener failed after close(), but its event does not come again: %s"
            logging.getLogger("srpnode").warning(text, error)

    def _rewind(self, room: RoomState) -> None:
        saved = room.position()
        cursor = min(self._earlier.cursor, saved.cursor, key=lambda each: position(each or START))
        stragglers = tuple(dict.fromkeys(self._earlier.stragglers + saved.stragglers))
        room.note_position(Position(cursor, saved.horizon_s, stragglers))
        marks = {event_id.hex(): mark for event_id, mark in self._marks.items() if mark}
        room.note_suspects(room.suspects() | marks)

    def _remove_ids(self, store: Store, number: int) -> None:
        rows = store.db.execute("SELECT rowid, ids FROM ids WHERE room = ?", [number]).fetchall()
        with store.db:
            for rowid, chunk in rows:
                ids = (chunk[at : at + ID_BYTES] for at in range(0, len(chunk), ID_BYTES))
                kept = b"".join(each for each in ids if each not in self._marks)
                if kept != chunk:
                    store.db.execute("UPDATE ids SET ids = ? WHERE rowid = ?", [kept, rowid])
