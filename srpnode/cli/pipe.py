"""Carries input of any size from `srpnode publish` to `srpnode listen --raw`.

Input that fits into one event is sent as it is. Longer input is sent in numbered parts. Each starts
with a header: a versioned marker, the pipe's random ID, the part number, and a last-part flag.
"""

import os
import struct
from collections.abc import AsyncIterable, AsyncIterator, Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from srpnode.errors import OperatorError
from srpnode.peer.wire.packing import MESSAGE_BYTES_MAX

MARKER = b"\x00srp-train/1\x00\x00\x00"
HEADER = struct.Struct(f">{len(MARKER)}s8sI?")
PART_BYTES = 1 << 16
PIPES_MAX = 64
WAITING_BYTES_MAX = 64_000_000  # of parts that arrived out of order


class Part(NamedTuple):
    pipe_id: bytes
    number: int
    is_last: bool
    data: bytes


async def split(chunks: AsyncIterable[bytes]) -> AsyncIterator[tuple[bytes, int]]:
    """Yields the payload of each event, and the number of input bytes in it."""
    pipe_id, number, buffer = os.urandom(8), 0, bytearray()
    async for chunk in chunks:
        buffer += chunk
        # Input that looks like a part must be wrapped, whatever its size.
        needs_parts = number > 0 or len(buffer) > MESSAGE_BYTES_MAX or buffer.startswith(MARKER)
        while needs_parts and len(buffer) > PART_BYTES:
            yield HEADER.pack(MARKER, pipe_id, number, False) + buffer[:PART_BYTES], PART_BYTES
            del buffer[:PART_BYTES]
            number += 1
    needs_parts = number > 0 or buffer.startswith(MARKER)
    header = HEADER.pack(MARKER, pipe_id, number, True) if needs_parts else b""
    yield header + buffer, len(buffer)


async def split_lines(chunks: AsyncIterable[bytes]) -> AsyncIterator[tuple[bytes, int]]:
    """Like split(), with an event for each line. Raises OperatorError."""
    rest = b""
    async for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            yield _pack_line(line.removesuffix(b"\r"))
        _check_line(rest.removesuffix(b"\r"))
    if rest:
        yield _pack_line(rest)


def _pack_line(line: bytes) -> tuple[bytes, int]:
    _check_line(line)
    header = HEADER.pack(MARKER, os.urandom(8), 0, True) if line.startswith(MARKER) else b""
    return header + line, len(line)


def _check_line(line: bytes) -> None:
    if len(line) > MESSAGE_BYTES_MAX:
        raise OperatorError(
            f"a line has more than {MESSAGE_BYTES_MAX:,} bytes: shorten it, or omit --lines"
        )


def read_part(payload: bytes) -> Part | None:
    """Returns None for an ordinary event."""
    if len(payload) < HEADER.size or not payload.startswith(MARKER):
        return None
    _, pipe_id, number, is_last = HEADER.unpack_from(payload)
    return Part(pipe_id, number, is_last, payload[HEADER.size :])


@dataclass
class _Pipe:
    next_number: int = 0
    waiting: dict[int, Part] = field(default_factory=dict)


class Reorderer:
    """Puts the parts of pipes in order, and reports whatever makes the output unusable."""

    def __init__(self, report: Callable[[str], None]) -> None:
        self._report = report
        self._pipes: dict[tuple[bytes, bytes], _Pipe] = {}  # by sender and pipe ID, oldest first
        self._waiting_bytes = 0
        self._last_written: _Pipe | None = None

    def add(self, sender: bytes, payload: bytes) -> list[Part]:
        """Returns the parts to write now. An ordinary event is a pipe with a single part."""
        part = read_part(payload) or Part(b"", 0, True, payload)
        key = sender, part.pipe_id
        pipe = self._pipes.setdefault(key, _Pipe())
        if part.number >= pipe.next_number and part.number not in pipe.waiting:
            pipe.waiting[part.number] = part
            self._waiting_bytes += _cost(part)
        ready: list[Part] = []
        while key in self._pipes and (due := pipe.waiting.pop(pipe.next_number, None)):
            if due.number > 0 and pipe is not self._last_written:
                self._report("the output mixes several publishers: give each its own event name")
            self._last_written = pipe
            self._waiting_bytes -= _cost(due)
            pipe.next_number += 1
            ready.append(due)
            if due.is_last:
                self._forget(key)
        while len(self._pipes) > PIPES_MAX or self._waiting_bytes > WAITING_BYTES_MAX:
            self._abandon(next(iter(self._pipes)))
        return ready

    def close(self, *, only_started: bool) -> None:
        """Reports the incomplete pipes, or only those whose beginning has been written."""
        for key, pipe in list(self._pipes.items()):
            if pipe.next_number > 0 or not only_started:
                self._abandon(key)

    def _abandon(self, key: tuple[bytes, bytes]) -> None:
        missing = f"part {self._pipes[key].next_number} of pipe {key[1].hex()} did not arrive"
        self._report(f"{missing}: start the listener first, then publish again")
        self._forget(key)

    def _forget(self, key: tuple[bytes, bytes]) -> None:
        self._waiting_bytes -= sum(map(_cost, self._pipes.pop(key).waiting.values()))


def _cost(part: Part) -> int:
    """Short parts count as full ones, which also bounds their number."""
    return max(len(part.data), PART_BYTES)
