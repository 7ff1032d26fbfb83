"""Exports and imports history while services run. docs/history-protocol.md has the format."""

import asyncio
import os
import re
import struct
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import chain, takewhile
from typing import Any, BinaryIO

from srpnode.core import logwire
from srpnode.core.logwire import PAGE_BYTES, PAGE_RECORDS, PART_BYTES, Frame, LogError, position
from srpnode.history.engine import (
    FLOOR_MAX,
    STALE,
    START,
    UNLIMITED,
    Append,
    Bounds,
    Engine,
    Record,
    Room,
)
from srpnode.history.rescue import Wreck
from srpnode.history.scan import find_readable, is_intact, load, scan, scan_readable

MAGIC = b"srpnode history "
FIRST_LINE = MAGIC + b"1\n"
ROOM, RECORD, END = 1, 2, 3  # in place of a request ID
PREFIX = struct.Struct(">II")  # length and CRC-32
ROOMS_AT_ONCE = 16
DAMAGED = {"damaged": True}
END_BYTES_MAX = 64


class Export:
    """Never seeks, so that it can write to a pipe. A room that is written again replaces itself."""

    def __init__(self, file: BinaryIO) -> None:
        self.records = 0  # that an import would find
        self.damaged = 0  # records that were left out
        self._file = file
        self._written = 0
        file.write(FIRST_LINE)

    async def add_clusters(self, engine: Engine, clusters: list[bytes]) -> None:
        """Writes each room as it is when its turn comes."""
        for cluster in clusters:
            async for room in engine.rooms(cluster):
                before, bounds = (self.records, self.damaged), await engine.bounds(room)
                while not await self._add_room(engine, room, bounds):
                    self.records, self.damaged = before
                    bounds = await engine.bounds(room, certain=True)

    def add_wreck(self, wreck: Wreck, is_wanted: Callable[[bytes], bool]) -> None:
        self.records = self.damaged = 0
        for room, floor, records in wreck.rooms():
            if is_wanted(room.cluster):
                self._start_room(room, floor)
                for record in records:
                    self._add_record(room, record)

    def finish(self, is_whole: bool) -> None:
        _write(self._file, END, {"records": self._written} | ({} if is_whole else DAMAGED))
        self._file.flush()

    async def _add_room(self, engine: Engine, room: Room, bounds: Bounds) -> bool:
        """Returns False if a drop overtakes it. Going on would leave a hole."""
        self._start_room(room, bounds.floor)
        done = position(bounds.floor)
        while done < position(bounds.head):
            async for record in scan(engine, room, bounds, done):
                if len((record := await load(engine, room, record)).data) != record.size:
                    break
                self._add_record(room, record)
                done = record.position
            if done < position(bounds.head):
                if position((await engine.bounds(room, certain=True)).floor) > done:
                    return False
                skipped = await find_readable(engine, room, bounds, done + 1) - done - 1
                self.damaged, done = self.damaged + skipped, done + skipped
        return True

    def _start_room(self, room: Room, floor: str) -> None:
        names = {"cluster": room.cluster.hex(), "room": room.id.hex()}
        _write(self._file, ROOM, {**names, "floor": floor})

    def _add_record(self, room: Room, record: Record) -> None:
        if is_intact(room, record) and 0 <= record.time_ms < 2**53:
            header = {"time_ms": record.time_ms, "mark": bool(record.mark)}
            _write(self._file, RECORD, header, record.data)
            self.records, self._written = self.records + 1, self._written + 1
        else:
            self.damaged += 1


def is_whole(file: BinaryIO) -> bool:
    """Whether an export ends as one that has records, and lacks none."""
    file.seek(max(file.seek(0, os.SEEK_END) - END_BYTES_MAX, 0))
    return bool(re.search(rb'{"records":[1-9][0-9]*}$', file.read()))


async def import_file(
    engine: Engine, file: BinaryIO, cutoffs_ms: dict[bytes, int], is_wanted: Callable[[Room], bool]
) -> Counter[str]:
    """Checks the whole file, then adds the records that the engine lacks and that are not expired.

    Counts the `rooms` that were wanted, the records `imported` and `expired`, and the rooms that
    had newer records: `reordered` if those were moved to the end, else `unordered`.
    """
    offsets = {room: offset for room, offset in _check(file).items() if is_wanted(room)}
    await engine.prepare(list({room.cluster for room in offsets}))
    remaining, counts = iter(offsets.items()), Counter(rooms=len(offsets))

    async def work() -> None:
        for room, offset in remaining:
            job = RoomImport(engine, room, counts)
            await job.run(_read(file, offset), cutoffs_ms.get(room.cluster, 0))

    await asyncio.gather(*(work() for _ in range(ROOMS_AT_ONCE)))
    return counts


class RoomImport:
    def __init__(self, engine: Engine, room: Room, counts: Counter[str]) -> None:
        self._engine, self._room, self._counts = engine, room, counts
        self._added = 0
        self._oldest_ms, self._newest_ms = UNLIMITED, 0  # of the added records

    async def run(self, entries: Iterator[tuple[int, Frame]], cutoff_ms: int) -> None:
        engine, room = self._engine, self._room
        _, floor = _to_room(next(entries)[1])
        rest = takewhile(lambda entry: entry.request_id == RECORD, (each for _, each in entries))
        records = (_to_record(entry, room) for entry in rest)
        # Expired records raise the floor, so that the others keep their cursors.
        while (first := next(records, None)) and first.time_ms < cutoff_ms:
            floor = first._replace(position=position(floor) + 1).cursor
            self._counts["expired"] += 1
        if floor != START:
            await engine.start_at(room, floor)
        if not first:
            return
        bounds = await engine.bounds(room)
        present: dict[bytes, int] = {}  # the times, by record ID
        before_first = 0
        async for record in scan_readable(engine, room, bounds):
            present[record.id] = record.time_ms
            if record.id == first.id:
                before_first = record.position - 1
        missing = (record for record in chain([first], records) if record.id not in present)
        for page in _pages(missing):
            await self._add([record for record in page if record.time_ms >= cutoff_ms])
            self._counts["expired"] += sum(record.time_ms < cutoff_ms for record in page)
        if self._added:
            await self._restore_order(position(bounds.head), list(present.values()))
        elif await self._move(before_first, first.time_ms + 1):  # an import was interrupted
            self._counts["reordered"] += 1

    async def _add(self, records: list[Record]) -> None:
        appends = [Append(record, keeps_time=True) for record in records]
        results = await self._engine.append(self._room, appends) if appends else []
        for record, stored in zip(records, results, strict=True):
            if stored and stored.is_new:
                self._added += 1
                self._counts["imported"] += 1
                self._oldest_ms = min(self._oldest_ms, record.time_ms)
                self._newest_ms = max(self._newest_ms, record.time_ms)

    async def _restore_order(self, old_head: int, old_times_ms: list[int]) -> None:
        """Moves the records of clients that came before the import behind the imported ones."""
        head = position((await self._engine.bounds(self._room)).head)
        moved = await self._move(old_head, self._newest_ms)
        was_interrupted = head > old_head + self._added
        if was_interrupted or max(old_times_ms[moved:], default=0) > self._oldest_ms:
            self._counts["unordered"] += 1
        elif moved:
            self._counts["reordered"] += 1

    async def _move(self, last: int, since_ms: int) -> int:
        """Moves the room's first records, up to a position, to its end while they are this new."""
        moved = 0
        while count := await self._move_oldest(last, since_ms):
            moved += count
        return moved

    async def _move_oldest(self, last: int, since_ms: int) -> int:
        """Appends a page of records as a snapshot of themselves, so that a crash loses none."""
        engine, room = self._engine, self._room
        bounds = await engine.bounds(room)
        positions = range(position(bounds.floor) + 1, last + 1)[:PAGE_RECORDS]
        records = await engine.read(room, bounds, positions) if positions else []
        newer = takewhile(lambda record: record.time_ms >= since_ms, records)
        page = [await load(engine, room, record) for record in next(_pages(newer), [])]
        if not page or any(len(record.data) != record.size for record in page):
            return 0
        appends = [Append(record, keeps_time=True) for record in page]
        appends[0] = appends[0]._replace(replaces=page[-1].cursor)
        return 0 if (await engine.append(room, appends))[0] is STALE else len(page)


def _pages(records: Iterator[Record]) -> Iterator[list[Record]]:
    """Groups records for Engine.append()."""
    page: list[Record] = []
    size = 0
    for record in records:
        if page and (size + record.size > PAGE_BYTES or len(page) == PAGE_RECORDS):
            yield page
            page, size = [], 0
        page.append(record)
        size += record.size
    if page:
        yield page


def _check(file: BinaryIO) -> dict[Room, int]:
    """The offset of each room."""
    if (line := os.pread(file.fileno(), len(FIRST_LINE), 0)) != FIRST_LINE:
        problem = "needs a newer srpnode" if line.startswith(MAGIC) else "is not a history export"
        raise LogError("malformed", f"the file {problem}; nothing was imported")
    offsets, room, count = {}, None, 0
    try:
        for offset, entry in _read(file, len(FIRST_LINE)):
            if entry.request_id == ROOM:
                room, _ = _to_room(entry)
                offsets[room] = offset
            elif entry.request_id == RECORD and room:
                _to_record(entry, room)
                count += 1
            elif entry.request_id == END and entry.header["records"] == count:
                return offsets
            else:
                break
    except (LogError, struct.error, ValueError, KeyError, TypeError):
        pass
    raise LogError("malformed", "the file is damaged or incomplete; nothing was imported")


def _to_room(entry: Frame) -> tuple[Room, str]:
    room = Room(bytes.fromhex(entry.header["cluster"]), bytes.fromhex(entry.header["room"]))
    if position(entry.header["floor"]) > FLOOR_MAX or {*map(len, room)} != {32}:
        raise ValueError(room)
    return room, entry.header["floor"]


def _to_record(entry: Frame, room: Room) -> Record:
    record_id, event_id = logwire.check_record(entry.body, *room)
    time_ms, mark = entry.header["time_ms"], event_id if entry.header["mark"] else b""
    if type(time_ms) is not int or not 0 <= time_ms < 2**53:
        raise ValueError(time_ms)
    return Record(0, record_id, time_ms, len(entry.body), mark, entry.body)


def _write(file: BinaryIO, kind: int, header: dict[str, Any], body: bytes = b"") -> None:
    message = logwire.encode(kind, header, body)
    file.write(PREFIX.pack(len(message), zlib.crc32(message)) + message)


def _read(file: BinaryIO, offset: int) -> Iterator[tuple[int, Frame]]:
    while True:
        length, checksum = PREFIX.unpack(os.pread(file.fileno(), PREFIX.size, offset))
        length = min(length, logwire.RECORD_BYTES_MAX + PART_BYTES)
        message = os.pread(file.fileno(), length, offset + PREFIX.size)
        if zlib.crc32(message) != checksum:
            raise LogError("malformed", "the file is damaged")
        yield offset, logwire.decode(message)
        offset += PREFIX.size + length
