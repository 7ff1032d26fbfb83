"""Measures the CPU time of a full cache's file: python -m bench.cache_file [MEGABYTES...]

The file is at its largest, just before a rewrite. Each new packet has a chunk of its own.
"""

import os
import sys
import time

from srpnode.core import codec
from srpnode.core.node import IMPORT_CACHE, Node
from srpnode.daemon.state import chunk_file
from srpnode.daemon.state.cache_records import CacheRecord
from srpnode.daemon.state.chunk_file import Chunk, ChunkFile, Clocks
from tests.support.core.disk import Disk

PLACEHOLDER = b"?" * 32


def make_core(cache_bytes: int) -> Node:
    return Node(peer_id=b"n" * 32, seed=os.urandom(32), cache_max_bytes=cache_bytes)


def make_records(payload_bytes: int, count: int) -> list[bytes]:
    fields = {"cluster_id": b"c" * 32, "message": bytes(payload_bytes)}
    datagram = codec.encode(codec.PUBLISH, packet_id=PLACEHOLDER, **fields)
    before, after = CacheRecord(3600, datagram + bytes(8)).pack().split(PLACEHOLDER)
    return [before + os.urandom(32) + after for _ in range(count)]


def write_largest_file(disk: Disk, payload_bytes: int) -> None:
    core = make_core(disk.cache_bytes)
    disk.start(core)
    while not core.counters()["cache_ejected"]:
        core.run_command(IMPORT_CACHE, bytearray().join(make_records(payload_bytes, 1000)))
    disk.stop()
    file = ChunkFile.open(disk.path)
    most_bytes = file.size + disk.cache_bytes // 2
    while file.size < most_bytes:
        records = make_records(payload_bytes, 1000)
        file.append(Chunk(chunk_file.RECORDS, Clocks(0, 0), each) for each in records)
    file.close()


def measure(megabytes: int, payload_bytes: int) -> str:
    disk = Disk(lambda: (0, 0), megabytes * 1_000_000)
    write_largest_file(disk, payload_bytes)
    size = os.path.getsize(disk.path)

    started_s = time.process_time()
    packets, problem = disk.start(make_core(disk.cache_bytes))
    start_s = time.process_time() - started_s
    assert not problem, problem

    started_s = time.process_time()
    while os.path.getsize(disk.path) == size:
        disk.step()
    rewrite_s = time.process_time() - started_s
    times = f"start {start_s:.2f} s, rewrite {rewrite_s:.2f} s"
    return f"{packets} packets, a file of {size / 1e6:.0f} MB, {times}"


if __name__ == "__main__":
    for megabytes in map(int, sys.argv[1:] or ("16", "128")):
        for payload in (1024, 128):
            print(f"{megabytes} MB, payloads of {payload} bytes: {measure(megabytes, payload)}")
