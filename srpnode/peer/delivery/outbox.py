"""Keeps published events until another peer confirms each of their packets. No I/O.

Packets leave first in, first out, at the pace that nodes accept. When the oldest one stays
unconfirmed, the oldest few are sent again, and each confirmation makes room for the next.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque
from dataclasses import dataclass, field
from itertools import islice

from srpnode.core import codec

EVENTS_MAX = 4096
PACKETS_MAX = 16_384
BURST = 32  # packets sent or repeated at once
BURST_PAUSE_S = 0.008
RETRY_S, RETRY_MAX_S = 0.5, 2.0


class Pace:
    """Limits the packets sent in a minute. Two fifths of them may be sent in one burst."""

    def __init__(self, per_minute: int) -> None:
        self.per_minute = per_minute
        self._used = 0.0
        self._at_s = 0.0

    @property
    def per_second(self) -> float:
        return 0.6 * self.per_minute / 60

    def take(self, now_s: float) -> float:
        """Returns 0 if one more packet may be sent now, else the seconds to wait."""
        if self.per_minute == 0:
            return 0.0
        self._used = max(0.0, self._used - self.per_second * (now_s - self._at_s))
        self._at_s = now_s
        excess = self._used + 1 - max(1.0, 0.4 * self.per_minute)
        if excess > 1e-6:
            return excess / self.per_second
        self._used += 1
        return 0.0


@dataclass(eq=False)
class Entry:
    """One published event. The key renews its tag after a long time offline."""

    event: str
    shared_key: bytes
    datagrams: list[bytes]
    expires_s: float = math.inf
    ids: list[bytes] = field(init=False)
    subcluster_id: bytes = field(init=False)
    sent: int = 0
    confirmed: int = 0
    too_large_s: float = math.inf  # since when no path carries its packets

    def __post_init__(self) -> None:
        self.ids = [codec.decode(datagram)["packet_id"] for datagram in self.datagrams]
        self.subcluster_id = codec.decode(self.datagrams[0])["subcluster_id"]


class Outbox:
    """The unconfirmed events of one peer."""

    def __init__(self, pace: Pace) -> None:
        self.pace = pace
        self.entries: dict[Entry, None] = {}
        self.packets = 0  # unconfirmed
        self.confirmations = 0
        self.was_throttled = False
        self._queue: deque[Entry] = deque()
        self._in_flight: OrderedDict[bytes, tuple[Entry, int, float]] = OrderedDict()
        self._retry_s = RETRY_S
        self._overdue_s = -math.inf  # packets sent until then are repeated
        self._resume_s = -math.inf
        self._burst = 0
        self._expiry_s = math.inf

    @property
    def is_full(self) -> bool:
        return len(self.entries) >= EVENTS_MAX or self.packets >= PACKETS_MAX

    @property
    def due_s(self) -> float:
        return min(self._timeout_s(), self._expiry_s, self._resume_s if self._queue else math.inf)

    def add(self, entry: Entry) -> None:
        self.entries[entry] = None
        self.packets += len(entry.ids)
        self._queue.append(entry)
        self._expiry_s = min(self._expiry_s, entry.expires_s)

    def remove(self, entry: Entry) -> None:
        del self.entries[entry]
        self.packets -= len(entry.ids) - entry.confirmed
        if entry.sent < len(entry.ids):
            self._queue.remove(entry)
        for packet_id in entry.ids:
            self._in_flight.pop(packet_id, None)

    def confirm(self, packet_id: bytes) -> Entry | None:
        """Another peer has a packet. Returns and removes the event that this completes."""
        if packet_id not in self._in_flight:
            return None
        entry = self._in_flight.pop(packet_id)[0]
        entry.confirmed += 1
        self.confirmations += 1
        self.packets -= 1
        self._retry_s = RETRY_S
        if entry.confirmed < len(entry.ids):
            return None
        self.remove(entry)
        return entry

    def expire(self, now_s: float) -> list[Entry]:
        """Returns and removes the events whose time to live is over."""
        if now_s < self._expiry_s:
            return []
        expired = [entry for entry in self.entries if entry.expires_s <= now_s]
        for entry in expired:
            self.remove(entry)
        self._expiry_s = min((entry.expires_s for entry in self.entries), default=math.inf)
        return expired

    def transmit(self, now_s: float) -> list[tuple[Entry, int]]:
        """The packets to send now, each as its event and its index."""
        if now_s >= self._timeout_s():
            self._overdue_s = now_s - RETRY_S / 2
            self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)
        oldest = islice(self._in_flight.values(), BURST)
        due = [(entry, index) for entry, index, sent_s in oldest if sent_s <= self._overdue_s]
        while self._queue and self._take_turn(now_s):
            entry = self._queue[0]
            due.append((entry, entry.sent))
            entry.sent += 1
            if entry.sent == len(entry.ids):
                self._queue.popleft()
        for entry, index in due:
            self._in_flight[entry.ids[index]] = entry, index, now_s
        return due

    def _take_turn(self, now_s: float) -> bool:
        if now_s < self._resume_s:
            return False
        if wait_s := self.pace.take(now_s):
            self.was_throttled = True
            self._resume_s = now_s + wait_s
            return False
        self._burst = (self._burst + 1) % BURST
        self._resume_s = now_s + (0 if self._burst else BURST_PAUSE_S)
        return True

    def _timeout_s(self) -> float:
        oldest = next(iter(self._in_flight.values()), None)
        return oldest[2] + self._retry_s if oldest else math.inf
