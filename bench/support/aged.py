"""Gives a node the cache of an aged server: on the disk, and full of yesterday's packets.

A release without the file cannot hold such packets, so the load fills its cache with new ones.
"""

import os
import struct
from collections.abc import Sequence
from dataclasses import replace
from itertools import islice
from pathlib import Path

from bench.support import servers
from bench.support.measure import FIRST_ADDRESS, strip
from bench.support.rows import ENDPOINTS, Contestant
from srpnode.core import codec
from srpnode.daemon.state import chunk_file
from srpnode.daemon.state.cache_records import CacheRecord
from srpnode.daemon.state.chunk_file import Chunk, ChunkFile

CACHE_BYTES = 40_000_000  # holds more packets than instructions.py publishes
PACKETS = 60_000  # more than it holds, also in the row with mixed sizes
CHUNK_PACKETS = 40
DAY_S = 86_400


def make_record(number: int, now_s: int) -> bytes:
    """A packet of the largest size. Each endpoint of the load has a room of its own."""
    endpoint = number % ENDPOINTS
    room = endpoint.to_bytes(32)
    ids = ("packet_id", "previous_id", "next_id", "usr1", "usr2", "usr3", "usr4")
    datagram = codec.encode(
        codec.PUBLISH,
        cluster_id=b"c" * 32,
        subcluster_id=room,
        message=bytes(1024),
        sig=bytes(64),
        **dict.fromkeys(ids, os.urandom(32)),
    )
    padding = struct.pack(">II", FIRST_ADDRESS + endpoint, now_s)
    return CacheRecord(now_s + codec.TTL_MS // 1000, datagram + padding).pack()


def write_cache(path: Path, packets: int) -> None:
    now = chunk_file.read_clocks()
    yesterday = now._replace(wall_s=now.wall_s - DAY_S)
    records = (make_record(number, now.boot_s) for number in range(packets))
    chunks = iter(lambda: b"".join(islice(records, CHUNK_PACKETS)), b"")
    path.parent.mkdir(mode=0o700)
    file = ChunkFile.create(str(path))
    file.append(Chunk(chunk_file.RECORDS, yesterday, chunk) for chunk in chunks)
    file.append([Chunk(chunk_file.END, yesterday, b"")])
    file.close()


def node(cache_bytes: int = CACHE_BYTES, packets: int = PACKETS) -> servers.Spec:
    fresh = servers.node(cache_bytes=cache_bytes)

    def command(directory: Path, ports: Sequence[int]) -> list[str]:
        write_cache(directory / "state/a.cache", packets)
        return fresh.command(directory, ports)

    return replace(fresh, command=command)


def contestants(now: Contestant, checkout: Path) -> list[Contestant]:
    """The node of another checkout with a full cache, and ours with an aged one."""
    options = strip(now.options, "--fill")
    spec = servers.of_checkout(node(), checkout)
    reads_file = (checkout / "srpnode/daemon/state/cache_file.py").exists()
    fill = () if reads_file else ("--fill", str(PACKETS))
    return [
        replace(now, label="before", spec=spec, options=(*options, *fill)),
        replace(now, spec=node(), options=options),
    ]
