"""Threads for an application's callbacks, and for the event loop's own blocking work."""

import contextlib
import queue
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any, ParamSpec, TypeVar

IDLE_S = 60.0

P = ParamSpec("P")
T = TypeVar("T")
Work = tuple[Future[Any], Callable[[], object]]


def fulfil(future: Future[Any], function: Callable[[], object]) -> None:
    """Calls the function, unless the future was cancelled."""
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(function())
        except BaseException as error:
            future.set_exception(error)


class Threads(ThreadPoolExecutor):
    """Unlike the base class that asyncio requires, it works at exit and never delays the exit.

    No call waits for another. Each listener has one call at a time, which bounds the threads.
    """

    def __init__(self) -> None:
        super().__init__()
        self._calls: queue.SimpleQueue[Work] = queue.SimpleQueue()
        self._idle = threading.Semaphore(0)

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """For the event loop's own work. At exit, Python 3.12 starts no thread for it."""
        function = partial(fn, *args, **kwargs)
        with contextlib.suppress(RuntimeError):
            return self.start(function)
        future: Future[T] = Future()
        fulfil(future, function)
        return future

    def start(self, function: Callable[[], T]) -> Future[T]:
        """Raises RuntimeError if no thread can start."""
        future: Future[T] = Future()
        if not self._idle.acquire(blocking=False):
            threading.Thread(target=self._serve, name="srpnode callbacks", daemon=True).start()
        self._calls.put((future, function))
        return future

    def _serve(self) -> None:
        while True:
            try:
                fulfil(*self._calls.get(timeout=IDLE_S))
            except queue.Empty:
                if self._idle.acquire(blocking=False):
                    return
            else:
                self._idle.release()
