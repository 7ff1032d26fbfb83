"""Hands each identity's cache to the next process, as a memfd in systemd's descriptor store.

The file is MAGIC, a version byte, and chunks of the records that core/cache_records.pxd describes.
Each chunk starts with its size and its CRC-32. An empty chunk marks the end.
"""

import contextlib
import os
import re
import struct
import zlib
from collections.abc import Iterable
from typing import BinaryIO

from srpnode.core.node import EXPORT_CACHE, IMPORT_CACHE, Node
from srpnode.daemon import journal
from srpnode.daemon import systemd as service
from srpnode.daemon.journal import Journal, Level

MAGIC = b"srpnode-cache"
VERSION = b"\x01"
CHUNK_HEADER = struct.Struct(">II")
MFD_CLOEXEC = 1
CHUNK_BYTES = 1 << 18
SLOWEST_BYTES_PER_SECOND = 20_000_000  # assumed when asking systemd for more time


def write_cache(core: Node, file: BinaryIO) -> None:
    """Writes the cache of a core that no loop is driving. Raises OSError."""
    file.write(MAGIC + VERSION)
    buffer = bytearray(CHUNK_BYTES)
    while size := core.run_command(EXPORT_CACHE, buffer):
        records = memoryview(buffer)[:size]
        file.write(CHUNK_HEADER.pack(size, zlib.crc32(records)))
        file.write(records)
    file.write(CHUNK_HEADER.pack(0, 0))
    file.flush()


def read_cache(core: Node, file: BinaryIO) -> tuple[int, str]:
    """Fills the cache of a core that no loop is driving.

    Returns the number of cached packets, and why the rest was discarded, if any was.
    """
    packets = 0
    with contextlib.suppress(OSError, struct.error):
        file.seek(0)
        if file.read(len(MAGIC + VERSION)) != MAGIC + VERSION:
            return 0, "has an unknown format"
        while True:
            size, checksum = CHUNK_HEADER.unpack(file.read(CHUNK_HEADER.size))
            records = bytearray(file.read(min(size, CHUNK_BYTES)))
            if len(records) != size or zlib.crc32(records) != checksum:
                break
            if not records and not file.read(1):
                return packets, ""
            packets = core.run_command(IMPORT_CACHE, records)
    return packets, "is damaged"


class Handover:
    """The caches that the previous process left, and those that this one leaves."""

    def __init__(self, log: Journal) -> None:
        self._log = log
        self._inherited: dict[str, int] = {}
        self._restored: set[str] = set()

    def inherit(self, descriptors: Iterable[int]) -> None:
        """Picks the caches from the descriptors that systemd has passed in."""
        for fd in descriptors:
            with contextlib.suppress(OSError):
                if found := re.match(r"/memfd:cache-(\S+)", os.readlink(f"/proc/self/fd/{fd}")):
                    self._inherited[found[1]] = fd

    def restore(self, cores: dict[str, Node]) -> None:
        """Fills the caches, by name of the identity, before their loops start."""
        self._restored = set(cores)
        while self._inherited:
            name, fd = self._inherited.popitem()
            # Removed first: if reading it killed this process, the next one would start without it.
            service.forget_named(f"cache-{name}")
            with open(fd, "rb") as file:
                _ask_for_time(os.fstat(fd).st_size)
                packets, problem = 0, "belongs to no configured identity"
                if name in cores:
                    packets, problem = read_cache(cores[name], file)
            text = f"{name}: restored {packets} cached packets"
            if problem:
                text += f"; discarded the rest of the saved cache, which {problem}"
            self._log.write(journal.STATE, text, level=Level.WARNING if problem else Level.INFO)

    def save(self, name: str, core: Node) -> None:
        """Leaves the cache with systemd, after the loop has stopped."""
        # After a start that failed early, systemd still holds the previous cache.
        if name not in self._restored or not service.is_managed():
            return
        try:
            _ask_for_time(core.table_bytes)
            with open(_create_memfd(f"cache-{name}"), "wb") as file:
                write_cache(core, file)
                service.store_named(f"cache-{name}", file.fileno())
        except OSError as error:
            problem = f"the cache cannot be saved ({error.strerror}); its packets are lost"
            self._log.write(journal.STATE, f"{name}: {problem}")


def _ask_for_time(size_bytes: int) -> None:
    service.extend_timeout(5 + size_bytes / SLOWEST_BYTES_PER_SECOND)


def _create_memfd(name: str) -> int:
    """Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    import ctypes  # a Python built against an old glibc, such as conda-forge's, lacks the wrapper

    fd: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), MFD_CLOEXEC)
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return fd
