"""The format of an export, which docs/internals/history-protocol.md describes."""

import os
import struct
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, BinaryIO, NamedTuple

from srpnode.core import logwire, stamps
from srpnode.core.logwire import PART_BYTES, Frame, LogError, position
from srpnode.core.stamps import Stamps
from srpnode.history.engine import FLOOR_MAX, Record, Room, is_identity

MAGIC = b"srpnode history "
FIRST_LINE = MAGIC + b"1\n"
# The kinds of entries, in place of a request ID.
ROOM = 1
RECORD = 2
END = 3
PREFIX = struct.Struct(">II")  # length and CRC-32
FRAME_BYTES = 6  # of a message, before its header
END_START = b'{"records":'
END_BYTES_MAX = 70_000
HOLES_MAX = 65_536  # in a row; a longer loss becomes one hole, and changes the later cursors
RUNS_MAX = 1_000  # of holes, so that they fit into a header
CURSOR_ID_BYTES = 4  # the part of a record's ID that its cursor contains
MALFORMED = (LogError, struct.error, ValueError, KeyError, TypeError)


class Holes(NamedTuple):
    """Consecutive lost records. The last one keeps its cursor, if `name` and time are its own."""

    number: int
    name: str  # the start of its ID
    time_ms: int


class Summary(NamedTuple):
    """What the end of an export says about it."""

    records: int
    is_whole: bool
    identities: list[str]
    is_selection: bool  # the store had other applications too
    lacks_history: bool  # the store lacked a history that the server had had
    stamps: Stamps


@dataclass(slots=True)
class Section:
    """The entries of one room. Each may have tombstones, and the records follow the last."""

    file: BinaryIO
    room: Room
    floor: str
    offsets: list[int] = field(default_factory=list)

    def read_tombstones(self) -> Iterator[bytes]:
        for offset in self.offsets:
            _, entry = next(_read(self.file, offset))
            yield entry.body

    def read_records(self) -> Iterator[Record]:
        """The records and holes, with their positions."""
        entries = _read(self.file, self.offsets[-1])
        next(entries)
        at = position(self.floor)
        for _, entry in entries:
            for holes in _to_holes(entry):
                for _ in range(holes.number):
                    at += 1
                    yield _make_hole(holes, at)
            if entry.request_id != RECORD:
                return
            at += 1
            yield _to_record(entry, self.room)._replace(position=at)


def is_time(value: object) -> bool:
    return type(value) is int and 0 <= value < 2**53


def hole_for(record: Record) -> Record:
    return _make_hole(Holes(1, record.id[:CURSOR_ID_BYTES].hex(), record.time_ms), record.position)


def write_entry(file: BinaryIO, kind: int, header: dict[str, Any], body: bytes = b"") -> None:
    message = logwire.encode(kind, header, body)
    file.write(PREFIX.pack(len(message), zlib.crc32(message)) + message)


def check(file: BinaryIO, start: int = 0) -> tuple[list[Section], Summary]:
    """Reads and checks the whole export, which begins at `start`. Raises LogError."""
    if (line := os.pread(file.fileno(), len(FIRST_LINE), start)) != FIRST_LINE:
        problem = "needs a newer srpnode" if line.startswith(MAGIC) else "is not a history export"
        raise LogError("malformed", f"the file {problem}; nothing was imported")
    sections: dict[Room, Section] = {}
    room = None
    count = 0
    try:
        for offset, entry in _read(file, start + len(FIRST_LINE)):
            _to_holes(entry)
            if entry.request_id == ROOM:
                room, floor = _to_room(entry)
                section = sections.setdefault(room, Section(file, room, floor))
                section.floor = floor
                section.offsets.append(offset)
            elif entry.request_id == RECORD and room:
                _to_record(entry, room)
                count += 1
            elif entry.request_id == END and entry.header["records"] == count:
                return list(sections.values()), _to_summary(entry)
            else:
                break
    except MALFORMED:
        pass
    raise LogError("malformed", "the file is damaged or incomplete; nothing was imported")


def read_summary(file: BinaryIO, end: int | None = None) -> Summary | None:
    """Reads only the end of an export, by default that of the file. None if it was cut off."""
    end = end or file.seek(0, os.SEEK_END)
    start = file.seek(max(end - END_BYTES_MAX, 0))
    offset = start + file.read(end - start).rfind(END_START) - FRAME_BYTES - PREFIX.size
    if offset < len(FIRST_LINE):
        return None
    try:
        _, entry = next(_read(file, offset))
        return _to_summary(entry)
    except MALFORMED:
        return None


def _to_summary(entry: Frame) -> Summary:
    identities = list(filter(is_identity, entry.header.get("identities", ())))
    is_whole = not entry.header.get("damaged")
    is_selection = bool(entry.header.get("selection"))
    lacks_history = bool(entry.header.get("lacks_history"))
    records = int(entry.header["records"])
    its_stamps = stamps.parse(entry.header.get("stamps"))
    return Summary(records, is_whole, identities, is_selection, lacks_history, its_stamps)


def _to_room(entry: Frame) -> tuple[Room, str]:
    room = Room(bytes.fromhex(entry.header["cluster"]), bytes.fromhex(entry.header["room"]))
    if position(entry.header["floor"]) > FLOOR_MAX or {*map(len, room)} != {32}:
        raise ValueError(room)
    return room, entry.header["floor"]


def _to_record(entry: Frame, room: Room) -> Record:
    record_id, event_id = logwire.check_record(entry.body, *room)
    time_ms = entry.header["time_ms"]
    if not is_time(time_ms):
        raise ValueError(time_ms)
    mark = event_id if entry.header["mark"] else b""
    return Record(0, record_id, time_ms, len(entry.body), mark, entry.body)


def _to_holes(entry: Frame) -> list[Holes]:
    runs = [Holes(*fields) for fields in entry.header.get("holes", ())]
    for holes in runs:
        has_name = len(bytes.fromhex(holes.name)) == CURSOR_ID_BYTES
        has_number = type(holes.number) is int and holes.number > 0
        if not (has_name and has_number and is_time(holes.time_ms)):
            raise ValueError(holes)
    if sum(holes.number for holes in runs) > HOLES_MAX:
        raise ValueError(runs)
    return runs


def _make_hole(holes: Holes, at: int) -> Record:
    """Its ID is not that of the lost record, which a later import can therefore still add."""
    hole_id = bytes.fromhex(holes.name) + at.to_bytes(logwire.ID_BYTES - CURSOR_ID_BYTES, "little")
    return Record(at, hole_id, holes.time_ms, 0, b"", b"")


def _read(file: BinaryIO, offset: int) -> Iterator[tuple[int, Frame]]:
    while True:
        length, checksum = PREFIX.unpack(os.pread(file.fileno(), PREFIX.size, offset))
        length = min(length, logwire.RECORD_BYTES_MAX + PART_BYTES)
        message = os.pread(file.fileno(), length, offset + PREFIX.size)
        if zlib.crc32(message) != checksum:
            raise LogError("malformed", "the file is damaged")
        yield offset, logwire.decode(message)
        offset += PREFIX.size + length
