"""Lets asyncio tasks wait for the state machines that have no I/O of their own."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable

from srpnode.peer.clock import monotonic

PATIENCE_S = 5.0


class Alarm:
    """Wakes one task when there is work or its next timer is due."""

    def __init__(self) -> None:
        self._rung = asyncio.Event()
        self.ring: Callable[[], None] = self._rung.set

    async def sleep_until(self, due_s: float) -> None:
        """Always lets other tasks run. due_s is a monotonic time or infinite."""
        delay_s = due_s - monotonic()
        if delay_s <= 0 or self._rung.is_set():
            await asyncio.sleep(0)
        elif due_s == math.inf:
            await self._rung.wait()
        else:
            timer = asyncio.get_running_loop().call_later(delay_s, self.ring)
            try:
                await self._rung.wait()
            finally:
                timer.cancel()
        self._rung.clear()


class Waiters:
    """Tasks that wait for conditions. They resume in the order in which they came."""

    def __init__(self) -> None:
        self._conditions: dict[asyncio.Event, Callable[[], object]] = {}
        self.watchers: list[Callable[[], None]] = []  # for queues too long to check task by task

    def check(self) -> None:
        for watcher in self.watchers:
            watcher()
        for event, condition in self._conditions.items():
            if condition():
                event.set()

    async def drain(self, remaining: Callable[[], object], timeout_s: float | None) -> None:
        """Waits until nothing remains, the time is up, or the amount stops changing."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.wait(lambda: not remaining(), PATIENCE_S, remaining)

    async def wait(
        self,
        condition: Callable[[], object],
        timeout_s: float | None,
        progress: Callable[[], object] = lambda: None,
    ) -> bool:
        """Returns False after a whole timeout in which the value of `progress` has not changed."""
        event = asyncio.Event()
        self._conditions[event] = condition
        try:
            while not condition():
                before = progress()
                try:
                    async with asyncio.timeout(timeout_s):
                        while not condition():
                            event.clear()
                            await event.wait()
                except TimeoutError:
                    if progress() == before:
                        return bool(condition())
            return True
        finally:
            del self._conditions[event]
