"""Events for programs: messages, and the callbacks and iterators that receive them."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import time
from collections import deque
from collections.abc import Awaitable, Callable
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Self, TypeVar, overload
from weakref import WeakSet

from srpnode import parse
from srpnode.peer.errors import ClosedError, SilentError, Undelivered

if TYPE_CHECKING:
    from srpnode.peer.network import Network

EVENTS_MAX = 1024  # waiting events of one iterator
RESERVE = 16_384  # more of them, rather than dropping a message that was acknowledged
ABANDONED_S = 10.0  # a full iterator that is not read for so long stops slowing senders down

Callback = Callable[[Any], Awaitable[Any] | object]
C = TypeVar("C", bound=Callback)


class Message(bytes):
    """The payload of an event, with its origin.

    event         its name; "" if this program does not listen to the name
    event_id      SHA-256 of the name; packets have only this hash
    packet_id     32 bytes; the packetId of the head if the message was split
    public_key    the sender's Ed25519 key, 32 bytes
    author        the same key if its owner provably made the whole event, else None
    verified      a member of the subcluster made payload, name, key and time, and sent it recently
    signed        the signature is valid. It covers the payload from byte 64 on. Events of reference
                  peers are signed, but never verified
    sent_s        the time of sending in seconds since 1970, by the sender's clock; 0 if unverified
    peer_id       the sender's peerId, 64 hex digits; "" if the event was published, not streamed
    source        (address, port) of the peer that sent it to us: the sender or a relay
    hops          the number of relays, according to the packet
    clock         the logical clock of a published event; 0 for a direct message
    parent        the packet_id of the event that this one replies to, or None
    """

    event: str = ""
    event_id: bytes
    packet_id: bytes
    public_key: bytes
    verified: bool
    signed: bool
    sent_s: float
    peer_id: str
    source: tuple[str, int]
    hops: int
    author: bytes | None = None
    clock: int = 0
    parent: bytes | None = None
    _keys: tuple[bytes, ...] = ()  # by which copies are recognized; the last is the most exact
    _on_read: Callable[[], None] | None = None

    @property
    def order(self) -> tuple[int, float, bytes]:
        """A sort key that is the same for all members, and puts a reply after its parent."""
        return self.clock, self.sent_s, self.packet_id

    def json(self) -> Any:
        """The payload as JSON. Raises ValueError."""
        try:
            return json.loads(self)
        except RecursionError:
            raise ValueError("the JSON is nested too deeply") from None


class Emitter:
    """Callbacks and iterators by event name. Names that begin with # are for the peer itself."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._callbacks: dict[str, list[Callback]] = {}
        self._iterators: dict[str, WeakSet[Events]] = {}
        self._names: dict[bytes, str] = {}  # by the hash that travels
        self._closed = False
        self._evicted_failure: Undelivered | None = None

    @overload
    def on(self, event: str) -> Callable[[C], C]: ...
    @overload
    def on(self, event: str, callback: C) -> C: ...
    def on(self, event: str, callback: Callback | None = None) -> Any:
        """Calls back for each event of that name. It is also a decorator. Coroutines run as tasks.

        If the peer is ready already, a callback for #ready is called immediately.
        """
        if callback is None:
            return lambda function: self.on(event, function)
        self._listen_to(event)
        self._callbacks.setdefault(event, []).append(callback)
        if event == "#ready" and self._network is self and self._network.info is not None:
            self._network._call(callback, self._network.info)
        return callback

    def off(self, event: str, callback: Callback) -> None:
        """Removes a callback, if it is there."""
        with contextlib.suppress(ValueError):
            self._callbacks.get(event, []).remove(callback)

    def events(self, event: str) -> Events:
        """Iterates over the events of that name, from this call on, until the peer is closed.

        When 1024 events wait, senders of reliable messages are slowed down. Other events are then
        dropped, oldest first, and counted in Network.dropped.
        """
        self._listen_to(event)
        waiting = Events(self._closed)
        self._iterators.setdefault(event, WeakSet()).add(waiting)
        return waiting

    async def once(self, event: str, timeout_s: float | str | None = 60.0) -> Any:
        """The next event of that name. Raises SilentError, ClosedError."""
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        try:
            async with asyncio.timeout(timeout_s):
                async for value in self.events(event):
                    return value
        except TimeoutError:
            raise SilentError(
                f"no {event!r} within {timeout_s:g} s: does any peer send it? "
                "Wait longer with timeout_s"
            ) from None
        raise ClosedError("the peer was closed while it waited")

    def _listen_to(self, event: str) -> None:
        if not event.startswith("#"):  # nobody else can emit these
            self._names[sha256(event.encode()).digest()] = event

    def _listens(self, event: str) -> bool:
        return bool(self._callbacks.get(event) or self._iterators.get(event))

    def _iterators_for(self, event_id: bytes) -> list[Events]:
        names = (self._names.get(event_id, ""), "#message")
        return [iterator for name in names for iterator in self._iterators.get(name, ())]

    def _is_behind(self, event_id: bytes) -> bool:
        """Whether one more such message would overflow an iterator that is still being read."""
        return any(iterator._is_behind() for iterator in self._iterators_for(event_id))

    def _hand_out_message(self, message: Message) -> None:
        """Hands a message to those who listen to its name."""
        name = self._names.get(message.event_id)
        if name is not None:
            message.event = name
            self._hand_out(name, message)

    def _hand_out(self, event: str, value: Any) -> None:
        for iterator in tuple(self._iterators.get(event, ())):
            if iterator._put(value):
                self._network.dropped += 1
                if self._network.dropped == 1:
                    text = "an iterator over %r is full and drops events: read it faster"
                    logging.getLogger("srpnode").warning(text, event)
        for callback in tuple(self._callbacks.get(event, ())):
            self._network._call(callback, value)

    def _end(self) -> None:
        """Ends all iterators after their waiting events."""
        self._closed = True
        for iterators in self._iterators.values():
            for iterator in tuple(iterators):
                iterator._end()


class Events:
    """Iterates over the coming events of one name. It collects events while it is referenced."""

    def __init__(self, closed: bool = False) -> None:
        self._values: deque[Any] = deque()
        self._changed = asyncio.Event()
        self._closed = closed
        self._active_s = time.monotonic()  # when it was last read or empty

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        while not self._values:
            if self._closed:
                raise StopAsyncIteration
            self._changed.clear()
            await self._changed.wait()
        self._active_s = time.monotonic()
        value = self._values.popleft()
        if isinstance(value, Message) and value._on_read:
            value._on_read()
            del value._on_read
        return value

    def _is_behind(self) -> bool:
        return len(self._values) >= EVENTS_MAX and time.monotonic() - self._active_s < ABANDONED_S

    def _put(self, value: Any) -> int:
        """Adds a value. Returns how many were dropped for it."""
        if not self._values:
            self._active_s = time.monotonic()
        oldest = self._values[0] if self._is_behind() else None
        is_acknowledged = isinstance(oldest, Message) and oldest.peer_id and oldest.author
        full = len(self._values) >= EVENTS_MAX + (RESERVE if is_acknowledged else 0)
        if full:
            self._values.popleft()
        self._values.append(value)
        self._changed.set()
        return int(full)

    def _end(self) -> None:
        self._closed = True
        self._changed.set()
