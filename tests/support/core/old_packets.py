"""Gives a core's cache the packets that it would have got in the last hours."""

import struct
from collections.abc import Iterable

from srpnode.core import codec
from srpnode.core.node import IMPORT_CACHE, Node
from srpnode.daemon.state.cache_records import CacheRecord
from tests.support.core.world import number

TTL_S = codec.TTL_MS // 1000


def fill_caches(
    nodes: Iterable[Node], packets: Iterable[tuple[int, str, bytes]], now_s: int
) -> None:
    """A packet is its age in seconds, its sender's address, and the datagram.

    The oldest comes first, so a full cache evicts and forgets as it would have done.
    """
    records = bytearray()
    for age_s, address, datagram in sorted(packets, reverse=True):
        if age_s < TTL_S:
            padding = struct.pack(">Ii", number(address), now_s - age_s)
            records += CacheRecord(now_s - age_s + TTL_S, datagram + padding).pack()
    for node in nodes:
        node.run_command(IMPORT_CACHE, records.copy())
