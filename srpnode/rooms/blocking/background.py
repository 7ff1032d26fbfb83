"""The one event loop of a process that runs all its blocking clients, in a thread of its own.

Invariants:
  - No code of the application runs on the loop.
  - A process forks only while the loop is between two callbacks, where it holds no lock.
  - A child starts a loop of its own, and never uses or frees the objects of its parent's loop.
"""

import asyncio
import concurrent.futures
import contextlib
import ctypes
import importlib
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from srpnode.rooms.blocking.threads import Threads

POLL_S = 0.1  # on Windows, Ctrl-C interrupts no wait for a lock
PAUSE_MAX_S = 5.0  # for the loop to pause before a fork
GREEN = (
    "srpnode.sync needs real threads, but {0} has patched this process: run it without {0}, "
    "as with gunicorn's --worker-class gthread"
)
ON_LOOP = (
    "srpnode.sync was called from its own thread, as by a logging handler, and would wait for "
    "itself: call it from another thread, as logging.handlers.QueueListener does"
)

T = TypeVar("T")


class Background:
    def __init__(self) -> None:
        with contextlib.suppress(ImportError):  # a fork must not interrupt a thread that loads it
            importlib.import_module("aiohttp")
        self.threads = Threads()
        self.loop = asyncio.new_event_loop()
        self.loop.set_default_executor(self.threads)
        self.thread = threading.Thread(target=self.loop.run_forever, name="srpnode", daemon=True)
        self.thread.start()

    def pause(self) -> threading.Event:
        """Returns the event that ends the pause."""
        paused = threading.Event()
        resumed = threading.Event()

        def wait() -> None:
            paused.set()
            resumed.wait()

        self.loop.call_soon_threadsafe(wait)
        paused.wait(PAUSE_MAX_S)
        return resumed


_background: Background | None = None
_starting = threading.RLock()  # a signal handler may interrupt its holder
_pauses: dict[int, threading.Event] = {}  # by the thread that forks


def current() -> Background:
    """Starts the loop at the first call in each process. Raises RuntimeError."""
    global _background
    _check_threads()
    with _starting:
        if _background is None:
            _background = Background()
        return _background


def start(work: Callable[[], Coroutine[Any, Any, T]]) -> concurrent.futures.Future[T]:
    """Raises RuntimeError."""
    background = current()
    if threading.current_thread() is background.thread:
        raise RuntimeError(ON_LOOP)
    return asyncio.run_coroutine_threadsafe(work(), background.loop)


def run(work: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Waits for the result. An interruption, as by Ctrl-C, cancels the work."""
    future = start(work)
    try:
        return wait(future)
    finally:
        future.cancel()


def wait(future: concurrent.futures.Future[T]) -> T:
    while not future.done():
        concurrent.futures.wait([future], POLL_S)
    return future.result()


def keep_forever(inherited: object) -> None:
    """Freeing it, even at exit, would close the parent's database or unregister its sockets."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(inherited))


def _check_threads() -> None:
    gevent = sys.modules.get("gevent.monkey")
    if gevent and any(map(gevent.is_module_patched, ("threading", "socket", "select"))):
        raise RuntimeError(GREEN.format("gevent"))
    eventlet = sys.modules.get("eventlet.patcher")
    if eventlet and eventlet.already_patched:
        raise RuntimeError(GREEN.format("eventlet"))


def _before_fork() -> None:
    if _background:
        _pauses[threading.get_ident()] = _background.pause()


def _after_fork_in_parent() -> None:
    if resumed := _pauses.pop(threading.get_ident(), None):
        resumed.set()


def _after_fork_in_child() -> None:
    global _background, _starting
    if _background:
        keep_forever((_background, asyncio.all_tasks(_background.loop)))
    _background = None
    _starting = threading.RLock()
    _pauses.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_before_fork,
        after_in_parent=_after_fork_in_parent,
        after_in_child=_after_fork_in_child,
    )
