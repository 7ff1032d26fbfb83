"""Reads NAME.cache, in which 0.19.0 and 0.20.0 have kept each identity's packets.

The file is MAGIC, a random marker of eight bytes, and chunks. A chunk is

    the marker      so that a reader finds the next chunk after damage
    FRAME           the CRC-32 and the size of the rest
    HEADER          its kind, and the wall clock and the uptime when it was written
    its data        records, or one of the other kinds below

The first chunk is the seal. It says whether the node has confirmed packets that the file lacks, and
up to which size the file was synced. Beyond that size, a bad chunk is only an unfinished write.
0.19.0 wrote no seal, so its file is incomplete if it does not end with a sound chunk.

A record is an expiry, a size, and a datagram with its payer and its arrival. If the expiry is 0, it
has no datagram, and its size tells its kind. All times in records are on the uptime.
"""

import contextlib
import os
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

MAGIC = b"srpnode-cache-file\x01"
MARKER_BYTES = 8
START = len(MAGIC) + MARKER_BYTES  # the offset of the first chunk
FRAME = struct.Struct(">II")
HEADER = struct.Struct(">cqI")
OVERHEAD_BYTES = MARKER_BYTES + FRAME.size + HEADER.size  # of a chunk
BLOCK_BYTES = 1 << 18  # read at once; no chunk has more than half of this size
SECTOR_BYTES = 4096  # what a bad sector costs

# The kinds of chunks, and their data.
SEAL, RECORDS, PURGE, END = b"S", b"R", b"P", b"E"  # END: the node has stopped, and saved all
SEAL_DATA = struct.Struct(">Q?")  # the synced size, and whether the file is incomplete
PURGE_DATA = struct.Struct("32s32sII8x")  # cluster, room, whether it has a room, the least age

# Records.
RECORD = struct.Struct(">II")  # expiry, size
PADDING = struct.Struct(">II")  # payer, arrival
KNOWN_ID = struct.Struct(">32sI4xI4x")  # of an evicted or purged packet: its arrival and retention
SERVED = struct.Struct("32s8s")  # a plain peer that has had the retained packets of a room
CUT = struct.Struct(">I")  # since when a link is cut
OLD_REACH = struct.Struct(">3I")  # of 0.19.0, on the wall clock: began, evicted, lost
REACH = struct.Struct(">x8I")  # the fields of imports.Reach; a SLOT follows for each one in use
SLOT = struct.Struct(">H3I")  # a row of the table `losses`, with SLOT_EPOCH_S added to each time
SLOT_EPOCH_S = 1 << 29


class Chunk(NamedTuple):
    offset: int
    kind: bytes
    wall_s: int
    uptime_s: int
    data: bytes

    @property
    def end(self) -> int:
        return self.offset + OVERHEAD_BYTES + len(self.data)


class CacheFile:
    """An open file. It raises nothing for damage or an I/O error, but skips what is not sound.

    last           its last sound chunk
    after_damage   the first sound chunk after the last damage, once read() has ended
    is_incomplete  it may lack packets up to the end of its node, once read() has ended
    error          a part could not be read, but another attempt may succeed
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.error: OSError | None = None
        self.after_damage: Chunk | None = None
        self.is_incomplete = True
        self._descriptor = -1
        self._size = 0
        try:
            self._descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            self._size = os.fstat(self._descriptor).st_size
        except OSError as error:
            self.error = error
        tail_at = max(self._size - BLOCK_BYTES, START)
        self._marker = self._find_marker(tail_at)
        self.last = max(self._scan(tail_at), default=None)

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)

    def read(self) -> Iterator[Chunk]:
        """Yields the sound chunks after the seal."""
        end, synced_bytes, is_marked = START, self._size, False
        for chunk in self._scan(START):
            if chunk.offset != end:
                self.after_damage = chunk
            end = chunk.end
            if chunk.kind == SEAL:
                synced_bytes, is_marked = SEAL_DATA.unpack(chunk.data)
            else:
                yield chunk
        self.is_incomplete = is_marked or end < synced_bytes or end == START

    def _find_marker(self, tail_at: int) -> bytes:
        """If the start of the file is damaged, its last chunk tells the marker."""
        start = self._read(0, START + MARKER_BYTES)
        marker = start[len(MAGIC) : START]
        if marker == start[START:] and any(marker):
            return marker
        return _find_last_marker(self._read(tail_at, BLOCK_BYTES)) or marker

    def _scan(self, offset: int) -> Iterator[Chunk]:
        while offset < self._size and any(self._marker):
            block = self._read(offset, BLOCK_BYTES)
            at = block.find(self._marker)
            while at >= 0:
                if chunk := _unpack(block, at, offset):
                    yield chunk
                    at = chunk.end - offset
                elif at < BLOCK_BYTES // 2:
                    at += 1
                else:  # it may be cut off, so the next block begins with it
                    break
                at = block.find(self._marker, at)
            offset += at if at >= 0 else BLOCK_BYTES - MARKER_BYTES

    def _read(self, offset: int, size: int) -> bytes:
        """Zeros stand for the sectors that cannot be read."""
        with contextlib.suppress(OSError):
            return os.pread(self._descriptor, size, offset)
        skipped = offset % SECTOR_BYTES
        starts = range(offset - skipped, min(offset + size, self._size), SECTOR_BYTES)
        return b"".join(map(self._read_sector, starts))[skipped : skipped + size]

    def _read_sector(self, offset: int) -> bytes:
        try:
            return os.pread(self._descriptor, SECTOR_BYTES, offset)
        except OSError as error:
            self.error = error
            return bytes(SECTOR_BYTES)


def _unpack(block: bytes, at: int, block_offset: int = 0) -> Chunk | None:
    """at: where the chunk's marker is, which this does not check"""
    header_at = at + MARKER_BYTES + FRAME.size
    if header_at + HEADER.size > len(block):
        return None
    checksum, size = FRAME.unpack_from(block, at + MARKER_BYTES)
    content = block[header_at : header_at + size]
    if not HEADER.size <= size == len(content) or zlib.crc32(content) != checksum:
        return None
    kind, wall_s, uptime_s = HEADER.unpack_from(content)
    return Chunk(block_offset + at, kind, wall_s, uptime_s, content[HEADER.size :])


def _find_last_marker(tail: bytes) -> bytes:
    """The marker of the sound chunk after which the file has only zeros, or b""."""
    used = len(tail.rstrip(b"\0"))
    for at in range(MARKER_BYTES, min(used, len(tail) - FRAME.size)):
        end = at + FRAME.size + FRAME.unpack_from(tail, at)[1]
        if used <= end <= len(tail) and _unpack(tail, at - MARKER_BYTES):
            return tail[at - MARKER_BYTES : at]
    return b""


def list_records(chunk: Chunk) -> Iterator[tuple[int, bytes]]:
    """The expiry and the content of each record."""
    data, end = chunk.data, 0
    while chunk.kind == RECORDS and end + RECORD.size <= len(data):
        expires_s, size = RECORD.unpack_from(data, end)
        end += RECORD.size + size
        yield expires_s, data[end - size : end]


def is_reach(record: bytes) -> bool:
    """Its size is odd, unlike that of any other record without a datagram."""
    return len(record) >= REACH.size and (len(record) - REACH.size) % SLOT.size == 0
