"""Events for programs: messages, and the callbacks and iterators that receive them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Self, TypeVar, overload

from srpnode import parse
from srpnode.peer.errors import ClosedError, SilentError
from srpnode.peer.home import Home
from srpnode.peer.listeners import Callback, Listeners, ReadQueue
from srpnode.peer.message import Message

__all__ = ["Emitter", "Events", "Message"]

C = TypeVar("C", bound=Callback)


class Emitter:
    """Callbacks and iterators by event name. Names that begin with # are for the peer itself."""

    def __init__(self, listeners: Listeners, home: Home) -> None:
        self._listeners, self._home = listeners, home

    @overload
    def on(self, event: str) -> Callable[[C], C]: ...
    @overload
    def on(self, event: str, callback: C) -> C: ...
    def on(self, event: str, callback: Callback | None = None) -> Any:
        """Calls back for each event of that name. It is also a decorator. Coroutines run as tasks.

        A published event counts as read when its callbacks have ended.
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

        A published event counts as read when the loop asks for the next one, or closes the peer.
        When 1024 events or 64 MB wait, senders of reliable messages are slowed down. History waits
        too. Other events are eventually dropped, oldest first, and counted in Network.dropped.
        """
        self._home.check_leniently()
        return Events(self._listeners.add_iterator(event), self._home)

    async def once(self, event: str, timeout_s: float | str | None = 60.0) -> Any:
        """The next event of that name. Raises SilentError, ClosedError."""
        self._home.check()
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        try:
            async with asyncio.timeout(timeout_s):
                return await self._listeners.add_iterator(event).read_last()
        except StopAsyncIteration:
            raise ClosedError("the peer was closed while it waited") from None
        except TimeoutError:
            raise SilentError(
                f"no {event!r} within {timeout_s:g} s: does any peer send it? "
                "Wait longer with timeout_s"
            ) from None


class Events:
    """Iterates over the coming events of one name. It collects events while it is referenced."""

    def __init__(self, queue: ReadQueue, home: Home) -> None:
        self._queue, self._home = queue, home

    def __aiter__(self) -> Self:
        return self

    def __anext__(self) -> Coroutine[Any, Any, Any]:
        return self._read_at_home() if self._home.find_problem() else self._queue.read()

    async def _read_at_home(self) -> Any:
        """Another thread may make this coroutine, and pass it to the peer's loop."""
        self._home.check()
        return await self._queue.read()
