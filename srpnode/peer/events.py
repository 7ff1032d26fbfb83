"""Events for programs: messages, and the callbacks and iterators that receive them."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Callable, Coroutine
from functools import partial
from typing import Any, Self, TypeVar, overload

from srpnode import parse
from srpnode.peer.errors import ClosedError, SilentError
from srpnode.peer.home import Home
from srpnode.peer.listening.callback import Callback
from srpnode.peer.listening.jobs import Job
from srpnode.peer.listening.listeners import Listeners
from srpnode.peer.message import Message

__all__ = ["Emitter", "Events", "Message"]

C = TypeVar("C", bound=Callback)


class Emitter:
    """Callbacks and iterators by event name. Names that begin with # are for the peer itself."""

    def __init__(self, listeners: Listeners, home: Home) -> None:
        self._listeners = listeners
        self._home = home

    @overload
    def on(self, event: str) -> Callable[[C], C]: ...
    @overload
    def on(self, event: str, callback: C) -> C: ...
    def on(self, event: str, callback: Callback | None = None) -> Any:
        """Calls back for each event of that name. It is also a decorator. Coroutines run as tasks.

        A published event is finished when its callbacks have returned.
        If the peer is ready already, a callback for #ready is called immediately.
        """
        self._home.check_leniently()
        if callback is None:
            return lambda function: self.on(event, function)
        self._listeners.add_callback(event, callback)
        return callback

    def off(self, event: str, callback: Callback) -> None:
        """Removes a callback, if it is there."""
        self._listeners.remove_callback(event, callback)

    def events(self, event: str) -> Events:
        """Iterates over the events of that name, from this call on, until the peer is closed.

        A published event is finished when the loop asks for the next one, or closes the peer.
        With history, a new loop continues where a loop that was behind has stopped.
        When 1024 events or 64 MB wait, senders of reliable messages are slowed down. History waits
        too. Other events are eventually dropped, oldest first, and counted in Network.dropped.
        """
        self._home.check_leniently()
        return Events(self._listeners, event, self._home)

    async def once(self, event: str, timeout_s: float | str | None = 60.0) -> Any:
        """The next event of that name. Raises SilentError, ClosedError."""
        self._home.check()
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        queue = self._listeners.add_iterator(event, is_once=True)
        try:
            async with asyncio.timeout(timeout_s):
                return await queue.read(None)
        except StopAsyncIteration:
            raise ClosedError("the peer was closed while it waited") from None
        except TimeoutError:
            raise SilentError(
                f"no {event!r} within {timeout_s:g} s: does any peer send it? "
                "Wait longer with timeout_s"
            ) from None
        finally:
            self._listeners.runner.defer(partial(self._listeners.remove_iterator, queue))


class Events:
    """Iterates over the coming events of one name. It collects events while it is referenced."""

    def __init__(self, listeners: Listeners, event: str, home: Home) -> None:
        self._listeners = listeners
        self._home = home
        self._queue = listeners.add_iterator(event)
        self._job: Job | None = None  # the last one that was asked for without `async for`

    def __aiter__(self) -> AsyncIterator[Any]:
        return _Loop(self._ask, self._leave)

    def __anext__(self) -> Coroutine[Any, Any, Any]:
        self._job, reading = self._ask(is_bare=True)
        return reading

    def __del__(self) -> None:
        if hasattr(self, "_job"):
            self._leave(self._job)
            self._listeners.runner.defer(partial(self._listeners.remove_iterator, self._queue))

    def _ask(self, is_bare: bool) -> tuple[Job | None, Coroutine[Any, Any, Any]]:
        """It is no coroutine function, so it sees the loop's task even under wait_for()."""
        if self._home.find_problem():
            return None, self._read_at_home()
        job = self._queue.ask(is_bare)
        return job, self._queue.read(job, self)

    async def _read_at_home(self) -> Any:
        """Another thread may make this coroutine, and pass it to the peer's loop."""
        self._home.check()
        self._job = self._queue.ask(is_bare=True)
        return await self._queue.read(self._job)

    def _leave(self, job: Job | None) -> None:
        """The cancellation is read now, because asyncio.timeout() soon withdraws it."""
        if job and job.receipt:
            leave = partial(self._listeners.leave_loop, self._queue.event, job, job.is_cancelled)
            self._listeners.runner.defer(leave)


class _Loop:
    """One `async for`. Python tells an iterator nothing when a loop is left, but discards this."""

    def __init__(
        self,
        ask: Callable[[bool], tuple[Job | None, Coroutine[Any, Any, Any]]],
        leave: Callable[[Job | None], None],
    ) -> None:
        self._ask = ask
        self._leave = leave
        self._job: Job | None = None

    def __aiter__(self) -> Self:
        return self

    def __anext__(self) -> Coroutine[Any, Any, Any]:
        self._job, reading = self._ask(False)
        return reading

    def __del__(self) -> None:
        if self._job and self._job.is_closer and (loop := sys._getframe().f_back):  # noqa: SLF001
            self._job.left_at = loop.f_code, loop.f_lineno or 0
        self._leave(self._job)
