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
SHUTDOWN_S = 5.0  # an event loop that outlives a cancellation by this time was not shutting down
CANCELLED = (
    "the task of %s was cancelled during its callback, so later calls may be missing. A timeout "
    "can cause that on Python 3.11.2: let the callback await its requests in asyncio.create_task()"
)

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


async def call_logged(label: str, callback: Callback, *arguments: object) -> None:
    """Logs a failure, so that the listener goes on. A cancellation ends the task."""
    try:
        await call(callback, *arguments)
    except (Exception, asyncio.CancelledError) as error:
        task = asyncio.current_task()
        if isinstance(error, asyncio.CancelledError) and task and task.cancelling():
            # This may be a timeout that looks like a shutdown; see peer/tasks.py.
            task.get_loop().call_later(SHUTDOWN_S, logger.warning, CANCELLED, label)
            raise
        logger.exception("the callback of %s failed", label)
    await forget_cancellations()


def start_logged(label: str, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    """Starts the lasting task of a listener, and logs its failure."""

    def report(task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error and not isinstance(error, SystemExit | KeyboardInterrupt):
            logger.error("%s has stopped: please report this", label, exc_info=error)

    task = asyncio.Task(work)  # never eager, so our caller returns first
    task.add_done_callback(report)
    return task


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
        self._task: asyncio.Task[None] | None = None

    def post(self, *arguments: object) -> None:
        if len(self._waiting) == self._waiting.maxlen:
            if not self.dropped:
                text = "the callback of %s misses calls: make it faster, or hand its work to a task"
                logger.warning(text, self._label)
            self.dropped += 1
        self._waiting.append(arguments)
        if self._task is None:
            self._task = asyncio.Task(self._run())  # never eager, so it runs after our caller

    def replace(self, *arguments: object) -> None:
        """Like post(), for a value that outdates the waiting ones."""
        self.clear()
        self.post(*arguments)

    def clear(self) -> None:
        """A running call goes on."""
        self._waiting.clear()

    async def _run(self) -> None:
        try:
            while self._waiting:
                await call_logged(self._label, self._callback, *self._waiting.popleft())
        finally:
            self._task = None
