"""Fills a new core's cache from the file that an earlier process has written."""

import contextlib
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from srpnode.core import node
from srpnode.daemon.state import chunk_file
from srpnode.daemon.state.cache_export import COMMAND_BYTES, Ask
from srpnode.daemon.state.cache_records import FORGETTING
from srpnode.daemon.state.chunk_file import Chunk, ChunkFile, Clocks
from srpnode.errors import OperatorError

AGE_MAX_S = 365 * 86_400  # longer than any retention, and safe in the core's 32 bits


class Replayed(NamedTuple):
    packets: int  # that the cache now holds
    has_purges: bool  # so the file still has purged packets
    last_wall_s: int  # of the last write


def replay(file: ChunkFile, ask: Ask, now: Clocks) -> Replayed:
    last_chunk = file.read_last()
    last = last_chunk.written if last_chunk else Clocks(0, 0)
    has_purges = False
    for chunk in _join_records(file.read()):
        elapsed_s = _find_elapsed_s(chunk.written, now, last.boot_s)
        with contextlib.suppress(OperatorError, OverflowError, struct.error):  # not ours
            _apply(chunk, ask, now, elapsed_s)
        has_purges |= chunk.kind == chunk_file.PURGE
    has_end = last_chunk and last_chunk.kind == chunk_file.END
    if not has_end or file.damaged_bytes or file.is_incomplete:
        ask(node.NOTE_GAP, b"")
    packets = ask(node.IMPORT_CACHE, b"")[0]
    return Replayed(packets, has_purges, last.wall_s)


def forget(ask: Ask, question: bytes) -> int:
    """Runs FORGET in steps, and returns the number of packets that have left the cache."""
    more = 1
    while more:
        more, question = ask(node.FORGET, question)
    return int(FORGETTING.unpack(question)[-1])


def _join_records(chunks: Iterable[Chunk]) -> Iterator[Chunk]:
    """A quiet node writes a chunk for each packet, and a command for each would be slow.

    Records can share a chunk if the two clocks had the same distance when they were written.
    Their seconds begin apart, so that distance wavers by one.
    """
    parts: list[bytes] = []
    size = distance_s = 0
    written = Clocks(0, 0)
    for chunk in chunks:
        kind, (wall_s, boot_s), data = chunk
        is_alike = -1 <= wall_s - boot_s - distance_s <= 1
        is_records = kind == chunk_file.RECORDS
        if parts and not (is_records and is_alike and size < COMMAND_BYTES):
            yield Chunk(chunk_file.RECORDS, written, b"".join(parts))
            parts.clear()
            size = 0
        if not parts:
            distance_s = wall_s - boot_s
        if is_records:
            parts.append(data)
            size += len(data)
            written = chunk.written
        else:
            yield chunk
    if parts:
        yield Chunk(chunk_file.RECORDS, written, b"".join(parts))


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
