"""Reads which room takes most of a cache; see core/cache/largest.pxd."""

import struct

from srpnode.config.applications import cluster_id
from srpnode.config.schema import Application
from srpnode.daemon.status import LargestRoom

ANSWER = struct.Struct("Q32s32s2I")


def unpack(answer: bytes, applications: list[Application]) -> LargestRoom:
    size, cluster, room, has_ttl, has_large_events = ANSWER.unpack(answer)
    names = {cluster_id(each): each.name for each in applications}
    return {
        "application": names.get(cluster.hex(), ""),
        "cluster": cluster.hex(),
        "room": room.hex(),
        "bytes": size,
        "has_ttl": bool(has_ttl),
        "has_large_events": bool(has_large_events),
    }
