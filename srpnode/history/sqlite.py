"""The embedded engine. A confirmed record has been synced to this server's disk."""

import shutil
import time
from collections.abc import AsyncIterator
from pathlib import Path
from sqlite3 import Connection

from srpnode.core.logwire import PAGE_BYTES, PART_BYTES, position
from srpnode.history.database import Database
from srpnode.history.engine import (
    FLOOR_S,
    START,
    Append,
    Bounds,
    EngineError,
    Growth,
    Notify,
    Record,
    Room,
    Stored,
)

RESERVE_BYTES = 64_000_000  # of the disk, because removing records needs space too
LOW_BYTES = 4 * RESERVE_BYTES
STEP_RECORDS, STEP_BYTES = 1_000, 4_000_000  # removed in one transaction
CLUSTER = "(SELECT key FROM clusters WHERE id = ?)"
IS_ROOM = f"cluster = {CLUSTER} AND id = ?"
ROOM = f"(SELECT key FROM rooms WHERE {IS_ROOM})"
FIELDS = "position, id, time_ms, size, mark"


class SqliteEngine:
    """Implements Engine."""

    poll_s = 1.0

    def __init__(self, path: Path) -> None:
        self.warning = ""
        self._database = Database(path)
        self._select = self._database.select
        self._watchers: dict[Room, Notify] = {}

    async def prepare(self, clusters: list[bytes]) -> None:
        await self._database.open()
        if new := {(each,) for each in clusters} - {*self._select("SELECT id FROM clusters")}:
            query = "INSERT OR IGNORE INTO clusters VALUES (NULL, ?, 0)"
            await self._database.write(lambda db: db.executemany(query, new).close())

    async def close(self) -> None:
        await self._database.close()

    async def append(self, room: Room, appends: list[Append]) -> list[Stored | None]:
        if self._free_bytes() < RESERVE_BYTES:
            raise EngineError(f"the disk of {self._database.path} is full")
        results, growth = await self._database.write(lambda db: _append(db, room, appends))
        if notify := self._watchers.get(room):
            notify(growth)
        return results

    async def bounds(self, room: Room, certain: bool = False) -> Bounds:
        rows = self._select(f"SELECT floor, head, size, key FROM rooms WHERE {IS_ROOM}", *room)
        return Bounds(*next(rows, ()))

    glance = bounds

    async def read(self, room: Room, bounds: Bounds, positions: range) -> list[Record]:
        order = ">= ? ORDER BY position" if positions.step > 0 else "<= ? ORDER BY position DESC"
        query = f"SELECT {FIELDS}, data FROM records WHERE room = ? AND position {order} LIMIT ?"
        rows = self._select(query, bounds.address, positions.start, len(positions))
        records, size = [], 0
        for record, expected in zip(map(Record._make, rows), positions, strict=False):
            size += record.page_bytes
            if record.position != expected or size > PAGE_BYTES:
                break
            records.append(record)
        return records

    async def read_part(self, room: Room, record: Record, offset: int) -> bytes | None:
        key = f"(SELECT key FROM records WHERE room = {ROOM} AND id = ?)"
        query = f"SELECT data FROM parts WHERE record = {key} AND offset = ?"
        return next((data for (data,) in self._select(query, *room, record.id, offset)), None)

    async def find(self, room: Room, mark: bytes) -> int:
        query = f"SELECT max(position) FROM records WHERE room = {ROOM} AND mark = ?"
        return next(self._select(query + " AND mark != x''", *room, mark))[0] or 0

    async def watch(self, room: Room, notify: Notify | None) -> None:
        """SQLite has no notices. The log's polling finds what another process appends."""
        if notify:
            self._watchers[room] = notify
        else:
            self._watchers.pop(room, None)

    async def trim(self, cluster: bytes, before_ms: int) -> None:
        is_old = f"cluster = {CLUSTER} AND time_ms < ?"
        await self._remove(f"{is_old} ORDER BY time_ms, key", cluster, before_ms)
        forgotten = cluster, min(before_ms, 1000 * time.time()) - 1000 * FLOOR_S
        query = f"DELETE FROM rooms WHERE {is_old} AND size = 0"
        await self._database.write(lambda db: db.execute(query, forgotten).close())

    async def purge(self, room: Room) -> None:
        bounds = await self.bounds(room)
        condition = "room = ? AND position <= ? ORDER BY position"
        await self._remove(condition, bounds.address, position(bounds.head))

    async def start_at(self, room: Room, floor: str) -> None:
        await self._database.write(lambda db: _create_room(db, room, floor))

    async def usage(self) -> dict[bytes, int]:
        is_low = self._free_bytes() < LOW_BYTES
        self.warning = f"the disk of {self._database.path} is nearly full" if is_low else ""
        return dict(self._select("SELECT id, size FROM clusters"))

    async def rooms(self, cluster: bytes) -> AsyncIterator[Room]:
        query = f"SELECT id FROM rooms WHERE cluster = {CLUSTER} AND id > ? ORDER BY id LIMIT 1000"
        last = b""
        while rows := list(self._select(query, cluster, last)):
            for (last,) in rows:
                yield Room(cluster, last)

    async def _remove(self, condition: str, *values: object) -> None:
        while await self._database.write(lambda db: _remove_some(db, condition, values)):
            pass

    def _free_bytes(self) -> int:
        try:
            return shutil.disk_usage(self._database.path).free
        except OSError as error:
            raise EngineError(f"{self._database.path}: {error.strerror}") from None


def _create_room(db: Connection, room: Room, floor: str) -> None:
    query = f"INSERT OR IGNORE INTO rooms VALUES (NULL, {CLUSTER}, ?, ?, ?, 0, ?)"
    db.execute(query, (*room, floor, floor, int(1000 * time.time())))


def _append(
    db: Connection, room: Room, appends: list[Append]
) -> tuple[list[Stored | None], Growth | None]:
    query = f"SELECT cluster, key, head, size, time_ms FROM rooms WHERE {IS_ROOM}"
    if not (row := db.execute(query, room).fetchone()):
        if all(record.size > limit for record, limit in appends):
            return [None] * len(appends), None
        _create_room(db, room, START)
        row = db.execute(query, room).fetchone()
    cluster, key, head, size, time_ms = row
    old_head, old_size = head, size
    results: list[Stored | None] = []
    for record, limit in appends:
        query = f"SELECT {FIELDS}, x'' FROM records WHERE room = ? AND id = ?"
        if original := db.execute(query, (key, record.id)).fetchone():
            results.append(Stored(Record(*original).cursor, is_new=False))
        elif size + record.size > limit:
            results.append(None)
        else:
            time_ms = max(time_ms if size else 0, record.time_ms)
            record = record._replace(position=position(head) + 1, time_ms=time_ms)
            _insert(db, cluster, key, record)
            head, size = record.cursor, size + record.size
            results.append(Stored(head, is_new=True))
    query = "UPDATE rooms SET head = ?, size = ?, time_ms = ? WHERE key = ?"
    db.execute(query, (head, size, time_ms, key))
    db.execute("UPDATE clusters SET size = size + ? WHERE key = ?", (size - old_size, cluster))
    return results, Growth(old_head, head, size - old_size, key)


def _insert(db: Connection, cluster: int, room: int, record: Record) -> None:
    row = cluster, room, *(record._replace(data=b"") if record.is_large else record)
    key = db.execute("INSERT INTO records VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?)", row).lastrowid
    if record.is_large:
        offsets = range(0, record.size, PART_BYTES)
        parts = ((key, offset, record.data[offset : offset + PART_BYTES]) for offset in offsets)
        db.executemany("INSERT INTO parts VALUES (?, ?, ?)", parts)


def _remove_some(db: Connection, condition: str, values: tuple[object, ...]) -> int:
    """Removes the first records that match, and returns their size."""
    query = f"SELECT key, cluster, room, {FIELDS}, x'' FROM records WHERE {condition} LIMIT ?"
    removed = 0
    for key, cluster, room, *fields in db.execute(query, (*values, STEP_RECORDS)).fetchall():
        record = Record(*fields)
        db.execute("DELETE FROM records WHERE key = ?", (key,))
        query = "UPDATE rooms SET floor = ?, size = size - ? WHERE key = ?"
        db.execute(query, (record.cursor, record.size, room))
        db.execute("UPDATE clusters SET size = size - ? WHERE key = ?", (record.size, cluster))
        removed += record.size
        if removed > STEP_BYTES:
            break
    return removed
