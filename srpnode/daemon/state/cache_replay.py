"""Fills a new core's cache from the file that an earlier process has written."""

import contextlib
import struct
from collections.abc import Callable

from srpnode.core import node
from srpnode.daemon.state import chunk_file
from srpnode.daemon.state.cache_records import FORGETTING, CacheRecord
from srpnode.daemon.state.chunk_file import Chunk, ChunkFile, Clocks
from srpnode.errors import OperatorError

Ask = Callable[[int, bytes], tuple[int, bytes]]  # runs a command in the core; raises OperatorError

AGE_MAX_S = 365 * 86_400  # longer than any retention, and safe in the core's 32 bits
# A clock that was ahead has dated the packets too early, so returning programs skip them.
CLOCK_BACK_MAX_S = 6 * 3600  # OVERLAP_S of core/cache/socket_pages.pxd covers a smaller error
GAP = CacheRecord(0, b"").pack()  # the newest packets may be missing
LOSS = CacheRecord(0, bytes(1)).pack()  # confirmed packets may be missing


def replay(file: ChunkFile, ask: Ask, now: Clocks, most_bytes: int) -> int:
    """Reads the newest `most_bytes`. Returns the number of packets that the cache then holds."""
    last = _read_last_write(file)
    offset = max(file.size - most_bytes, chunk_file.START)
    is_complete = False
    while offset < file.size:
        try:
            chunks, offset = file.read(offset)
        except OSError:  # a bad sector
            chunks, offset = [], offset + chunk_file.BLOCK_BYTES
            file.damaged_bytes += chunk_file.BLOCK_BYTES
        for chunk in chunks:
            elapsed_s = _find_elapsed_s(chunk.written, now, last.boot_s)
            with contextlib.suppress(OperatorError, OverflowError, struct.error):  # not ours
                _apply(chunk, ask, now, elapsed_s)
            is_complete = chunk.kind == chunk_file.END
    if last.wall_s - now.wall_s > CLOCK_BACK_MAX_S:
        ask(node.IMPORT_CACHE, LOSS)
    return ask(node.IMPORT_CACHE, b"" if is_complete and not file.damaged_bytes else GAP)[0]


def forget(ask: Ask, question: bytes) -> int:
    """Runs FORGET in steps, and returns the number of packets that have left the cache."""
    more = 1
    while more:
        more, question = ask(node.FORGET, question)
    return int(FORGETTING.unpack(question)[-1])


def _read_last_write(file: ChunkFile) -> Clocks:
    """Both clocks are 0 if the end of the file is unreadable."""
    chunks: list[Chunk] = []
    with contextlib.suppress(OSError):
        chunks, _ = file.read(max(file.size - chunk_file.BLOCK_BYTES + 1, chunk_file.START))
    file.damaged_bytes = 0  # this read may have begun inside a chunk
    return chunks[-1].written if chunks else Clocks(0, 0)


def _find_elapsed_s(written: Clocks, now: Clocks, last_boot_s: int) -> int:
    """Only the wall clock spans a reboot. If it is behind, time counts up to the last write."""
    return min(max(now.wall_s - written.wall_s, last_boot_s - written.boot_s, 0), AGE_MAX_S)


def _apply(chunk: Chunk, ask: Ask, now: Clocks, elapsed_s: int) -> None:
    if chunk.kind == chunk_file.RECORDS:
        shift_s = now.boot_s - elapsed_s - chunk.written.boot_s
        ask(node.IMPORT_SHIFTED, shift_s.to_bytes(4, signed=True) + chunk.data)
    elif chunk.kind == chunk_file.PURGE:
        cluster, room, has_room, age_s, *_ = FORGETTING.unpack(chunk.data)
        age_s = min(age_s, AGE_MAX_S) + elapsed_s if age_s else 0
        forget(ask, FORGETTING.pack(cluster, room, has_room, age_s, 0, 0))
