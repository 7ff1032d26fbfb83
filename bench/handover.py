"""Measures what a full cache adds to a restart: python -m bench.handover [MEGABYTES...]"""

import os
import struct
import sys
import time

from srpnode.core import codec
from srpnode.core.node import IMPORT_CACHE, Node
from srpnode.daemon.state.handover import read_cache, write_cache


def make_core(cache_bytes: int) -> Node:
    return Node(peer_id=b"n" * 32, seed=os.urandom(32), cache_max_bytes=cache_bytes)


def fill(core: Node, payload_bytes: int) -> None:
    fields = {"cluster_id": b"c" * 32, "message": bytes(payload_bytes)}
    datagram = codec.encode(codec.PUBLISH, packet_id=b"?" * 32, **fields)
    before, after = (struct.pack(">II", 3600, len(datagram)) + datagram).split(b"?" * 32)
    while not core.counters()["cache_ejected"]:
        records = (before + os.urandom(32) + after for _ in range(1000))
        core.run_command(IMPORT_CACHE, bytearray().join(records))


def measure(megabytes: int, payload_bytes: int) -> str:
    core = make_core(megabytes * 1_000_000)
    fill(core, payload_bytes)
    with open(os.memfd_create("cache"), "w+b") as file:
        started_s = time.perf_counter()
        write_cache(core, file)
        save_s = time.perf_counter() - started_s
        core = make_core(megabytes * 1_000_000)
        started_s = time.perf_counter()
        packets, problem = read_cache(core, file)
    restore_s = time.perf_counter() - started_s
    assert not problem, problem
    return f"{packets} packets, save {save_s:.3f} s, restore {restore_s:.3f} s"


if __name__ == "__main__":
    for size in map(int, sys.argv[1:] or ("16", "1000")):
        for payload in (1024, 128):
            print(f"{size} MB, payloads of {payload} bytes: {measure(size, payload)}")
