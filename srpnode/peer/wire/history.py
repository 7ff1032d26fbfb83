"""What a peer remembers of a subcluster's events: their IDs, their order and the newest ones."""

from __future__ import annotations

from collections import OrderedDict
from hashlib import sha256
from typing import NamedTuple

from srpnode.peer.message import Message

CLOCK_EPOCH_S = 1_600_000_000
CLOCK_MAX = 1_999_999_999  # the wire format wraps above it
CLOCK_LEAD_MAX = 100_000_000  # over the time of day, so that no member can exhaust the clock
EVENTS_MAX = 4096
BYTES_MAX = 16_000_000
SEEN_MAX = 131_072  # two keys for each event
SENDERS_MAX = 4096


def clock_at(time_s: float) -> int:
    return max(0, int(time_s) - CLOCK_EPOCH_S)


class Trace(NamedTuple):
    """What is kept of an event from the log. `author` is empty if it has none."""

    key: bytes
    author: bytes
    sent_ms: int
    clock: int


def make_trace(digests: tuple[bytes, ...], author: bytes, sent_ms: int, clock: int) -> Trace:
    """Any member can pack another's signed event differently, so its key covers no packing."""
    key = sha256(digests[0] + author).digest() if author else digests[-1]
    return Trace(key[:16], author, sent_ms, clock)


def trace_of(message: Message) -> Trace:
    sent_ms = round(1000 * message.sent_s)
    return make_trace(message.digests, message.author or b"", sent_ms, message.clock)


class History:
    """The newest published events, and a hybrid logical clock.

    The clock never falls behind the time of day. Otherwise the first event of a newcomer would sort
    before everything that it has not received yet.
    """

    def __init__(self, clock: int = 0) -> None:
        self.clock = clock
        self._messages: OrderedDict[tuple[bytes, ...], Message] = OrderedDict()
        self._bytes = 0

    def tick(self, time_s: float, parent: Message | None) -> int:
        """The clock of our next event."""
        self.clock = max(self.clock + 1, clock_at(time_s))
        return min(max(self.clock, 0 if parent is None else parent.clock + 1), CLOCK_MAX)

    def add(self, message: Message, time_s: float) -> None:
        if message.verified:
            self.clock = max(self.clock, min(message.clock, clock_at(time_s) + CLOCK_LEAD_MAX))
        self._bytes += len(message) - len(self._messages.get(message.digests, b""))
        self._messages[message.digests] = message
        while len(self._messages) > EVENTS_MAX or self._bytes > BYTES_MAX:
            self._bytes -= len(self._messages.popitem(last=False)[1])

    def select(self, event: str | None) -> list[Message]:
        found = list(self._messages.values())
        if event is not None:
            event_id = sha256(event.encode()).digest()
            found = [message for message in found if message.event_id == event_id]
            for message in found:
                message.event = event
        return sorted(found, key=lambda message: message.order)


class Seen:
    """Recognizes duplicates. An event older than an evicted one of its sender may be a replay."""

    def __init__(self) -> None:
        self._keys: OrderedDict[bytes, tuple[bytes, int]] = OrderedDict()
        self._evicted_ms: OrderedDict[bytes, int] = OrderedDict()

    def __contains__(self, key: bytes) -> bool:
        return key in self._keys

    def sender_of(self, key: bytes) -> bytes:
        return self._keys[key][0]

    def discard(self, key: bytes) -> None:
        self._keys.pop(key, None)

    def may_be_replay(self, sender: bytes, tag_ms: int) -> bool:
        return tag_ms <= self._evicted_ms.get(sender, 0)

    def add(self, keys: tuple[bytes, ...], sender: bytes, tag_ms: int) -> None:
        self._keys.update(dict.fromkeys(keys, (sender, tag_ms)))
        while len(self._keys) > SEEN_MAX:
            _, (old_sender, old_ms) = self._keys.popitem(last=False)
            if old_ms:
                self._evicted_ms[old_sender] = max(old_ms, self._evicted_ms.pop(old_sender, 0))
        while len(self._evicted_ms) > SENDERS_MAX:
            self._evicted_ms.popitem(last=False)
