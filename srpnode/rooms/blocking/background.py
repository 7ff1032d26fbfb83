"""The one event loop of a process that runs all its blocking clients, in a thread of its own.

Invariants:
  - No code of the application runs on the loop, not even a logging handler.
  - Python forks only while the loop is between two callbacks, where it holds no lock.
    A fork from C, as by uWSGI, skips the hooks for that. Its child notices it at its first call.
  - A caller holds no lock that the loop needs, so a signal handler may make calls too.
  - No caller keeps waiting for a loop whose thread is gone.
  - A child starts a loop of its own, and never uses or frees the objects of its parent's loop.
"""

import asyncio
import concurrent.futures
import contextlib
import ctypes
import importlib
import logging
import os
import queue
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from srpnode.peer.errors import ClosedError
from srpnode.rooms.blocking.job import Job
from srpnode.rooms.blocking.logs import CALL_S, Logs
from srpnode.rooms.blocking.threads import Threads, fulfil

# A waiting caller checks the loop this often. On Windows, Ctrl-C interrupts no wait for a lock.
POLL_S = 0.1 if sys.platform == "win32" else 1.0
PAUSE_MAX_S = 5.0  # for the loop to pause before a fork
GREEN = (
    "srpnode.sync needs real threads, but {0} has patched this process: run it without {0}, "
    "as with gunicorn's --worker-class gthread"
)
ON_LOOP = (
    "srpnode.sync was called from its own thread, as by a finalizer, and would wait for itself: "
    "call it from another thread"
)
GONE = (
    "the thread of srpnode.sync is gone, after a crash or a fork in this call: restart the program"
)
UWSGI = (
    "srpnode.sync starts a thread before uWSGI forks, which can freeze a worker: run uWSGI with "
    "--lazy-apps"
)

T = TypeVar("T")


class Background:
    def __init__(self) -> None:
        with contextlib.suppress(ImportError):  # a fork must not interrupt a thread that loads it
            importlib.import_module("aiohttp")
        self.process = os.getpid()
        self.threads = Threads()
        self.logs = Logs()
        self._made: concurrent.futures.Future[asyncio.AbstractEventLoop]
        self._made = concurrent.futures.Future()
        self._thread = threading.Thread(target=self._serve, name="srpnode", daemon=True)
        self._thread.start()
        self.loop = self._made.result()
        self.loop.set_default_executor(self.threads)

    @property
    def is_alive(self) -> bool:
        return self.process == os.getpid() and self._thread.is_alive()

    def check(self) -> None:
        """Raises ClosedError."""
        if not self.is_alive:
            raise ClosedError(GONE)

    def start(
        self,
        work: Callable[[], Coroutine[Any, Any, T]],
        on_done: Callable[[], object] = lambda: None,
    ) -> Job[T]:
        """Raises ClosedError, RuntimeError."""
        self.check()
        if threading.current_thread() is self._thread:
            raise RuntimeError(ON_LOOP)
        _end_pause()  # a signal handler may have interrupted a fork
        return Job(self.loop, work(), on_done)

    def take(self, items: queue.SimpleQueue[T]) -> T:
        """Waits for an item from the loop. Raises ClosedError."""
        while True:
            with contextlib.suppress(queue.Empty):
                return items.get(timeout=POLL_S)
            self.check()

    def wait(self, future: concurrent.futures.Future[T]) -> T:
        """For a future of the application."""
        while not future.done():
            self.check()
            with contextlib.suppress(TimeoutError):
                future.exception(POLL_S)
        return future.result()

    def pause(self, resumed: queue.SimpleQueue[None]) -> None:
        """Stops the loop until `resumed` has an item."""
        paused: queue.SimpleQueue[None] = queue.SimpleQueue()

        def wait() -> None:
            paused.put(None)
            resumed.get()

        self.loop.call_soon_threadsafe(wait)
        with contextlib.suppress(queue.Empty):
            paused.get(timeout=PAUSE_MAX_S)
        self.logs.wait(CALL_S)

    def _serve(self) -> None:
        self.logs.divert_this_thread()  # even making a loop logs
        fulfil(self._made, asyncio.new_event_loop)
        self._made.result().run_forever()


fork_watchers: list[Callable[[], None]] = []  # a child calls them before it uses any client

_background: Background | None = None
_starting = threading.RLock()  # a signal handler may interrupt its holder
_pauses: dict[int, queue.SimpleQueue[None]] = {}  # by the thread that forks


def current() -> Background:
    """Starts the loop at the first call in each process. Raises RuntimeError."""
    global _background
    _check_threads()
    if running := started():  # the loop calls this too, and must not wait for the lock
        return running
    with _starting:
        _follow_fork()
        if _background:
            return _background
        _background = Background()
    if is_before_uwsgi_fork():
        _background.loop.call_soon_threadsafe(logging.getLogger("srpnode").warning, UWSGI)
    return _background


def started() -> Background | None:
    """The loop of this process, if it has one."""
    return _background if _background and _background.process == os.getpid() else None


def run(work: Callable[[], Coroutine[Any, Any, T]], logs_s: float = CALL_S) -> T:
    """Waits for the result. An interruption, as by Ctrl-C, cancels the work."""
    background = current()
    done: queue.SimpleQueue[None] = queue.SimpleQueue()
    job = background.start(work, lambda: done.put(None))
    try:
        background.take(done)
        return job.result()
    finally:
        job.cancel()
        background.logs.wait_if_new(logs_s)


def is_before_uwsgi_fork() -> bool:
    """uWSGI forks without the GIL. If another thread holds it then, the worker never gets it."""
    uwsgi: Any = sys.modules.get("uwsgi")
    if not hasattr(uwsgi, "opt") or "py-call-uwsgi-fork-hooks" in uwsgi.opt:
        return False
    return bool(uwsgi.masterpid() == os.getpid())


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
    if _background and _background.is_alive:
        _background.pause(_pauses.setdefault(threading.get_ident(), queue.SimpleQueue()))


def _end_pause() -> None:
    if resumed := _pauses.pop(threading.get_ident(), None):
        resumed.put(None)


def _after_fork_in_child() -> None:
    global _starting
    _starting = threading.RLock()
    _pauses.clear()
    _follow_fork()


def _follow_fork() -> None:
    global _background
    if _background and not started():
        keep_forever((_background, asyncio.all_tasks(_background.loop)))
        _background = None
        for watcher in fork_watchers:
            watcher()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_before_fork,
        after_in_parent=_end_pause,
        after_in_child=_after_fork_in_child,
    )
