"""Decides whether an event needs gossip: how it is signed, when it is gossiped, and for whom.

An event starts in one of these states, and only moves down:

    waiting     The log gets LOG_PATIENCE_S to commit it. There is no wait if the server has no
                history, asks for gossip, or is unreachable.
    withheld    It is overdue, but signs a constant, which Python clients of 0.3.0 accept only from
                the log. It moves on if the server asks for gossip or gives history up.
    released    take_due() has handed it to the publisher, and it is no longer listed here.

Snapshots and the events of log-only rooms are never released.

The protocol's signature lets a server test guesses of a payload. So an event signs a constant
instead, unless gossip is expected to carry it.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict

from srpnode.peer.clock import monotonic
from srpnode.peer.crypto import SIGNATURE_BYTES
from srpnode.peer.delivery.log.appender import Appender
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.outbox import Entry
from srpnode.peer.delivery.room import Member, Room
from srpnode.peer.wire.packing import has_constant_signature

LOG_PATIENCE_S = 2.0  # without a commit, after which members get events by gossip


class GossipPolicy:
    """Holds the unconfirmed events that are not gossiped yet. It sends nothing itself."""

    def __init__(self, history: LogClient, appender: Appender) -> None:
        self._history = history
        self._appender = appender
        self._waiting: OrderedDict[Entry, float] = OrderedDict()  # since when
        self._withheld: dict[Entry, float] = {}
        self._is_stalled = False  # an event has waited too long for the log
        self._terms_due_s = monotonic() + LOG_PATIENCE_S
        self._turn = asyncio.Lock()  # of the events that wait for the server's terms

    # --- how an event is signed ---

    async def choose_signature(self, room: Room, size: int) -> bool:
        """Whether the next event signs a constant. It may wait once, and keeps the calls' order."""
        history = self._history
        if room.is_log_only:
            return True
        async with self._turn:
            left_s = self._terms_due_s - monotonic()
            if size > SIGNATURE_BYTES and left_s > 0:
                await history.waiters.wait(self._has_response, left_s)
        is_gossip_needed = room.members and (history.problem or self._is_stalled)
        return history.is_used and bool(history.refuses_gossip) and not is_gossip_needed

    async def wait_for_signatures(self) -> None:
        """Returns when the events emitted so far have passed choose_signature()."""
        async with self._turn:
            pass

    def _has_response(self) -> bool:
        history = self._history
        return history.refuses_gossip is not None or bool(history.problem) or not history.is_used

    # --- when it is gossiped ---

    def add(self, entry: Entry, now_s: float) -> None:
        if not entry.is_log_only and not entry.replaces:
            self._withheld.pop(entry, None)
            self._waiting[entry] = now_s

    def remove(self, entry: Entry) -> None:
        self._waiting.pop(entry, None)
        self._withheld.pop(entry, None)

    def note_response(self) -> None:
        """The log has committed or refused an event."""
        self._is_stalled = False

    def follow_history(self) -> None:
        if self._history.wants_gossip:
            self._waiting.update(self._withheld)
            self._withheld.clear()

    @property
    def due_s(self) -> float:
        """When the oldest waiting event has waited long enough."""
        if not self._waiting:
            return math.inf
        entry, since_s = next(iter(self._waiting.items()))
        if entry.subcluster_id not in self._appender.paused:
            since_s = max(since_s, self._appender.advanced_s)  # the log is slow, but it works
        return since_s + LOG_PATIENCE_S

    def take_due(self, now_s: float) -> list[Entry]:
        """Releases the events that should not wait for the log."""
        history = self._history
        is_stopgap = history.is_used and not history.wants_gossip
        may_wait = is_stopgap and not history.problem
        released = []
        while self._waiting and not (may_wait and now_s < self.due_s):
            entry, since_s = self._waiting.popitem(last=False)
            self._is_stalled |= may_wait
            if is_stopgap and has_constant_signature(entry.datagrams):
                self._withheld[entry] = since_s
            else:
                released.append(entry)
        return released

    # --- for whom ---

    def find_dependents(self, room: Room | None) -> list[Member]:
        """The members that get the room's events only by gossip."""
        return [member for member in room.members.values() if member.needs_gossip] if room else []
