"""Keeps a room's events from overtaking the start of the peer. hold.js is its twin.

A program listens for broadcasts, and then sends an event to ask for them. The event needs only
history, so it would arrive while the members do not know us yet, and we would miss their answer.

    UNUSED --begin()--> HOLDING --end(), or HOLD_S--> OVER

The events that the room accepts while HOLDING stay in its outbox, and their timeouts wait.
After HOLD_S they leave, and the client may then miss the first broadcasts.
"""

import asyncio
import math
from collections.abc import Callable

from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.rooms.backlog import Backlog

HOLD_S = 3.0


class Hold:
    def __init__(self, backlog: Backlog, on_end: Callable[[], None]) -> None:
        self._backlog = backlog
        self._on_end = on_end
        self._last_free = math.inf  # the number of the last event that may leave
        self._timer: asyncio.TimerHandle | None = None
        self._over = asyncio.Event()

    def is_held(self, entry: Entry) -> bool:
        return self._backlog.numbers[entry] > self._last_free

    def begin(self) -> None:
        """Acts only once."""
        if not self._timer and not self._over.is_set():
            self._last_free = self._backlog.newest
            self._timer = asyncio.get_running_loop().call_later(HOLD_S, self.end)

    def end(self) -> None:
        if self._timer:
            self._timer.cancel()
            self._timer = None
            self._last_free = math.inf
            self._over.set()
            self._on_end()

    async def wait(self) -> None:
        """Returns once no event is held."""
        if self._timer:
            await self._over.wait()
