"""The cache's file of a core in virtual time, and the handover of releases up to 0.18.0."""

import os
import struct
import tempfile
import zlib
from collections.abc import Callable, Iterator
from typing import BinaryIO

from srpnode.core import node
from srpnode.core.node import Node
from srpnode.daemon.state import handover
from srpnode.daemon.state.cache_file import CacheFile
from srpnode.daemon.state.chunk_file import Clocks
from srpnode.errors import OperatorError


class Disk:
    """One identity's state_dir. Like the daemon, it confirms to an outbox only what step() saved.

    disk = Disk(lambda: (world.wall_ms, world.mono_us)); disk.start(core); ...; disk.step()
    disk.stop() or disk.crash(); disk.start(next_core)
    """

    def __init__(self, read_time: Callable[[], tuple[int, int]], cache_bytes: int = 16_000_000):
        """`read_time` returns the wall clock in milliseconds, and the uptime in microseconds."""
        self._folder = tempfile.TemporaryDirectory()
        self._read_time = read_time
        self.cache_bytes = cache_bytes
        self.path = os.path.join(self._folder.name, "a.cache")

    def start(self, core: Node) -> tuple[int, str]:
        """Fills the core's cache. Returns the number of its packets, and what was wrong."""

        def ask(kind: int, data: bytes) -> tuple[int, bytes]:
            answer = bytearray(data)
            try:
                return core.run_command(kind, answer), bytes(answer)
            except OSError as error:
                raise OperatorError(str(error)) from None

        self.file = CacheFile(self.path, self.cache_bytes, ask, self._read_clocks)
        result = self.file.restore()
        self.file.save_all()
        return result

    def step(self) -> None:
        self.file.step()

    def stop(self) -> None:
        self.file.finish()

    def crash(self) -> None:
        self.file.close()

    def __del__(self) -> None:
        if hasattr(self, "file"):
            self.file.close()
        self._folder.cleanup()

    def _read_clocks(self) -> Clocks:
        wall_ms, mono_us = self._read_time()
        return Clocks(wall_ms // 1000, mono_us // 1_000_000)


def export(core: Node, command: int = node.EXPORT_CACHE) -> Iterator[bytes]:
    """The records of the whole cache, in chunks."""
    buffer = bytearray(handover.CHUNK_BYTES)
    while size := core.run_command(command, buffer):
        yield bytes(buffer[:size])


def write_cache(core: Node, file: BinaryIO) -> None:
    """Writes a snapshot for handover.read_cache(). Unlike a Disk, it has no evicted IDs."""
    file.write(handover.MAGIC)
    for records in (*export(core), *export(core, node.EXPORT_SERVED), b""):
        file.write(struct.pack(">II", len(records), zlib.crc32(records)) + records)
    file.flush()
