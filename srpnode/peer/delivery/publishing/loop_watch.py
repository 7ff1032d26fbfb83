"""Warns an application that blocks its event loop between its events. See loop_watch.js.

A connection takes dozens of turns of the loop, so such an application looks as if it were offline.
One long pause is no sign of that: the machine may have slept.
"""

from __future__ import annotations

import asyncio
import logging

from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.publishing.outbox import Outbox

TICK_S = 0.1
LATE_S = 0.2
LATE_TICKS = 3  # in a row, without a confirmation
BLOCKED_S = 5.0  # that those ticks must take together
BLOCKED = (
    "events are not sent, because the application blocks the event loop: replace time.sleep() with "
    "`await asyncio.sleep()`, await flush() before blocking work, or use srpnode.sync"
)


class LoopWatch:
    """Its timer runs only from an emit() to the first tick that comes in time."""

    def __init__(self, outbox: Outbox) -> None:
        self._outbox = outbox
        self._started_s: float | None = None
        self._confirmations = 0
        self._late_ticks = 0
        self._has_warned = False

    @property
    def is_blocked(self) -> bool:
        return self._late_ticks > 1

    def note_emit(self) -> None:
        if self._started_s is None:
            self._started_s = monotonic()
            self._confirmations = self._outbox.confirmations
            self._tick_later()

    def _tick_later(self) -> None:
        asyncio.get_running_loop().call_later(TICK_S, self._tick, monotonic() + TICK_S)

    def _tick(self, due_s: float) -> None:
        assert self._started_s is not None
        is_stuck = self._outbox.entries and self._outbox.confirmations == self._confirmations
        if not is_stuck or monotonic() < due_s + LATE_S:
            self._started_s = None
            self._late_ticks = 0
            return
        self._late_ticks += 1
        is_lasting = self._late_ticks >= LATE_TICKS and monotonic() >= self._started_s + BLOCKED_S
        if is_lasting and not self._has_warned:
            self._has_warned = True
            logging.getLogger("srpnode").warning(BLOCKED)
        self._tick_later()
