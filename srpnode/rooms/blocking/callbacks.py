"""Wraps an application's functions, so that the event loop can call them without running them."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import logging
import os
import queue
import sys
import threading
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, TypeVar

from srpnode.peer.errors import ClosedError
from srpnode.rooms.blocking import background
from srpnode.rooms.blocking.threads import Work
from srpnode.rooms.listener import Callback, check_callback, name_event
from srpnode.rooms.members.handlers import BusyError

HANDLER_THREADS_MAX = 256  # for each name
NO_ASYNC = "srpnode.sync cannot await {}: remove its `async`, or use `from srpnode import join`"
INHERITED = (
    "this child of multiprocessing also runs the callbacks of its parent's rooms: start it with "
    'multiprocessing.get_context("spawn"), and join under `if __name__ == "__main__":`'
)

T = TypeVar("T")

_this_thread = threading.local()
_warned_process = 0


def forget_running_callback() -> bool:
    """For a new child. Returns whether a callback has forked it."""
    return bool(vars(_this_thread).pop("is_calling", False))


def in_thread(callback: Callback, name: str) -> Callback:
    """The result is a coroutine function that runs the callback in a thread. Raises TypeError."""
    _check(callback, name)
    process = os.getpid()

    def run(*arguments: object) -> Any:
        if os.getpid() != process and name != "token":  # each process needs its own token
            _warn_if_multiprocessing()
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
    """Runs callbacks in the thread that waits in run(). Their exceptions never leave the thread.

    Only the loop calls the methods of the futures, because they take a lock; see job.py.
    """

    def __init__(self) -> None:
        self._calls: queue.SimpleQueue[Work | None] = queue.SimpleQueue()
        self._awaited: set[concurrent.futures.Future[Any]] = set()
        self._background = background.current()

    def wrap(self, callback: Callback, name: str, catch: Callback | None = None) -> Callback:
        """`catch` turns the callback's exception into its result. Raises TypeError."""
        _check(callback, name)

        def run(*arguments: object) -> Any:
            try:
                return _call(callback, name, *arguments)
            except Exception as error:
                if not catch:
                    raise
                return catch(error)

        def post(*arguments: object) -> concurrent.futures.Future[Any]:
            future: concurrent.futures.Future[Any] = concurrent.futures.Future()
            self._awaited.add(future)
            future.add_done_callback(self._awaited.discard)
            self._calls.put((future, partial(run, *arguments)))
            return future

        return post

    def run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """An exception cancels the work, which has ended when the caller sees the exception."""
        running = self._background
        job = running.start(work, lambda: self._calls.put(None))
        try:
            while call := running.take(self._calls):
                future, function = call
                if future in self._awaited:
                    result = function()
                    running.check()  # the function may have forked
                    running.loop.call_soon_threadsafe(_settle, future, result)
            return job.result()
        finally:
            job.cancel()
            with contextlib.suppress(ClosedError):
                while running.is_alive and not job.is_done:
                    running.take(self._calls)
            running.logs.wait_if_new()


def _settle(future: concurrent.futures.Future[Any], result: object) -> None:
    if not future.cancelled():
        future.set_result(result)


def _warn_if_multiprocessing() -> None:
    """A web server's workers want their listeners, but those of a pool hardly do."""
    global _warned_process
    multiprocessing = sys.modules.get("multiprocessing.process")
    parent = multiprocessing and multiprocessing.parent_process()
    if parent and parent.pid == os.getppid() and _warned_process != os.getpid():
        _warned_process = os.getpid()
        logging.getLogger("srpnode").warning(INHERITED)


def _check(callback: Callback, name: str) -> None:
    check_callback(callback, name)
    if inspect.iscoroutinefunction(callback):
        raise TypeError(NO_ASYNC.format(name))


def _call(callback: Callback, name: str, *arguments: object) -> Any:
    was_calling = getattr(_this_thread, "is_calling", False)
    _this_thread.is_calling = True
    try:
        result = callback(*arguments)
        while isinstance(result, concurrent.futures.Future):
            result = background.current().wait(result)
    except Exception as error:
        name_event(error, arguments)
        raise
    finally:
        _this_thread.is_calling = was_calling
    if inspect.iscoroutine(result):
        result.close()
    if inspect.isawaitable(result):
        raise TypeError(NO_ASYNC.format(f"the result of {name}"))
    return result
