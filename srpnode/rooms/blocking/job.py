"""A coroutine that the event loop runs for a waiting thread.

A signal handler can interrupt that thread anywhere, and make a call of its own. The thread must
therefore hold no lock that the loop needs. That rules out the Future of concurrent.futures and the
Event of threading. The two share only plain attributes, and a SimpleQueue, which is written in C.
"""

import asyncio
import concurrent.futures
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class Job(Generic[T]):
    """It starts at once. The loop calls `on_done` after it has set `is_done`."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        work: Coroutine[Any, Any, T],
        on_done: Callable[[], object],
    ) -> None:
        self.is_done = False
        self._loop = loop
        self._on_done = on_done
        self._task: asyncio.Task[T]
        loop.call_soon_threadsafe(self._begin, work)

    def result(self) -> T:
        """Only for a job that is done."""
        if self._task.cancelled():
            raise concurrent.futures.CancelledError
        return self._task.result()

    def cancel(self) -> None:
        if not self.is_done:
            self._loop.call_soon_threadsafe(self._cancel)

    def _begin(self, work: Coroutine[Any, Any, T]) -> None:
        self._task = self._loop.create_task(work)
        self._task.add_done_callback(self._finish)

    def _cancel(self) -> None:
        self._task.cancel()

    def _finish(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # or asyncio would log it if the caller has gone
        self.is_done = True
        self._on_done()
