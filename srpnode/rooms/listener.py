"""Calls an application's functions, and waits for the work that they return."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import logging
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any

from srpnode.peer.tasks import forget_cancellations
from srpnode.rooms.event import Event

Callback = Callable[..., Any]
Remover = Callable[[], None]

WAITING_MAX = 4096
NOTE = "while handling the event "

logger = logging.getLogger("srpnode")


def check_callback(callback: object, name: str) -> None:
    """Raises TypeError."""
    if not callable(callback):
        raise TypeError(f"{name} must be a function, not {type(callback).__name__}")
    if inspect.isgeneratorfunction(callback) or inspect.isasyncgenfunction(callback):
        raise TypeError(f"{name} is a generator, whose body would never run: remove its `yield`")


def name_event(error: Exception, arguments: tuple[object, ...]) -> None:
    """Adds a failed callback's event to the traceback, in place of that of an earlier failure."""
    if arguments and isinstance(event := arguments[0], Event):
        note = f"{NOTE}{event.name!r} with the ID {event.id} at the cursor {event.cursor}"
        with contextlib.suppress(Exception):  # the application's class may be frozen
            others = [each for each in getattr(error, "__notes__", ()) if not each.startswith(NOTE)]
            error.__notes__ = [*others, note]


async def call(callback: Callback, *arguments: object) -> Any:
    """Returns the final result, also of an awaitable or a future that the callback returns."""
    try:
        result = callback(*arguments)
        while True:
            if isinstance(result, concurrent.futures.Future):
                result = asyncio.wrap_future(result)
            if result is None or not inspect.isawaitable(result):
                return result
            result = await result
    except Exception as error:
        name_event(error, arguments)
        raise


class ListenerTask:
    """Runs the work of a listener, and logs its failure. It starts after its creator has returned.

    A callback runs in the worker, and may leave it marked as cancelling; see peer/tasks.py. The
    guard runs no foreign code, so only its cancellation means a shutdown, as in asyncio.run().
    """

    def __init__(self, label: str, work: Coroutine[Any, Any, None]) -> None:
        self._label = label
        self._worker = asyncio.Task(work)  # never eager
        self._guard = asyncio.Task(self._report_failure())

    def cancel(self) -> None:
        self._guard.cancel()
        self._worker.cancel()

    async def call(self, callback: Callback, *arguments: object) -> None:
        """For use in the work. Logs a callback's failure, so that the listener goes on."""
        try:
            await call(callback, *arguments)
        except (Exception, asyncio.CancelledError) as error:
            if isinstance(error, asyncio.CancelledError) and self._guard.cancelling():
                raise
            logger.exception("the callback of %s failed", self._label)
        if self._worker.cancelling() and not self._guard.cancelling():
            forget_cancellations()

    async def _report_failure(self) -> None:
        if not self._worker.done():
            await asyncio.wait([self._worker])
        if self._worker.cancelled():
            logger.error("%s has stopped, because other code cancelled its task", self._label)
        elif error := self._worker.exception():
            logger.error("%s has stopped: please report this", self._label, exc_info=error)


class Listener:
    """Runs the calls of one callback in order and one at a time, in a task of their own.

    dropped   the oldest calls that were given up, because more than `waiting_max` were waiting
    """

    def __init__(self, label: str, callback: Callback, waiting_max: int = WAITING_MAX) -> None:
        """Raises TypeError."""
        check_callback(callback, f"the callback of {label}")
        self.dropped = 0
        self._label = label
        self._callback = callback
        self._waiting: deque[tuple[object, ...]] = deque(maxlen=waiting_max)
        self._task: ListenerTask | None = None

    def post(self, *arguments: object) -> None:
        if len(self._waiting) == self._waiting.maxlen:
            if not self.dropped:
                text = "the callback of %s misses calls: make it faster, or hand its work to a task"
                logger.warning(text, self._label)
            self.dropped += 1
        self._waiting.append(arguments)
        if self._task is None:
            self._task = ListenerTask(self._label, self._run())

    def replace(self, *arguments: object) -> None:
        """Like post(), for a value that outdates the waiting ones."""
        self.clear()
        self.post(*arguments)

    def clear(self) -> None:
        """A running call goes on."""
        self._waiting.clear()

    async def _run(self) -> None:
        assert self._task
        try:
            while self._waiting:
                await self._task.call(self._callback, *self._waiting.popleft())
        finally:
            self._task = None
