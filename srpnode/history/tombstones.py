"""Remembers which records users have removed, so that no import brings them back. No I/O.

`erase` and a snapshot leave a tombstone for each record. A purge and expiry leave none, so an
operator can undo a purge. A tombstone names its record by ID and time, never by position: after a
move to another server, the same position can hold another record.
"""

import struct
from collections.abc import Iterator

from srpnode.history.engine import Record

NAME_BYTES = 8  # of the record's ID
TOMBSTONE = struct.Struct(f">{NAME_BYTES}sq")  # and the record's time
CHUNK_BYTES = 240 * TOMBSTONE.size  # engines store them in chunks; one fits a page of SQLite


def encode(record_id: bytes, time_ms: int) -> bytes:
    return TOMBSTONE.pack(record_id, time_ms)


def split(data: bytes, size: int = CHUNK_BYTES) -> Iterator[bytes]:
    for start in range(0, len(data), size):
        yield data[start : start + size]


class Tombstones:
    """Those of one room."""

    def __init__(self, data: bytes = b"") -> None:
        self._times_ms: dict[bytes, int] = {}
        self.add(data)

    def __bool__(self) -> bool:
        return bool(self._times_ms)

    def __bytes__(self) -> bytes:
        return b"".join(encode(name, time_ms) for name, time_ms in self._times_ms.items())

    def add(self, data: bytes) -> bytes:
        """Returns the tombstones that were new."""
        new = bytearray()
        for name, time_ms in TOMBSTONE.iter_unpack(data[: len(data) - len(data) % TOMBSTONE.size]):
            if time_ms > self._times_ms.get(name, -1):
                self._times_ms[name] = time_ms
                new += encode(name, time_ms)
        return bytes(new)

    def covers(self, record: Record) -> bool:
        """An event that its writer appended again after the removal is a new record."""
        return record.time_ms <= self._times_ms.get(record.id[:NAME_BYTES], -1)

    def spare(self, record: Record) -> None:
        """Takes back the tombstone of a record whose removal was never committed."""
        if self.covers(record):
            del self._times_ms[record.id[:NAME_BYTES]]
