"""Reads and writes the records that core/cache/cache_records.pxd describes."""

import struct
from collections.abc import Iterator
from typing import NamedTuple

from srpnode.core import codec
from srpnode.net.clock import now_ns

HEADER = struct.Struct(">II")
PADDING = struct.Struct(">4xi")  # the first arrival
FORGETTING = struct.Struct("32s32s4I")  # Question of core/cache/forget.pxd


class CacheRecord(NamedTuple):
    expires_s: int  # by now_s()
    datagram: bytes

    def pack(self) -> bytes:
        return HEADER.pack(self.expires_s, len(self.datagram)) + self.datagram

    def arrived_s(self, cache_ttl_s: int) -> int:
        packet = codec.decode(self.datagram)
        if len(self.datagram) == packet["size"] + PADDING.size:
            return int(PADDING.unpack_from(self.datagram, packet["size"])[0])
        return self.expires_s - 1 - min(int(packet["ttl"]) // 1000, cache_ttl_s)


def now_s() -> int:
    return now_ns() // 10**9


def unpack(chunk: bytes) -> Iterator[CacheRecord]:
    end = 0
    while end < len(chunk):
        expires_s, size = HEADER.unpack_from(chunk, end)
        end += HEADER.size + size
        yield CacheRecord(expires_s, chunk[end - size : end])
