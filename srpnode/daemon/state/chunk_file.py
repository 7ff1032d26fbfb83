"""The format of the cache's file: appended chunks, which outlast any damage around them.

The file is MAGIC, a random marker of eight bytes, and the chunks. A chunk is

    the marker      so that a reader finds the next chunk after damage, or from any offset
    FRAME           the CRC-32 and the size of the rest
    HEADER          its kind, and both clocks when it was written
    its data

The marker is random because strangers choose the content of packets. If the start of the file is
damaged, its last chunk tells the marker.
A file that lacks packets ends with INCOMPLETE, which a reader takes for damage.
"""

import contextlib
import os
import struct
import time
import zlib
from collections.abc import Iterable
from typing import NamedTuple, Self

from srpnode.net.clock import now_ns

MAGIC = b"srpnode-cache-file\x01"
MARKER_BYTES = 8
START = len(MAGIC) + MARKER_BYTES  # the offset of the first chunk
INCOMPLETE = b"\0"  # what truncate() adds, so it needs no space on a full disk
FRAME = struct.Struct(">II")
HEADER = struct.Struct(">cqI")
BLOCK_BYTES = 1 << 18  # read at once; no chunk has more than half of this size
FLAGS = os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK

# The kinds of chunks.
RECORDS = b"R"  # of core/cache/cache_records.pxd
PURGE = b"P"  # a Question of core/cache/forget.pxd, which applies to the records before it
END = b"E"  # the node has stopped, and has saved everything


class Clocks(NamedTuple):
    wall_s: int
    boot_s: int  # CLOCK_BOOTTIME, by which the core counts


class Chunk(NamedTuple):
    kind: bytes
    written: Clocks
    data: bytes


def read_clocks() -> Clocks:
    return Clocks(round(time.time()), now_ns() // 10**9)


class ChunkFile:
    """An open file. Its methods raise OSError."""

    def __init__(self, fd: int, marker: bytes) -> None:
        self._fd = fd
        self._marker = marker
        self.size = os.fstat(fd).st_size
        self.damaged_bytes = 0  # that read() has skipped
        self.is_incomplete = False

    @classmethod
    def open(cls, path: str) -> Self:
        """Raises ValueError for a file of another format."""
        with open(os.open(path, FLAGS), "rb") as file:
            marker = _read_marker(file.fileno())
            return cls(os.dup(file.fileno()), marker)

    @classmethod
    def create(cls, path: str) -> Self:
        """Replaces any file at this path."""
        marker = os.urandom(MARKER_BYTES)
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)
        with open(os.open(path, FLAGS | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(MAGIC + marker)
            file.flush()
            return cls(os.dup(file.fileno()), marker)

    def close(self) -> None:
        os.close(self._fd)

    def is_deleted(self) -> bool:
        return os.fstat(self._fd).st_nlink == 0

    def mark(self, *, is_incomplete: bool) -> None:
        if is_incomplete != self.is_incomplete:
            os.ftruncate(self._fd, self.size + is_incomplete * len(INCOMPLETE))
            self.is_incomplete = is_incomplete
            os.fdatasync(self._fd)

    def append(self, chunks: Iterable[Chunk]) -> None:
        """Returns once the chunks are on the disk. After a failure, none of them counts."""
        tail = INCOMPLETE if self.is_incomplete else b""
        data = b"".join([*map(self._pack, chunks), tail])
        try:
            written = 0
            while written < len(data):
                written += os.pwrite(self._fd, data[written:], self.size + written)
            os.fdatasync(self._fd)
        except OSError:
            os.ftruncate(self._fd, self.size + len(tail))
            raise
        self.size += len(data) - len(tail)

    def read(self, offset: int) -> tuple[list[Chunk], int]:
        """The sound chunks of one block, and the offset at which to continue."""
        block = os.pread(self._fd, BLOCK_BYTES, offset)
        end = max(self.size, offset + len(block))
        if len(block) == BLOCK_BYTES:  # the next block gets a chunk or marker that may be cut off
            last = block.rfind(self._marker, BLOCK_BYTES // 2)
            block = block[: last if last >= 0 else -MARKER_BYTES]
            end = offset + len(block)
        chunks = map(self._unpack, filter(None, block.split(self._marker)))
        return [chunk for chunk in chunks if chunk], end

    def _pack(self, chunk: Chunk) -> bytes:
        content = HEADER.pack(chunk.kind, *chunk.written) + chunk.data
        return self._marker + FRAME.pack(zlib.crc32(content), len(content)) + content

    def _unpack(self, piece: bytes) -> Chunk | None:
        """`piece` reaches up to the next marker, so garbage may follow a sound chunk."""
        checksum, size = FRAME.unpack_from(piece.ljust(FRAME.size))
        content = piece[FRAME.size : FRAME.size + size]
        if not HEADER.size <= size == len(content) or zlib.crc32(content) != checksum:
            self.damaged_bytes += len(piece)
            return None
        self.damaged_bytes += len(piece) - FRAME.size - size
        kind, wall_s, boot_s = HEADER.unpack_from(content)
        return Chunk(kind, Clocks(wall_s, boot_s), content[HEADER.size :])


def _read_marker(fd: int) -> bytes:
    """Raises ValueError for a file of another format, or of another version of this one."""
    start = os.pread(fd, START, 0)
    tail = os.pread(fd, BLOCK_BYTES, max(os.fstat(fd).st_size - BLOCK_BYTES, START))
    is_ours = len(start) == START and start.startswith(MAGIC)
    marker = start[len(MAGIC) :] if is_ours else b""
    is_other_version = start.startswith(MAGIC[:-1]) and not start.startswith(MAGIC)
    if not (is_other_version or (marker and marker in tail)):
        marker = _find_last_marker(tail) or marker
    if not marker:
        raise ValueError("it has an unknown format")
    return marker


def _find_last_marker(tail: bytes) -> bytes:
    """The marker of the sound chunk that ends the file, or b""."""
    for at in range(MARKER_BYTES, len(tail) - FRAME.size - HEADER.size + 1):
        checksum, size = FRAME.unpack_from(tail, at)
        if at + FRAME.size + size == len(tail) and zlib.crc32(tail[-size:]) == checksum:
            return tail[at - MARKER_BYTES : at]
    return b""
