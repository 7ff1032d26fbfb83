"""Reads and writes the records that core/cache/cache_records.pxd describes."""

import struct
from collections.abc import Iterator
from typing import NamedTuple

HEADER = struct.Struct(">II")
FORGETTING = struct.Struct("32s32s4I")  # Question of core/cache/forget.pxd


class CacheRecord(NamedTuple):
    expires_s: int  # of CLOCK_BOOTTIME
    datagram: bytes

    def pack(self) -> bytes:
        return HEADER.pack(self.expires_s, len(self.datagram)) + self.datagram


def unpack(chunk: bytes) -> Iterator[CacheRecord]:
    end = 0
    while end < len(chunk):
        expires_s, size = HEADER.unpack_from(chunk, end)
        end += HEADER.size + size
        yield CacheRecord(expires_s, chunk[end - size : end])
