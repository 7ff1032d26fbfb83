"""Hands each identity's cache to the next process, as a memfd in systemd's descriptor store.

The file is MAGIC, a version byte, and chunks of the records that cache/cache_records.pxd describes.
Each chunk starts with its size and its CRC-32. An empty chunk marks the end.

A core recognises a packet by a hash with a key of its own. So that the next core also refuses the
packets that were purged, a second file has them until they would have left the cache. It imports
and forgets them.
"""

import contextlib
import errno
import os
import re
import struct
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import BinaryIO

from srpnode.core import codec
from srpnode.core.node import EXPORT_CACHE, EXPORT_SERVED, FORGET, IMPORT_CACHE, Node
from srpnode.daemon.state import cache_records
from srpnode.daemon.state.cache_records import FORGETTING, CacheRecord
from srpnode.process import journal, systemd
from srpnode.process.journal import Journal, Level

MAGIC = b"srpnode-cache"
VERSION = b"\x01"
CHUNK_HEADER = struct.Struct(">II")
MFD_CLOEXEC = 1
PURGED = ".purged"  # follows the name of an identity, which has no dot
PURGED_BYTES_MAX = 16_000_000  # of each identity: a default cache
CHUNK_BYTES = 1 << 18
SLOWEST_BYTES_PER_SECOND = 20_000_000  # assumed when asking systemd for more time

End = Callable[[CacheRecord], int]  # tells until when a purged packet is refused


def write_cache(core: Node, file: BinaryIO) -> None:
    """Writes the cache of a core that no loop is driving. Raises OSError."""
    _write_chunks(_export_chunks(core), file)


def _export_chunks(core: Node) -> Iterator[bytearray]:
    for command in (EXPORT_CACHE, EXPORT_SERVED):
        buffer = bytearray(CHUNK_BYTES)
        while size := core.run_command(command, buffer):
            yield buffer[:size]


def _write_chunks(chunks: Iterable[bytes | bytearray], file: BinaryIO) -> None:
    file.write(MAGIC + VERSION)
    for records in chunks:
        file.write(CHUNK_HEADER.pack(len(records), zlib.crc32(records)))
        file.write(records)
    file.write(CHUNK_HEADER.pack(0, 0))
    file.flush()


def read_cache(
    core: Node, file: BinaryIO, seen: list[CacheRecord] | None = None
) -> tuple[int, str]:
    """Fills the cache of a core that no loop is driving.

    Returns the number of cached packets, and why the rest was discarded, if any was.
    Adds the records to `seen`.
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
            if seen is not None:
                seen += cache_records.unpack(bytes(records))
    return packets, "is damaged"


def _expiry_s(record: CacheRecord) -> int:
    return record.expires_s


class Handover:
    """The caches that the previous process left, and those that this one leaves."""

    def __init__(self, log: Journal) -> None:
        self._log = log
        self._inherited: dict[str, int] = {}
        self._restored: set[str] = set()
        self._purged: dict[str, list[CacheRecord]] = {}  # by identity, in order of their end

    def inherit(self, descriptors: Iterable[int]) -> None:
        """Picks the caches from the descriptors that systemd has passed in."""
        for fd in descriptors:
            with contextlib.suppress(OSError):
                if found := re.match(r"/memfd:cache-(\S+)", os.readlink(f"/proc/self/fd/{fd}")):
                    self._inherited[found[1]] = fd

    def restore(self, cores: dict[str, Node]) -> None:
        """Fills the caches, by name of the identity, before their loops start."""
        self._restored = set(cores)
        for name, core in cores.items():
            if name + PURGED in self._inherited:
                self._restore_purged(name, core)
        while self._inherited:
            name, fd = self._inherited.popitem()
            # Removed first: if reading it killed this process, the next one would start without it.
            systemd.forget_named(f"cache-{name}")
            with open(fd, "rb") as file:
                _ask_for_time(os.fstat(fd).st_size)
                packets = 0
                problem = "belongs to no configured identity"
                if name in cores:
                    packets, problem = read_cache(cores[name], file)
            text = f"{name}: restored {packets} cached packets"
            if problem:
                text += f"; discarded the rest of the saved cache, which {problem}"
            self._log.write(journal.STATE, text, level=Level.WARNING if problem else Level.INFO)

    def save(self, name: str, core: Node) -> None:
        """Leaves the cache with systemd, after the loop has stopped."""
        # After a start that failed early, systemd still holds the previous cache.
        if name not in self._restored or not systemd.is_managed():
            return
        try:
            _ask_for_time(core.table_bytes)
            with open(_create_memfd(f"cache-{name}"), "wb") as file:
                write_cache(core, file)
                systemd.store_named(f"cache-{name}", file.fileno())
        except OSError as error:
            problem = f"the cache cannot be saved ({error.strerror}); its packets are lost"
            self._log.write(journal.STATE, f"{name}: {problem}")

    def keep_purged(
        self, name: str, records: Iterable[CacheRecord], end_s: End = _expiry_s
    ) -> None:
        """Leaves purged packets with systemd at once, so that a crash keeps them too.

        Raises OSError, also if there are too many. It has then kept the first ones.
        """
        if not systemd.is_managed():
            return
        now_s = cache_records.now_s()
        kept = [each for each in self._purged.pop(name, ()) if end_s(each) > now_s]
        size = sum(len(each.datagram) for each in kept)
        try:
            for record in records:
                if (size := size + len(record.datagram)) > PURGED_BYTES_MAX:
                    raise OSError(errno.EFBIG, "there are too many")
                kept.append(record)
        finally:
            systemd.forget_named(f"cache-{name}{PURGED}")
            if kept:
                self._purged[name] = sorted(kept, key=end_s)
                with open(_create_memfd(f"cache-{name}{PURGED}"), "wb") as file:
                    _write_chunks(map(CacheRecord.pack, kept), file)
                    systemd.store_named(f"cache-{name}{PURGED}", file.fileno())

    def expire_purged(self, end_s: End = _expiry_s) -> None:
        for name, records in list(self._purged.items()):
            if end_s(records[-1]) <= cache_records.now_s():
                self.keep_purged(name, (), end_s)

    def _restore_purged(self, name: str, core: Node) -> None:
        """The cache is still empty, so the core forgets nothing else."""
        records: list[CacheRecord] = []
        systemd.forget_named(f"cache-{name}{PURGED}")
        with open(self._inherited.pop(name + PURGED), "rb") as file:
            read_cache(core, file, records)
        for cluster in {codec.decode(each.datagram)["cluster_id"] for each in records}:
            question = bytearray(FORGETTING.pack(cluster, b"", False, 0, 0, 0))
            while core.run_command(FORGET, question):
                pass
        with contextlib.suppress(OSError):  # this process refuses them all the same
            self.keep_purged(name, records)


def _ask_for_time(size_bytes: int) -> None:
    systemd.extend_timeout(5 + size_bytes / SLOWEST_BYTES_PER_SECOND)


def _create_memfd(name: str) -> int:
    """Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    import ctypes  # a Python built against an old glibc, such as conda-forge's, lacks the wrapper

    fd: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), MFD_CLOEXEC)
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return fd
