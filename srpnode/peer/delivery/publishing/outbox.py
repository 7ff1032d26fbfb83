"""The published events that are not confirmed yet. No I/O."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING

from srpnode.core import codec
from srpnode.peer.wire.ownership import Rule

if TYPE_CHECKING:
    from srpnode.peer.delivery.log.retries import Place
    from srpnode.peer.delivery.room import Room

EVENTS_MAX = 4096
PACKETS_MAX = 16_384  # of small events, and again of large ones
SMALL_PACKETS_MAX = 8


@dataclass(eq=False)
class Entry:
    """One published event. The key renews its tag after a long time offline."""

    event: str
    shared_key: bytes
    datagrams: list[bytes]
    expires_s: float = math.inf
    subcluster_id: bytes = field(init=False)
    sent: int = 0
    confirmed: int = 0
    uploaded: int = 0  # bytes of a large record that the log has taken
    too_large_s: float = math.inf  # since when no path carries its packets
    room: Room | None = None  # also a left one; None after a restart, until it is joined
    keeps_place: bool = False  # it is not passed by later events, even if it is large
    replaces: str | None = None  # the cursor of a snapshot, which only the log takes
    is_partial: bool = False
    is_log_only: bool = False
    rule: Rule | None = None
    value: bytes | None = None  # of a letter, which its author cannot open
    cursor: str = ""  # once it is committed
    may_be_stored: bool = False  # an append has ended without a verdict
    place: Place | None = None  # where it last waited after a refusal

    def __post_init__(self) -> None:
        self.subcluster_id = codec.decode(self.datagrams[0])["subcluster_id"]

    @cached_property
    def ids(self) -> list[bytes]:
        return [codec.decode(datagram)["packet_id"] for datagram in self.datagrams]

    @property
    def size(self) -> int:
        """The bytes of its record in the log."""
        return 2 * len(self.datagrams) + sum(map(len, self.datagrams))

    @property
    def is_large(self) -> bool:
        return len(self.datagrams) > SMALL_PACKETS_MAX

    @property
    def may_be_passed(self) -> bool:
        return self.is_large and not self.keeps_place


class Outbox:
    """A bounded set of events, oldest first."""

    def __init__(self) -> None:
        self.entries: dict[Entry, None] = {}
        self.confirmations = 0  # of packets, records and parts: shows progress
        self.expiry_s = math.inf  # no event expires earlier
        self._packets = {False: 0, True: 0}  # by Entry.is_large

    def has_space(self, entry: Entry) -> bool:
        return len(self.entries) < EVENTS_MAX and self._packets[entry.is_large] < PACKETS_MAX

    def add(self, entry: Entry) -> None:
        self.entries[entry] = None
        self._packets[entry.is_large] += len(entry.datagrams)
        self.expiry_s = min(self.expiry_s, entry.expires_s)

    def remove(self, entry: Entry) -> None:
        if entry in self.entries:
            del self.entries[entry]
            self._packets[entry.is_large] -= len(entry.datagrams)

    def expire(self, now_s: float) -> list[Entry]:
        """Returns and removes the events whose time to live is over."""
        if now_s < self.expiry_s:
            return []
        expired = [entry for entry in self.entries if entry.expires_s <= now_s]
        for entry in expired:
            self.remove(entry)
        self.expiry_s = min((entry.expires_s for entry in self.entries), default=math.inf)
        return expired
