"""Remembers which records users have removed, so that no import brings them back. No I/O.

`erase` and a snapshot leave a tombstone for each record. A tombstone names its record by ID and
time, never by position: after a move to another server, the same position can hold another record.

An operator can undo a purge, so a purge leaves only a purge note for each record. Users remove
a room's records from its start. A note therefore becomes a tombstone when the tombstone of a newer
record follows it, or when a user removes the records up to a purged one. Expiry leaves nothing.

The service does not search a room's notes for such a removal. It only adds an erase note with the
user's cursor, which exports and imports resolve (tombstone_sets.py).
"""

import struct
from collections.abc import Iterator
from enum import Enum, auto

NAME_BYTES = 8  # of the record's ID
TOMBSTONE = struct.Struct(f">{NAME_BYTES}sq")  # and the record's time, inverted in a purge note
CHUNK_BYTES = 240 * TOMBSTONE.size  # engines store them in chunks; one fits a page of SQLite
STEP_BYTES = 256 * CHUNK_BYTES  # in one commit
ERASE_NOTE_MS = 0  # the time of an erase note
CHECK = struct.Struct(">4sI")  # its name is the check of a cursor: a part of an ID, and of a time
CHECK_TIME_MASK = 0xFFFF_FFFF


class Fate(Enum):
    PURGED = auto()
    ERASED = auto()


def encode(record_id: bytes, time_ms: int) -> bytes:
    return TOMBSTONE.pack(record_id, time_ms)


def encode_purge_note(record_id: bytes, time_ms: int) -> bytes:
    return TOMBSTONE.pack(record_id, ~time_ms)


def encode_erase_note(cursor: str) -> bytes:
    return TOMBSTONE.pack(_check_of(cursor), ERASE_NOTE_MS)


def decode(data: bytes) -> Iterator[tuple[bytes, int]]:
    return TOMBSTONE.iter_unpack(data[: len(data) - len(data) % TOMBSTONE.size])


def split(data: bytes | bytearray, size: int = CHUNK_BYTES) -> Iterator[bytes]:
    for start in range(0, len(data), size):
        yield bytes(data[start : start + size])


def find_fate(chunk: bytes, cursor: str) -> Fate | None:
    """What a chunk last says about the record with this cursor."""
    check = _check_of(cursor)
    id_start, _ = CHECK.unpack(check)
    if id_start not in chunk:
        return None
    for name, time_ms in reversed([*decode(chunk)]):
        if (name, time_ms) == (check, ERASE_NOTE_MS):
            return Fate.ERASED
        if CHECK.pack(name, max(time_ms, ~time_ms) & CHECK_TIME_MASK) == check:
            return Fate.PURGED if time_ms < 0 else Fate.ERASED
    return None


def ends_with_erase_notes(chunk: bytes, count: int) -> bool:
    times_ms = [time_ms for _, time_ms in decode(chunk[-count * TOMBSTONE.size :])]
    return times_ms == [ERASE_NOTE_MS] * count


def _check_of(cursor: str) -> bytes:
    return bytes.fromhex(cursor.partition("-")[2])
