"""Runs the background tasks of a peer, so that none of them fails unnoticed.

A timeout of aiohttp can leave its task marked as cancelling, as it does in Debian 12. Python 3.11.2
then turns the next expiry of asyncio.timeout() into a cancellation, which looks like a shutdown.
So a lasting task awaits foreign code in another task, or calls forget_cancellations() after it.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextvars import Context
from typing import Any, TypeVar

from srpnode.peer.clock import monotonic

RESTART_S = 0.1
RESTART_MAX_S = 30.0
CANCEL_AGAIN_S = 2.0
NAME_PREFIX = "srpnode "

T = TypeVar("T")

logger = logging.getLogger("srpnode")


class Tasks:
    """Logs and restarts a task that raises. A task that returns has finished its work."""

    def __init__(self) -> None:
        self.running: set[asyncio.Task[Any]] = set()
        self.restarts = 0

    def start(self, name: str, work: Callable[[], Awaitable[object]]) -> asyncio.Task[None]:
        # An eager task factory would run the work before its owner is fully constructed.
        task = asyncio.Task(self._supervise(name, work), name=NAME_PREFIX + name)
        self.running.add(task)
        task.add_done_callback(self.running.discard)
        return task

    async def call(
        self, name: str, work: Coroutine[Any, Any, T], context: Context, timeout_s: float
    ) -> T:
        """Like isolated(), for an application's code, which may cancel and await all other tasks.

        So the timeout and close() cancel it, but a cancellation of the caller does not.
        """
        task = asyncio.Task(work, name=NAME_PREFIX + name, context=context)
        self.running.add(task)
        task.add_done_callback(self.running.discard)
        try:
            await asyncio.wait([task], timeout=timeout_s)
        except asyncio.CancelledError:
            task.add_done_callback(_log_failure)  # nobody else will look at its result
            raise
        # These two have stopped the loop already. A second time, they would abort the cleanup.
        with contextlib.suppress(SystemExit, KeyboardInterrupt):
            async with asyncio.timeout(0):  # cancels an unfinished task, and waits for its end
                return await task
        # The program is exiting, and there is no result to return. An error would make the caller
        # log a failure and call the application again, so wait until close() cancels the caller.
        return await asyncio.Future[T]()

    async def _supervise(self, name: str, work: Callable[[], Awaitable[object]]) -> None:
        task = asyncio.current_task()
        pause_s = RESTART_S
        assert task is not None
        while True:
            started_s = monotonic()
            try:
                await work()
                return
            except asyncio.CancelledError:
                if task.cancelling():
                    raise
                logger.exception("the %s task awaited a cancelled future and restarts", name)
            except Exception as error:
                logger.exception("the %s task failed: please report this", name)
                # Before Python 3.13, a failed TaskGroup can leave its parent marked as cancelling.
                if task.cancelling() and (not isinstance(error, ExceptionGroup) or task.uncancel()):
                    return
            self.restarts += 1
            if monotonic() - started_s > RESTART_MAX_S:
                pause_s = RESTART_S
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, RESTART_MAX_S)


def _log_failure(task: asyncio.Task[Any]) -> None:
    error = None if task.cancelled() else task.exception()
    if isinstance(error, Exception):
        logger.error("the %s failed", task.get_name().removeprefix(NAME_PREFIX), exc_info=error)


async def isolated(work: Awaitable[T]) -> T:
    """Awaits foreign code in a task of its own. Cancelling the caller cancels that task too."""
    return await asyncio.ensure_future(work)


async def forget_cancellations() -> None:
    """Clears the marks of the cancellations that foreign code has caught in the calling task."""
    task = asyncio.current_task()
    while task and task.cancelling():
        await asyncio.sleep(0)  # raises a cancellation that is still pending
        task.uncancel()


async def in_thread(work: Callable[..., T], *arguments: object) -> T:
    """Like asyncio.to_thread(), but blocks the loop where that fails, as in `atexit` handlers."""
    try:
        working = asyncio.get_running_loop().run_in_executor(None, work, *arguments)
    except RuntimeError:
        return work(*arguments)
    return await working


async def cancel(tasks: Iterable[asyncio.Task[Any]]) -> None:
    """Cancels all tasks but the calling one, and waits for their end."""
    others = set(tasks) - {asyncio.current_task()}
    for task in others:
        task.cancel()
    ended = asyncio.gather(*others, return_exceptions=True)
    while not ended.done():
        await asyncio.wait([ended], timeout=CANCEL_AGAIN_S)
        # A library may swallow a cancellation. An application's callback may take its time.
        for task in others:
            if task.get_name().startswith(NAME_PREFIX):
                task.cancel()
