"""Writes cache files as 0.20.0 did, with any content. All times are on the wall clock."""

import struct
import zlib

from srpnode.archive.packets import find_slot
from srpnode.core import codec
from tests.support.core.world import CLUSTER, START_MS, SUB, Peer, named, number

NOW_S = START_MS // 1000  # of the upgrade
BOOTED_S = NOW_S - 30 * 86_400
MAGIC, MARKER = b"srpnode-cache-file\x01", b"a marker"
SEAL_BYTES = 38
TTL_S, WEEK_S = 21_600, 604_800
NEVER_S = 1 << 29  # the age of what has not happened, and the offset of the times in a slot


def pack_chunk(kind, at_s, data):
    content = struct.pack(">cqI", kind, at_s, max(at_s - BOOTED_S, 0)) + data
    return MARKER + struct.pack(">II", zlib.crc32(content), len(content)) + content


def pack_uptimes(*times_s):
    return b"".join(((each - BOOTED_S) % 2**32).to_bytes(4) for each in times_s)


class OldCache:
    """Each method appends chunks that were written at `at_s`, and returns the cache."""

    def __init__(self):
        self._chunks = b""
        self._last_s = 0

    def _append(self, kind, at_s, data):
        self._chunks += pack_chunk(kind, at_s, data)
        self._last_s = max(self._last_s, at_s)
        return self

    def _record(self, at_s, content, expiry=bytes(4)):
        return self._append(b"R", at_s, expiry + len(content).to_bytes(4) + content)

    def hold(self, at_s, *names, room=SUB, payer="192.0.2.1", ttl=codec.TTL_MS):
        padding = number(payer).to_bytes(4) + pack_uptimes(at_s)
        expiry = pack_uptimes(at_s + min(ttl // 1000, TTL_S) + 1)
        for name in names:
            sender = Peer(payer, subcluster=room)
            data = sender.publish(bytes(100), packet_id=named(name), ttl=ttl)
            self._record(at_s, data + padding, expiry)
        return self

    def know(self, at_s, name):
        """The ID of an evicted or purged packet."""
        times = pack_uptimes(at_s, at_s + WEEK_S) + WEEK_S.to_bytes(4)
        return self._record(at_s, named(name) + times + bytes(4))

    def reach(self, at_s, began_s, losses=(), ends_s=None):
        """losses: rooms, each with the arrival of a lost packet. ends_s: the deadline of these"""
        never_s = at_s - NEVER_S
        content = b"\x0c" + pack_uptimes(began_s, never_s, never_s, never_s) + bytes(4)
        content += pack_uptimes(never_s, began_s, never_s)
        for room, arrived_s in losses:
            content += find_slot(b"\0\x20" + CLUSTER + b"\0\x20" + room).to_bytes(2)
            if ends_s:
                content += bytes(4) + pack_uptimes(arrived_s + NEVER_S, ends_s + NEVER_S)
            else:
                content += pack_uptimes(arrived_s + NEVER_S) + bytes(8)
        return self._record(at_s, content)

    def old_reach(self, at_s, began_s, evicted_s):
        """As 0.19.0 has saved it."""
        return self._record(at_s, struct.pack(">3I", began_s, evicted_s, began_s - NEVER_S))

    def cut(self, at_s, since_s):
        return self._record(at_s, pack_uptimes(since_s))

    def purge(self, at_s, room=SUB, age_s=0):
        return self._append(b"P", at_s, struct.pack("32s32s4I", CLUSTER, room, 1, age_s, 0, 0))

    def pack(self):
        """The file after a clean stop."""
        chunks = self._chunks + pack_chunk(b"E", self._last_s, b"")
        size = len(MAGIC + MARKER) + SEAL_BYTES + len(chunks)
        return MAGIC + MARKER + pack_chunk(b"S", 0, struct.pack(">Q?", size, False)) + chunks
