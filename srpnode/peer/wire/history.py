"""What a peer remembers of a subcluster's events: their IDs, their order and the newest ones."""

from __future__ import annotations

from collections import OrderedDict, deque
from hashlib import sha256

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


class History:
    """The newest published events, and a hybrid logical clock.

    The clock never falls behind the time of day. Otherwise the first event of a newcomer would sort
    before everything that it has not received yet.
    """

    def __init__(self, clock: int = 0) -> None:
        self.clock = clock
        self._messages: deque[Message] = deque()
        self._bytes = 0

    def tick(self, time_s: float, parent: Message | None) -> int:
        """The clock of our next event."""
        self.clock = max(self.clock + 1, clock_at(time_s))
        return min(max(self.clock, 0 if parent is None else parent.clock + 1), CLOCK_MAX)

    def add(self, message: Message, time_s: float) -> None:
        if message.verified:
            self.clock = max(self.clock, min(message.clock, clock_at(time_s) + CLOCK_LEAD_MAX))
        self._messages.append(message)
        self._bytes += len(message)
        while len(self._messages) > EVENTS_MAX or self._bytes > BYTES_MAX:
            self._bytes -= len(self._messages.popleft())

    def select(self, event: str | None) -> list[Message]:
        found = list(self._messages)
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
