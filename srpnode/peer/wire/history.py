"""What a peer remembers of a subcluster's events: their IDs, their order and the newest ones."""

from __future__ import annotations

from collections import OrderedDict
from hashlib import sha256
from typing import NamedTuple

from srpnode.peer.budget import Table
from srpnode.peer.message import Message

CLOCK_EPOCH_S = 1_600_000_000
CLOCK_MAX = 1_999_999_999  # the wire format wraps above it
CLOCK_LEAD_MAX = 100_000_000  # over the time of day, so that no member can exhaust the clock
EVENTS_MAX = 4096
SEEN_MAX = 131_072  # two keys for each event
SENDERS_MAX = 4096
TRACE_KEY_BYTES = 16
MESSAGE_BYTES = 1200  # of memory for a message without its payload
KEY_BYTES = 260  # of memory for a key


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
    return Trace(key[:TRACE_KEY_BYTES], author, sent_ms, clock)


def trace_of(message: Message) -> Trace:
    sent_ms = round(1000 * message.sent_s)
    if message.author:  # the ID is then the hash that make_trace() would compute
        return Trace(message.id[:TRACE_KEY_BYTES], message.author, sent_ms, message.clock)
    return make_trace(message.digests, b"", sent_ms, message.clock)


def _key_of(message: Message) -> tuple[bytes, ...]:
    return (message.digests[0], message.author) if message.author else message.digests


class History(Table):
    """The newest published events, and a hybrid logical clock.

    The clock never falls behind the time of day. Otherwise the first event of a newcomer would sort
    before everything that it has not received yet.
    """

    def __init__(self, clock: int = 0) -> None:
        self.clock = clock
        self.has_shrunk = False  # the memory budget has taken events
        self._messages: OrderedDict[tuple[bytes, ...], Message] = OrderedDict()

    def tick(self, time_s: float, parent: Message | None) -> int:
        """The clock of our next event."""
        self.clock = max(self.clock + 1, clock_at(time_s))
        return min(max(self.clock, 0 if parent is None else parent.clock + 1), CLOCK_MAX)

    def observe(self, message: Message, time_s: float) -> None:
        """Makes our next event sort after this one."""
        if message.verified:
            self.clock = max(self.clock, min(message.clock, clock_at(time_s) + CLOCK_LEAD_MAX))

    def add(self, message: Message, time_s: float) -> None:
        self.observe(message, time_s)
        key = _key_of(message)
        is_new = key not in self._messages
        self._messages[key] = message
        if len(self._messages) > EVENTS_MAX:
            self._evict()
        if is_new:
            self.resize(MESSAGE_BYTES + len(message))

    def discard(self, messages: list[Message]) -> None:
        for message in messages:
            if self._messages.pop(_key_of(message), None) is not None:
                self.resize(-MESSAGE_BYTES - len(message))

    def shrink(self) -> None:
        self.has_shrunk = True
        for _ in range(1 + len(self._messages) // 32):
            self._evict()

    def _evict(self) -> None:
        self.resize(-MESSAGE_BYTES - len(self._messages.popitem(last=False)[1]))

    def select(self, event: str | None) -> list[Message]:
        found = list(self._messages.values())
        if event is not None:
            event_id = sha256(event.encode()).digest()
            found = [message for message in found if message.event_id == event_id]
            for message in found:
                message.event = event
        return sorted(found, key=lambda message: message.order)


class Seen(Table):
    """Recognizes recent duplicates before they are decrypted.

    A direct message that is older than an evicted one of its sender may be a replay. For publishes
    the ledger decides that.
    """

    def __init__(self) -> None:
        self._keys: OrderedDict[bytes, tuple[bytes, int]] = OrderedDict()
        self._evicted_ms: OrderedDict[bytes, int] = OrderedDict()

    def __contains__(self, key: bytes) -> bool:
        return key in self._keys

    def sender_of(self, key: bytes) -> bytes:
        return self._keys[key][0]

    def may_be_replay(self, sender: bytes, tag_ms: int) -> bool:
        return tag_ms <= self._evicted_ms.get(sender, 0)

    def add(self, keys: tuple[bytes, ...], sender: bytes, tag_ms: int) -> None:
        self._keys.update(dict.fromkeys(keys, (sender, tag_ms)))
        self._evict(len(self._keys) - SEEN_MAX)

    def shrink(self) -> None:
        self._evict(min(len(self._keys), 2 + len(self._keys) // 32))

    def _evict(self, count: int) -> None:
        for _ in range(count):
            _, (old_sender, old_ms) = self._keys.popitem(last=False)
            if old_ms:
                self._evicted_ms[old_sender] = max(old_ms, self._evicted_ms.pop(old_sender, 0))
        while len(self._evicted_ms) > SENDERS_MAX:
            self._evicted_ms.popitem(last=False)
        self.resize(KEY_BYTES * len(self._keys) - self.size_bytes)
