"""The embedded engine. A confirmed record has been synced to this server's disk."""

import asyncio
import math
import shutil
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from sqlite3 import Connection

from srpnode import remnants
from srpnode.core import stamps
from srpnode.core.logwire import PAGE_BYTES, LogError, position
from srpnode.core.stamps import Stamps
from srpnode.history.engine import (
    FLOOR_S,
    UNLIMITED,
    Append,
    Bounds,
    EngineError,
    Notify,
    Record,
    Room,
    Stored,
    is_identity,
    join_identities,
)
from srpnode.history.engines.appends import Job, Outcome, append_all
from srpnode.history.engines.database import Database
from srpnode.history.engines.rows import (
    CLUSTER,
    FIELDS,
    IS_ROOM,
    NEWEST_TOMBSTONES,
    TOMBSTONES,
    add_tombstones,
    drop,
    start_at,
)
from srpnode.history.scan import drop_older

RESERVE_BYTES = 64_000_000  # of the disk, because removing records needs space too
LOW_BYTES = 4 * RESERVE_BYTES
# Deleted in one transaction.
STEP_RECORDS = 1_000
STEP_BYTES = 4_000_000
ROOMS_AT_ONCE = 256
CHUNKS_AT_ONCE = 32
SWEEP_S = 3_600
SCRUB_S = 10  # deleted rows stay in the write-ahead log so long
# Between two passes over the file, which overwrite stale copies of deleted rows.
FIRST_PASS_S = 3_600
PASS_S = 86_400
ROOM = f"(SELECT key FROM rooms WHERE {IS_ROOM})"
IDENTITIES = "SELECT CAST(id AS BLOB) FROM identities WHERE id NOT NULL ORDER BY key"
STAMPS = "SELECT CAST(run AS BLOB), CAST(time_ms AS INTEGER) FROM stamps WHERE run NOT NULL"
IS_DROPPED = "room = rooms.key AND position <= CAST(floor AS INTEGER)"


class SqliteEngine:
    """Implements Engine.

    A drop only raises the room's floor. The rows below it are then deleted in small transactions,
    which need little free space and hold up no other room. SQLite overwrites them with zeros.
    """

    commit_bytes = 1 << 20
    poll_s = 1.0
    sync_s = 0.0

    def __init__(self, path: Path) -> None:
        self.warning = ""
        self.defect = ""
        self._database = Database(path, self._notify_all)
        self._select = self._database.select
        self._search = self._database.search
        self._watchers: dict[Room, Notify] = {}
        self._sweep_due_s = 0.0
        self._scrub_due_s = time.monotonic() + SCRUB_S  # a crash may have prevented the last one
        self._has_deleted = False
        self._pass_due_s = time.monotonic() + FIRST_PASS_S
        self._pass_page = remnants.FROM_END
        self._polled: object = None  # the file's version; None after a change without a notice

    async def prepare(self, clusters: list[bytes]) -> None:
        await self._database.open()
        if new := {(each,) for each in clusters} - {*self._select("SELECT id FROM clusters")}:
            query = "INSERT OR IGNORE INTO clusters VALUES (NULL, ?, 0)"
            await self._database.write(lambda db: db.executemany(query, new).close())
        if time.monotonic() >= self._pass_due_s:
            await self._continue_pass()
        if time.monotonic() >= self._scrub_due_s:
            await self._scrub()

    async def close(self) -> None:
        if self._has_deleted:
            await self._scrub()
        await self._database.close()

    async def identities(self) -> list[str]:
        if not self._database.has_table("identities"):
            return []
        return _to_identities(self._select(IDENTITIES))

    async def add_identities(self, identities: list[str]) -> None:
        if not {*identities} <= {*await self.identities()}:
            await self._database.write(lambda db: _add_identities(db, identities))

    async def stamps(self) -> Stamps:
        return _to_stamps(self._select(STAMPS)) if self._database.has_table("stamps") else {}

    async def add_stamps(self, new: Stamps) -> None:
        await self._database.write(lambda db: _add_stamps(db, new))

    async def audit(self) -> None:
        await self._database.audit(_is_consistent)

    async def append(self, room: Room, appends: list[Append]) -> list[Stored | None]:
        outcome = await self._database.write_together(self._append_all, (room, appends))
        if not outcome:
            raise EngineError(f"the disk of {self._database.path} is full")
        results, growth = outcome
        if notify := self._watchers.get(room):
            notify(growth)
        if not growth and any(each.replaces and not each.is_partial for each in appends):
            with suppress(EngineError):  # the snapshot is committed, and trim() sweeps again
                await self._sweep((await self.bounds(room)).address)
        return results

    async def bounds(self, room: Room, certain: bool = False) -> Bounds:
        rows = self._select(f"SELECT floor, head, size, key FROM rooms WHERE {IS_ROOM}", *room)
        return Bounds(*next(rows, ()))

    readable_bounds = bounds
    glance = bounds

    async def needs_poll(self) -> bool:
        """Our own appends and drops are reported, so it mostly depends on other processes."""
        try:
            version = await self._database.read_version()
        except EngineError:
            return True
        has_changed = version != self._polled
        self._polled = version
        return has_changed

    async def read(self, room: Room, bounds: Bounds, positions: range) -> list[Record]:
        order = ">= ? ORDER BY position" if positions.step > 0 else "<= ? ORDER BY position DESC"
        query = f"SELECT {FIELDS}, data FROM records WHERE room = ? AND position {order} LIMIT ?"
        rows = self._select(query, bounds.address, positions.start, len(positions))
        records = []
        size = 0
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

    async def drop(self, room: Room, cursor: str, erases: bool = False) -> bool:
        if not await self._database.write(lambda db: drop(db, room, cursor, erases)):
            return False
        if notify := self._watchers.get(room):
            notify(None)
        await self._sweep((await self.bounds(room)).address)
        return True

    async def tombstones(self, room: Room) -> AsyncIterator[bytes]:
        if not self._database.has_table("tombstones"):
            return
        query = f"SELECT key, data {TOMBSTONES} AND key > ? ORDER BY key LIMIT {CHUNKS_AT_ONCE}"
        last = 0
        while rows := list(self._select(query, *room, last)):
            for _, chunk in rows:
                yield chunk
            last = rows[-1][0]
            await asyncio.sleep(0)

    async def newest_tombstones(self, room: Room) -> bytes:
        if not self._database.has_table("tombstones"):
            return b""
        return b"".join(chunk for _, chunk in self._select(NEWEST_TOMBSTONES, *room))

    async def recent_tombstones(self, room: Room) -> bytes:
        if not self._database.has_table("tombstones"):
            return b""
        rows = self._select(f"SELECT key, data {TOMBSTONES} ORDER BY key DESC LIMIT 2", *room)
        return b"".join(chunk for _, chunk in sorted(rows))

    async def tombstone_bytes(self, cluster: bytes) -> int:
        if not self._database.has_table("tombstones"):
            return 0
        query = "SELECT total(length(data)) FROM tombstones WHERE cluster = ?"
        return int(next(self._select(query, cluster))[0])

    async def add_tombstones(self, room: Room, data: bytes) -> None:
        await self._database.write(lambda db: add_tombstones(db, room, data))

    async def trim(self, cluster: bytes, before_ms: int) -> None:
        is_old = f"cluster = {CLUSTER} AND time_ms < ?"
        query = f"SELECT id FROM rooms WHERE key IN (SELECT room FROM records WHERE {is_old})"
        rooms = [Room(cluster, name) for (name,) in await self._search(query, cluster, before_ms)]
        for start in range(0, len(rooms), ROOMS_AT_ONCE):
            group = rooms[start : start + ROOMS_AT_ONCE]
            await asyncio.gather(*(drop_older(self, room, before_ms) for room in group))
        if time.monotonic() >= self._sweep_due_s:
            await self._sweep_all()
            self._sweep_due_s = time.monotonic() + SWEEP_S
        if before_ms == UNLIMITED:
            return
        forgotten = cluster, min(before_ms, 1000 * time.time()) - 1000 * FLOOR_S
        is_swept = "NOT EXISTS (SELECT 1 FROM records WHERE room = rooms.key)"
        query = f"DELETE FROM rooms WHERE {is_old} AND size = 0 AND {is_swept}"
        await self._database.write(lambda db: db.execute(query, forgotten).close())
        self._polled = None
        if self._database.has_table("tombstones"):
            query = "DELETE FROM tombstones WHERE cluster = ? AND time_ms < ?"
            await self._database.write(lambda db: db.execute(query, forgotten).close())

    async def estimate_due(self, cluster: bytes, before_ms: int) -> int:
        """Counts in an index, because adding up the sizes would read the whole file."""
        count = "SELECT count(*) FROM records WHERE cluster = clusters.key"
        query = f"SELECT size, ({count} AND time_ms < ?), ({count}) FROM clusters WHERE id = ?"
        rows = await self._search(query, before_ms, cluster)
        return sum(math.ceil(size * due / total) for size, due, total in rows if total)

    async def start_at(self, room: Room, floor: str) -> None:
        await self._database.write(lambda db: start_at(db, room, floor))
        self._polled = None

    async def usage(self) -> dict[bytes, int]:
        is_low = self._free_bytes() < LOW_BYTES
        where = f"{self._database.path}, in http.state_dir,"
        self.warning = f"the disk of {where} is nearly full" if is_low else ""
        return dict(self._select("SELECT id, size FROM clusters"))

    async def rooms(self, cluster: bytes) -> AsyncIterator[Room]:
        query = f"SELECT id FROM rooms WHERE cluster = {CLUSTER} AND id > ? ORDER BY id LIMIT 1000"
        last = b""
        while rows := list(self._select(query, cluster, last)):
            for (last,) in rows:
                yield Room(cluster, last)

    def _append_all(self, db: Connection, jobs: list[Job]) -> Sequence[Outcome | None]:
        """None if the disk is full. An exception would also undo the drops in this transaction."""
        if self._free_bytes() < RESERVE_BYTES:
            return [None] * len(jobs)
        return append_all(db, jobs)

    async def _sweep_all(self) -> None:
        """Finishes the drops that a crash has interrupted."""
        has_rows = f"EXISTS (SELECT 1 FROM records WHERE {IS_DROPPED})"
        query = f"SELECT key, {has_rows} FROM rooms WHERE key > ? ORDER BY key LIMIT ?"
        key = 0
        while rows := await self._search(query, key, STEP_RECORDS):
            for key, is_unfinished in rows:
                if is_unfinished:
                    await self._sweep(key)

    async def _sweep(self, room: int) -> None:
        query = f"SELECT 1 FROM rooms, records WHERE {IS_DROPPED} AND rooms.key = ? LIMIT 1"
        try:
            has_rows = bool([*self._select(query, room)])
            while has_rows:
                has_rows = await self._database.write(lambda db: _delete_dropped(db, room))
        except EngineError:
            self._sweep_due_s = 0.0  # the next trim() goes on
            raise
        finally:
            self._has_deleted = True
            self._scrub_due_s = min(self._scrub_due_s, time.monotonic() + SCRUB_S)

    async def _continue_pass(self) -> None:
        """It is regular, because we do not learn what a command has deleted beside the service."""
        with suppress(EngineError):
            self._pass_page = await self._database.clean_pages(self._pass_page)
        if not self._pass_page:
            self._pass_page = remnants.FROM_END
            self._pass_due_s = time.monotonic() + PASS_S
            self._scrub_due_s = 0.0

    async def _scrub(self) -> None:
        """Takes deleted rows out of the write-ahead log, or plans another attempt."""
        self._scrub_due_s = math.inf
        with suppress(EngineError):
            if await self._database.truncate_wal():
                return
        self._scrub_due_s = time.monotonic() + SCRUB_S

    def _notify_all(self) -> None:
        self._polled = None
        for notify in self._watchers.values():
            notify(None)

    def _free_bytes(self) -> int:
        try:
            return shutil.disk_usage(self._database.path).free
        except OSError as error:
            raise EngineError(f"{self._database.path}: {error.strerror}") from None


def _to_identities(rows: Iterable[tuple[bytes]]) -> list[str]:
    """Leaves out a damaged one, which must not stop the service."""
    return list(filter(is_identity, (name.decode(errors="replace") for (name,) in rows)))


def _add_identities(db: Connection, identities: list[str]) -> None:
    joined = join_identities(_to_identities(db.execute(IDENTITIES)), identities)
    db.execute("DELETE FROM identities")
    db.executemany("INSERT INTO identities VALUES (NULL, ?)", ((name,) for name in joined))


def _to_stamps(rows: Iterable[tuple[bytes, int]]) -> Stamps:
    return stamps.parse({run.decode(errors="replace"): time_ms for run, time_ms in rows})


def _add_stamps(db: Connection, new: Stamps) -> None:
    joined = stamps.join(_to_stamps(db.execute(STAMPS)), new)
    db.execute("DELETE FROM stamps")
    db.executemany("INSERT INTO stamps VALUES (NULL, ?, ?)", joined.items())


def _is_consistent(db: Connection) -> bool:
    """Whether each room has exactly the records that its row promises."""
    if db.execute("SELECT 1 FROM parts WHERE typeof(data) != 'blob'").fetchone():
        return False
    is_usable = "typeof(data) = 'blob' AND typeof(mark) = 'blob'"
    is_live = "room = ? AND position > ?"
    query = f"SELECT count(*), total(size) FROM records WHERE {is_live} AND {is_usable}"
    rooms = "SELECT key, CAST(floor AS BLOB), CAST(head AS BLOB), size FROM rooms"
    for key, floor, head, size in db.execute(rooms):
        try:
            first = position(floor.decode())
            last = position(head.decode())
        except (LogError, ValueError, AttributeError):
            return False
        if db.execute(query, (key, first)).fetchone() != (last - first, size):
            return False
    return True


def _delete_dropped(db: Connection, room: int) -> bool:
    """Deletes some rows below a room's floor. Returns whether there may be more."""
    query = f"SELECT records.key, records.size FROM rooms, records WHERE {IS_DROPPED}"
    rows = db.execute(f"{query} AND rooms.key = ? LIMIT ?", (room, STEP_RECORDS)).fetchall()
    deleted = 0
    for key, size in rows:
        db.execute("DELETE FROM records WHERE key = ?", (key,))
        if (deleted := deleted + size) > STEP_BYTES:
            return True
    return len(rows) == STEP_RECORDS
