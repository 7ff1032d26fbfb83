"""Wraps an application's functions, so that the event loop can call them without running them."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import queue
import threading
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, TypeVar

from srpnode.rooms.blocking import background
from srpnode.rooms.blocking.threads import Work
from srpnode.rooms.listener import Callback, check_callback
from srpnode.rooms.members.handlers import BusyError

HANDLER_THREADS_MAX = 256  # for each name
NO_ASYNC = "srpnode.sync cannot await {}: remove its `async`, or use `from srpnode import join`"

T = TypeVar("T")


def in_thread(callback: Callback, name: str) -> Callback:
    """The result is a coroutine function that runs the callback in a thread. Raises TypeError."""
    _check(callback, name)

    def run(*arguments: object) -> Any:
        try:
            return _call(callback, name, *arguments)
        except (SystemExit, KeyboardInterrupt) as error:  # these would stop the event loop
            text = f"{name} runs in a thread, and cannot end the program: set a threading.Event"
            raise RuntimeError(text) from error
        except StopIteration as error:  # a future of asyncio cannot carry it
            raise RuntimeError(f"{name} raised StopIteration") from error

    async def start(*arguments: object) -> Any:
        threads = background.current().threads
        return await asyncio.wrap_future(threads.start(partial(run, *arguments)))

    return start


def as_handler(threaded: Callback) -> Callback:
    """Bounds the threads of a result of in_thread(), which no cancellation can stop."""
    running: set[asyncio.Task[Any]] = set()

    async def handle(call: object) -> Any:
        if len(running) >= HANDLER_THREADS_MAX:
            raise BusyError
        task = asyncio.create_task(threaded(call))
        running.add(task)
        while not task.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait([task])
        running.remove(task)
        return task.result()

    return handle


class CallersThread:
    """Runs callbacks in the thread that waits in run(). Their exceptions never leave the thread."""

    def __init__(self) -> None:
        self._calls: queue.SimpleQueue[Work | None] = queue.SimpleQueue()
        self._idle = threading.Event()
        self._idle.set()

    def wrap(self, callback: Callback, name: str) -> Callback:
        """Raises TypeError."""
        _check(callback, name)

        def post(*arguments: object) -> concurrent.futures.Future[Any]:
            future: concurrent.futures.Future[Any] = concurrent.futures.Future()
            self._calls.put((future, partial(_call, callback, name, *arguments)))
            return future

        return post

    def run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """An exception cancels the work, which has ended when the caller sees the exception."""
        running = background.start(partial(self._supervise, work))
        running.add_done_callback(lambda _: self._calls.put(None))
        try:
            while call := self._take():
                future, function = call
                if future.set_running_or_notify_cancel():
                    future.set_result(function())
            return running.result()
        finally:
            running.cancel()
            while not self._idle.wait(background.POLL_S):
                pass

    async def _supervise(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        self._idle.clear()
        try:
            return await work()
        finally:
            self._idle.set()

    def _take(self) -> Work | None:
        while True:
            with contextlib.suppress(queue.Empty):
                return self._calls.get(timeout=background.POLL_S)


def _check(callback: Callback, name: str) -> None:
    check_callback(callback, name)
    if inspect.iscoroutinefunction(callback):
        raise TypeError(NO_ASYNC.format(name))


def _call(callback: Callback, name: str, *arguments: object) -> Any:
    result = callback(*arguments)
    while isinstance(result, concurrent.futures.Future):
        result = background.wait(result)
    if inspect.iscoroutine(result):
        result.close()
    if inspect.isawaitable(result):
        raise TypeError(NO_ASYNC.format(f"the result of {name}"))
    return result
