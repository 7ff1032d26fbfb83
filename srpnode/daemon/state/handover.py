"""Reads the caches that a release up to 0.18.0 has left with systemd, at the upgrade.

Each is a memfd with MAGIC and chunks of the records of core/cache/cache_records.pxd. A chunk starts
with its size and its CRC-32, and an empty one marks the end. A second memfd has purged packets.
"""

import contextlib
import os
import re
import struct
import zlib
from collections.abc import Iterable, Iterator
from typing import BinaryIO

from srpnode.core import codec
from srpnode.core.node import FORGET, IMPORT_CACHE, Node
from srpnode.daemon.state import cache_records
from srpnode.daemon.state.cache_records import FORGETTING
from srpnode.process import systemd

MAGIC = b"srpnode-cache\x01"
CHUNK_HEADER = struct.Struct(">II")
CHUNK_BYTES = 1 << 18
PURGED = ".purged"  # follows the name of an identity


@contextlib.contextmanager
def inherit(descriptors: Iterable[int]) -> Iterator[dict[str, BinaryIO]]:
    """Takes the memfds from systemd, by name. Closes them at the end."""
    with contextlib.ExitStack() as stack:
        files: dict[str, BinaryIO] = {}
        for fd in descriptors:
            with contextlib.suppress(OSError):
                if found := re.match(r"/memfd:cache-(\S+)", os.readlink(f"/proc/self/fd/{fd}")):
                    systemd.forget_named(f"cache-{found[1]}")
                    files[found[1]] = stack.enter_context(open(fd, "rb"))
        yield files


def read_cache(core: Node, file: BinaryIO) -> tuple[int, str]:
    """Returns the number of cached packets, and why the rest was discarded, if any was."""
    packets = 0
    try:
        for records in _each_chunk(file):
            packets = core.run_command(IMPORT_CACHE, records)
    except (OSError, ValueError, struct.error):
        return packets, "discarded the rest, which is damaged"
    return packets, ""


def read_purged(core: Node, file: BinaryIO) -> None:
    """Has an empty cache refuse the purged packets."""
    with contextlib.suppress(OSError, ValueError, struct.error):
        for records in _each_chunk(file):
            core.run_command(IMPORT_CACHE, records)
            packets = cache_records.unpack(bytes(records))
            for cluster in {codec.decode(each.datagram)["cluster_id"] for each in packets}:
                question = bytearray(FORGETTING.pack(cluster, b"", False, 0, 0, 0))
                while core.run_command(FORGET, question):
                    pass


def _each_chunk(file: BinaryIO) -> Iterator[bytearray]:
    """Raises ValueError or struct.error at the first damage."""
    file.seek(0)
    if file.read(len(MAGIC)) != MAGIC:
        raise ValueError
    while True:
        size, checksum = CHUNK_HEADER.unpack(file.read(CHUNK_HEADER.size))
        records = bytearray(file.read(min(size, CHUNK_BYTES)))
        if len(records) != size or zlib.crc32(records) != checksum:
            raise ValueError
        if not records and not file.read(1):
            return
        yield records
