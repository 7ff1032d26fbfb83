"""Lets broadcasts and calls wait for their members, without overtaking each other."""

import asyncio
from collections.abc import Callable, Hashable

POLL_S = 0.05  # sessions do not report their queues, or the end of the discovery

Attempt = Callable[[], bool]


class Waiting:
    """One queue for each key. An attempt is repeated until it returns True, or is removed."""

    def __init__(self) -> None:
        self._queues: dict[Hashable, dict[Attempt, None]] = {}
        self._timer: asyncio.TimerHandle | None = None

    def add(self, key: Hashable, attempt: Attempt) -> None:
        if key in self._queues or not attempt():
            self._queues.setdefault(key, {})[attempt] = None
            self._poll_later()

    def remove(self, key: Hashable, attempt: Attempt) -> None:
        if queue := self._queues.get(key):
            queue.pop(attempt, None)
            if not queue:
                del self._queues[key]

    def check(self) -> None:
        for key, queue in tuple(self._queues.items()):
            for attempt in tuple(queue):
                if not attempt():
                    break
                self.remove(key, attempt)

    def close(self) -> None:
        self._queues.clear()
        if self._timer:
            self._timer.cancel()

    def _poll_later(self) -> None:
        if self._queues and not self._timer:
            self._timer = asyncio.get_running_loop().call_later(POLL_S, self._poll)

    def _poll(self) -> None:
        self._timer = None
        self.check()
        self._poll_later()
