"""Stores the appends of all rooms in one commit of SQLite.

One query finds the rooms and the repeats, Python decides on each append, and three statements write
the result. A statement for each record would cost more, and wait for the GIL each time.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from sqlite3 import Connection
from typing import Any

from srpnode.core.logwire import PART_BYTES, position
from srpnode.history.engine import CONFLICT, STALE, START, Append, Growth, Record, Room, Stored
from srpnode.history.engines.rows import add_tombstones, create_room, make_tombstones, measure

ROWS_MAX = 64  # in one statement; an old SQLite takes only 999 values
FIND = """
SELECT records.position, records.time_ms, rooms.key, rooms.cluster, floor, head, rooms.size,
    rooms.time_ms, column1
FROM (VALUES {})
CROSS JOIN clusters ON clusters.id = column2
CROSS JOIN rooms ON rooms.cluster = clusters.key AND rooms.id = column3
LEFT JOIN records ON room = rooms.key AND records.id = column4
"""
# An error undoes the whole transaction. OR FAIL saves SQLite a journal for the statement alone.
ADD_RECORDS = """
INSERT OR FAIL INTO records (cluster, room, position, id, time_ms, size, mark, data) VALUES {}
"""
UPDATE_ROOMS = """
INSERT OR FAIL INTO rooms (key, floor, head, size, time_ms) VALUES {} ON CONFLICT (key) DO UPDATE
SET floor = excluded.floor, head = excluded.head, size = excluded.size, time_ms = excluded.time_ms
"""

Job = tuple[Room, list[Append]]
Outcome = tuple[list[Stored | None], Growth | None]


@dataclass(slots=True)
class RoomRow:
    key: int
    cluster: int
    floor: str
    head: str
    size: int
    time_ms: int


def append_all(db: Connection, jobs: list[Job]) -> list[Outcome]:
    """Does Engine.append() for each job, in order. A room may have several jobs."""
    commit = Commit(db)
    commit.load(jobs)
    outcomes = [commit.append(room, appends) for room, appends in jobs]
    commit.save()
    return outcomes


class Commit:
    """The rows that a transaction changes. It remembers nothing for the next one."""

    def __init__(self, db: Connection) -> None:
        self._db = db
        self._rooms: dict[Room, RoomRow] = {}
        self._originals: dict[tuple[int, bytes], Record] = {}  # by the room's key and their ID
        self._unwritten: list[tuple[object, ...]] = []  # rows of records
        self._added_bytes: defaultdict[int, int] = defaultdict(int)  # by the cluster's key

    def load(self, jobs: list[Job]) -> None:
        wanted = [(room, each.record) for room, appends in jobs for each in appends]
        keys = [(index, *room, record.id) for index, (room, record) in enumerate(wanted)]
        for at, time_ms, *fields, index in _execute(self._db, FIND, keys):
            room, record = wanted[index]
            row = self._rooms[room] = RoomRow(*fields)
            if at is not None:
                self._originals[row.key, record.id] = record.placed(at, time_ms)

    def append(self, room: Room, appends: list[Append]) -> Outcome:
        if room not in self._rooms:
            if not any(each.fits(0, 0) for each in appends):
                return [None] * len(appends), None
            create_room(self._db, room, START)
            self.load([(room, appends)])
        row = self._rooms[room]
        floor, head, size = row.floor, row.head, row.size
        new: list[Record] = []
        results = [self._decide(room, row, each, new) for each in appends]
        self._added_bytes[row.cluster] += row.size - size
        if row.floor != floor:
            return results, None
        return results, Growth(head, row.head, row.size - size, row.key, new, True)

    def save(self) -> None:
        self._write_records()
        rows = [(r.key, r.floor, r.head, r.size, r.time_ms) for r in self._rooms.values()]
        _execute(self._db, UPDATE_ROOMS, rows)
        for cluster, size in self._added_bytes.items():
            self._db.execute("UPDATE clusters SET size = size + ? WHERE key = ?", (size, cluster))

    def _decide(self, room: Room, row: RoomRow, append: Append, new: list[Record]) -> Stored | None:
        """Adds the record to `new` if it is stored."""
        record = append.record
        original = self._originals.get((row.key, record.id))
        if original and original.position > append.last_dropped(position(row.floor)):
            return Stored(original.cursor, is_new=False)
        if append.replaces:
            if append.conflicts_with(row.floor, row.head):
                return CONFLICT
            self._write_records()  # the snapshot may replace some of them
            replaced = (
                row.size
                if append.expected
                else measure(self._db, row.key, row.floor, append.replaces)
            )
            if replaced is None:
                return STALE
        else:
            replaced = 0
        if not append.fits(row.size, replaced):
            return None
        time_ms = append.time_after(row.time_ms if row.size else 0)
        freed = 0 if append.is_partial else replaced
        if append.replaces and not append.is_partial:
            self._raise_floor(room, row, append, append.replaces)
        row.size -= freed
        if original:
            self._db.execute("DELETE FROM records WHERE room = ? AND id = ?", (row.key, record.id))
        record = record.placed(position(row.head) + 1, time_ms)
        self._add(row, record)
        new.append(record)
        return Stored(row.head, True, row.size, freed)

    def _raise_floor(self, room: Room, row: RoomRow, append: Append, floor: str) -> None:
        if append.erases:
            add_tombstones(self._db, room, make_tombstones(self._db, row.key, row.floor, floor))
        if append.expected:  # usually the room's only record, so no sweep needs another commit
            query = "DELETE FROM records WHERE room = ? AND position = ?"
            self._db.execute(query, (row.key, position(floor)))
        row.floor = floor
        if append.skips_positions(row.head):
            row.floor = row.head = append.starts_at

    def _add(self, row: RoomRow, record: Record) -> None:
        row.head = record.cursor
        row.size += record.size
        row.time_ms = record.time_ms
        self._originals[row.key, record.id] = record
        if not record.is_large:
            self._unwritten.append((row.cluster, row.key, *record))
            return
        self._unwritten.append((row.cluster, row.key, *record._replace(data=b"")))
        self._write_records()
        (key,) = self._db.execute("SELECT last_insert_rowid()").fetchone()
        offsets = range(0, record.size, PART_BYTES)
        parts = ((key, offset, record.data[offset : offset + PART_BYTES]) for offset in offsets)
        self._db.executemany("INSERT INTO parts VALUES (?, ?, ?)", parts)

    def _write_records(self) -> None:
        _execute(self._db, ADD_RECORDS, self._unwritten)
        self._unwritten.clear()


def _execute(db: Connection, template: str, rows: Sequence[tuple[object, ...]]) -> list[Any]:
    """Passes the rows in powers of two, so that few statements are ever compiled."""
    found = []
    while rows:
        count = min(ROWS_MAX, 1 << (len(rows).bit_length() - 1))
        statement = _expand(template, count, len(rows[0]))
        # sqlite3 searches for an adapter for each bytes object, but not for a bytearray.
        values = [bytearray(v) if type(v) is bytes else v for row in rows[:count] for v in row]
        found += db.execute(statement, values).fetchall()
        rows = rows[count:]
    return found


@cache
def _expand(template: str, rows: int, columns: int) -> str:
    row = f"({','.join('?' * columns)})"
    return template.format(",".join([row] * rows))
