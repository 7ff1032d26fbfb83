"""Unreliable messages that need several datagrams. No I/O: the caller supplies the time.

Each part is sent once. A message with a missing part is dropped, and delays no other.
"""

import math
import struct
from collections.abc import Callable
from dataclasses import dataclass, field

from srpnode.peer.wire.packing import MESSAGE_BYTES_MAX

TAKES_PARTS = 1 << 3  # in Peer.capabilities
PART = 5  # the first byte inside a sealed frame
HEAD = struct.Struct(">BIHH")  # PART, number of the message, index, count
BURST = 32  # of one message, so that it does not overflow the queues on its path
BURST_S = 0.02
BACKLOG_BYTES = 1_000_000  # a longer queue drops unreliable messages
INCOMPLETE_MAX = 64
INCOMPLETE_BYTES = MESSAGE_BYTES_MAX + 2 * BACKLOG_BYTES
PART_MIN_BYTES = 256  # what a shorter part counts for in memory
EXPIRY_S = 5.0  # after the latest part


@dataclass
class Outgoing:
    frames: list[bytes]
    due_s: float = -math.inf


@dataclass
class Incomplete:
    count: int
    parts: dict[int, bytes] = field(default_factory=dict)
    size: int = 0
    expires_s: float = 0


class Splitter:
    """Cuts records into frames, and paces them."""

    def __init__(self) -> None:
        self._messages: list[Outgoing] = []
        self._number = 0
        self._bytes = 0

    @property
    def is_idle(self) -> bool:
        return not self._messages

    @property
    def due_s(self) -> float:
        return min(each.due_s for each in self._messages) if self._messages else math.inf

    def add(self, record: bytes, part_bytes: int) -> bool:
        """Returns False if the backlog is full."""
        if self._bytes >= BACKLOG_BYTES:
            return False
        self._number = (self._number + 1) % 2**32
        starts = range(0, len(record), part_bytes)
        frames = [
            HEAD.pack(PART, self._number, index, len(starts)) + record[at : at + part_bytes]
            for index, at in enumerate(starts)
        ]
        self._bytes += sum(map(len, frames))
        self._messages.append(Outgoing(frames))
        return True

    def take(self, now_s: float) -> list[bytes]:
        """The frames that are due."""
        due = []
        for message in self._messages:
            if message.due_s <= now_s:
                due += message.frames[:BURST]
                del message.frames[:BURST]
                message.due_s = now_s + BURST_S
        if due:
            self._messages = [each for each in self._messages if each.frames]
            self._bytes -= sum(map(len, due))
        return due


class Joiner:
    """Collects the parts of records."""

    def __init__(self, on_drop: Callable[[], None]) -> None:
        self._on_drop = on_drop
        self._messages: dict[int, Incomplete] = {}  # in the order of their latest parts
        self._bytes = 0

    @property
    def is_idle(self) -> bool:
        return not self._messages

    @property
    def due_s(self) -> float:
        return next(iter(self._messages.values())).expires_s if self._messages else math.inf

    def add(self, frame: bytes, now_s: float) -> bytes | None:
        """Returns the record that this frame completes. Raises struct.error."""
        _, number, index, count = HEAD.unpack_from(frame)
        message = self._messages.pop(number, None) or Incomplete(count)
        self._messages[number] = message
        message.expires_s = now_s + EXPIRY_S
        if index < message.count and index not in message.parts:
            message.parts[index] = frame[HEAD.size :]
            size = max(len(frame) - HEAD.size, PART_MIN_BYTES)
            message.size += size
            self._bytes += size
        if len(message.parts) < message.count:
            self.expire(now_s)
            return None
        self._remove(number)
        return b"".join(message.parts[each] for each in range(message.count))

    def expire(self, now_s: float) -> None:
        """Drops the incomplete messages that are too old or too many."""
        while (
            self.due_s <= now_s
            or len(self._messages) > INCOMPLETE_MAX
            or self._bytes > INCOMPLETE_BYTES
        ):
            self._remove(next(iter(self._messages)))
            self._on_drop()

    def _remove(self, number: int) -> None:
        self._bytes -= self._messages.pop(number).size
