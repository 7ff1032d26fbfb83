"""Exports and imports history while services run. docs/history-protocol.md has the format."""

import asyncio
import os
import struct
import zlib
from collections.abc import AsyncIterator, Iterator
from typing import Any, BinaryIO

from srpnode.core import logwire
from srpnode.core.logwire import PAGE_BYTES, PAGE_RECORDS, PART_BYTES, Frame, LogError, position
from srpnode.history.engine import START, Append, Bounds, Engine, Record, Room

MAGIC = b"srpnode history "
FIRST_LINE = MAGIC + b"1\n"
ROOM, RECORD, END = 1, 2, 3  # in place of a request ID
PREFIX = struct.Struct(">II")  # length and CRC-32
ATTEMPTS = 5
ROOMS_AT_ONCE = 16


async def export_clusters(engine: Engine, clusters: list[bytes], file: BinaryIO) -> int:
    """Writes each room as it is when its turn comes. Returns the number of records."""
    file.write(FIRST_LINE)
    count = 0
    for cluster in clusters:
        async for room in engine.rooms(cluster):
            count += await _export_room(engine, room, file)
    _write(file, END, {"records": count})
    return count


async def import_file(engine: Engine, file: BinaryIO) -> int:
    """Checks the whole file, then adds the records that the engine lacks. Returns their number."""
    offsets, clusters = _check(file)
    await engine.prepare(list(clusters))
    remaining = iter(offsets)

    async def work() -> int:
        return sum([await _import_room(engine, _read(file, offset)) for offset in remaining])

    return sum(await asyncio.gather(*(work() for _ in range(ROOMS_AT_ONCE))))


async def _export_room(engine: Engine, room: Room, file: BinaryIO) -> int:
    """Starts again if trimming overtakes it, so that the export has no hole."""
    start = file.tell()
    for attempt in range(ATTEMPTS):
        bounds, count = await engine.bounds(room, certain=attempt > 0), 0
        names = {"cluster": room.cluster.hex(), "room": room.id.hex()}
        _write(file, ROOM, {**names, "floor": bounds.floor})
        async for record in _scan(engine, room, bounds):
            data = record.data
            if record.is_large:
                offsets = range(0, record.size, PART_BYTES)
                data = b"".join([await engine.read_part(room, record, at) or b"" for at in offsets])
            if len(data) != record.size:
                break
            _write(file, RECORD, {"time_ms": record.time_ms, "mark": bool(record.mark)}, data)
            count += 1
        if count == position(bounds.head) - position(bounds.floor):
            return count
        file.seek(start)
        file.truncate()
    raise LogError("busy", f"records of room {room.id.hex()} keep disappearing; try again")


async def _import_room(engine: Engine, entries: Iterator[tuple[int, Frame]]) -> int:
    room, floor = _to_room(next(entries)[1])
    if floor != START:
        await engine.start_at(room, floor)
    present = {record.id async for record in _scan(engine, room, await engine.bounds(room))}
    group: list[Append] = []
    count = size = 0
    for _, entry in entries:
        record = _to_record(entry, room) if entry.request_id == RECORD else None
        if group and (not record or size + record.size > PAGE_BYTES or len(group) == PAGE_RECORDS):
            count += sum(bool(each and each.is_new) for each in await engine.append(room, group))
            group, size = [], 0
        if not record:
            break
        if record.id not in present:
            group.append(Append(record))
            size += record.size
    return count


async def _scan(engine: Engine, room: Room, bounds: Bounds) -> AsyncIterator[Record]:
    rest = range(position(bounds.floor) + 1, position(bounds.head) + 1)
    while records := await engine.read(room, bounds, rest[:PAGE_RECORDS]):
        for record in records:
            yield record
        rest = rest[len(records) :]


def _check(file: BinaryIO) -> tuple[list[int], set[bytes]]:
    """The offsets of the rooms, and their clusters."""
    if (line := os.pread(file.fileno(), len(FIRST_LINE), 0)) != FIRST_LINE:
        problem = "needs a newer srpnode" if line.startswith(MAGIC) else "is not a history export"
        raise LogError("malformed", f"the file {problem}; nothing was imported")
    offsets, clusters, room, count = [], set(), None, 0
    try:
        for offset, entry in _read(file, len(FIRST_LINE)):
            if entry.request_id == ROOM:
                room, _ = _to_room(entry)
                offsets.append(offset)
                clusters.add(room.cluster)
            elif entry.request_id == RECORD and room:
                _to_record(entry, room)
                count += 1
            elif entry.request_id == END and entry.header["records"] == count:
                return offsets, clusters
            else:
                break
    except (LogError, struct.error, ValueError, KeyError, TypeError):
        pass
    raise LogError("malformed", "the file is damaged or incomplete; nothing was imported")


def _to_room(entry: Frame) -> tuple[Room, str]:
    room = Room(bytes.fromhex(entry.header["cluster"]), bytes.fromhex(entry.header["room"]))
    position(entry.header["floor"])
    if {*map(len, room)} != {32}:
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
