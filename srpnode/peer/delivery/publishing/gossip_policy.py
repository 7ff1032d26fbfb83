"""Decides whether an event needs gossip: when it is gossiped, and for whom.

By default the server asks for gossip, and an event is gossiped at once. So it is if the server has
no history or is unreachable. Otherwise the log gets LOG_PATIENCE_S to commit the event, and only a
stall releases it. Snapshots and the events of log-only rooms are never released.
"""

from __future__ import annotations

import math
from collections import OrderedDict

from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.log.appender import Appender
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.publishing.census import PATIENCE_S, Need
from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.peer.delivery.room import Room

LOG_PATIENCE_S = 2.0  # without a commit, after which members get events by gossip
WARNING_PATIENCE_S = 2.0  # for a census that can lead only to a warning


class GossipPolicy:
    """Holds the unconfirmed events that are not gossiped yet. It sends nothing itself."""

    def __init__(self, history: LogClient, appender: Appender) -> None:
        self._history = history
        self._appender = appender
        self._waiting: OrderedDict[Entry, float] = OrderedDict()  # since when

    # --- when it is gossiped ---

    def add(self, entry: Entry, now_s: float) -> None:
        if not entry.is_log_only and not entry.replaces:
            self._waiting[entry] = now_s

    def remove(self, entry: Entry) -> None:
        self._waiting.pop(entry, None)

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
        may_wait = history.is_used and not history.wants_gossip and not history.problem
        released = []
        while self._waiting and not (may_wait and now_s < self.due_s):
            entry, _ = self._waiting.popitem(last=False)
            released.append(entry)
        return released

    # --- for whom ---

    def need(self, room: Room | None) -> Need:
        """The room is None for an event of an earlier run, until the application joins it."""
        return room.census.need(monotonic()) if room else Need.NONE

    def awaits_census(self, room: Room) -> bool:
        """Whether we may yet learn of a member that misses our events in this room."""
        history = self._history
        if not history.is_used or history.problem or room.is_log_only:
            return False
        patience_s = WARNING_PATIENCE_S if history.refuses_gossip else PATIENCE_S
        return room.census.is_running(monotonic(), patience_s)
