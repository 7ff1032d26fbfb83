"""The blocking twin of srpnode.Room."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any, Literal, Self, TypeVar

from srpnode.peer.errors import ClosedError, NetworkError, StateError
from srpnode.peer.waiting import Waiters
from srpnode.rooms.attachments.files import Source, Target
from srpnode.rooms.attachments.layout import Attachment
from srpnode.rooms.blocking import background, logs, stops
from srpnode.rooms.blocking.callbacks import CallersThread, as_handler, in_thread
from srpnode.rooms.blocking.twin import Twin
from srpnode.rooms.data import decode, encode
from srpnode.rooms.errors import GapError
from srpnode.rooms.event import Event, EventList, read_names
from srpnode.rooms.listener import Remover
from srpnode.rooms.lookback import Moment
from srpnode.rooms.members.members import EVERYBODY, Recipients, as_list
from srpnode.rooms.members.values import Broadcast, Call, Member
from srpnode.rooms.room import TIMEOUT_S, TRANSFER_TIMEOUT_S, Progress, Timeout, close_after
from srpnode.rooms.room import Room as AsyncRoom
from srpnode.rooms.status import CLOSED, Status
from srpnode.rooms.values.change import FunctionError
from srpnode.rooms.values.layout import Value
from srpnode.rooms.waits import Stop

if TYPE_CHECKING:
    from srpnode.rooms.blocking.client import Client

T = TypeVar("T")
Adder = Callable[[AsyncRoom], Remover]


class Room:
    """Has the calls of srpnode.Room without `await`, for any thread. It is a context manager."""

    def __init__(
        self,
        client: Client,
        fingerprint: str,
        join: Callable[[], Awaitable[AsyncRoom]],
        on_close: Callable[[Room, Timeout], Awaitable[None]],
    ) -> None:
        self.client = client
        self._join = join
        self._on_close = on_close
        self._twin = Twin(self._join_with_listeners)
        self._listeners: dict[Adder, Remover] = {}
        self._presence: bytes | None = None  # which a forked child sets again
        self.fingerprint = fingerprint
        self._contact_s = 0.0  # that `status` waits for a forked child to connect

    def __repr__(self) -> str:
        return f"<Room {self.fingerprint} of {self.client.application!r}>"

    @property
    def status(self) -> Status:
        """Whether the room works now, and if not, why."""
        return CLOSED if self._twin.is_closed else self._run(self._read_status)

    def on_status(self, callback: Callable[[Status], object]) -> Remover:
        """Calls back in another thread with the status now, and at each change."""
        threaded = in_thread(callback, "callback")

        async def report(status: Status) -> None:
            if not self._is_rejoining(status):
                await threaded(status)

        return self._listen(lambda room: room.on_status(report))

    def send(self, name: str, data: Any = None, *, timeout_s: Timeout = TIMEOUT_S) -> Event:
        """Sends JSON data or bytes to all members, and returns once the server has stored it."""
        return self._run(lambda room: room.send(name, data, timeout_s=timeout_s))

    def queue(self, name: str, data: Any = None) -> Event:
        """Like send(), but returns once the event is on disk in `state`, which it requires."""
        return self._run(lambda room: room.queue(name, data))

    @property
    def queued(self) -> int:
        """The number of our events that the server has not confirmed yet."""
        return self._ask(lambda room: room.queued)

    def flush(self, timeout_s: Timeout = TIMEOUT_S) -> None:
        """Waits until the server has stored the events that are queued now."""
        self._run(lambda room: room.flush(timeout_s))

    def discard(self) -> list[Event]:
        """Drops and returns the room's queued events if the server is refusing them."""
        return self._run(lambda room: room.discard())

    def on(
        self,
        name: str | Iterable[str],
        callback: Callable[[Event], object],
        *,
        after: str | None = None,
        on_gap: Callable[[GapError], object] | Literal["skip"] | None = None,
    ) -> Remover:
        """Calls back in another thread for each event from now on, our own too."""
        names = list(read_names(name).values())
        threaded = in_thread(callback, "callback")
        if callable(on_gap):
            on_gap = in_thread(on_gap, "on_gap")
        elif on_gap is None and after in (None, "now"):
            on_gap = "skip"  # also in a forked child, which passes a cursor
        # Where the listener starts, and where a forked child goes on.
        start: Any = after

        async def deliver(event: Event) -> None:
            nonlocal start
            try:
                await threaded(event)
            finally:
                start = event.cursor

        def add(room: AsyncRoom) -> Remover:
            nonlocal start
            remove = room.on(names, deliver, after=start, on_gap=on_gap)
            if start in (None, "now"):
                start = Moment()
            return remove

        return self._listen(add)

    def latest(
        self,
        name: str | Iterable[str],
        count: int = 1,
        *,
        before: str | None = None,
        timeout_s: Timeout = TIMEOUT_S,
    ) -> EventList:
        """Returns the newest events of one or several names, oldest first."""
        return self._run(lambda room: room.latest(name, count, before=before, timeout_s=timeout_s))

    def count_after(self, cursor: str, *, timeout_s: Timeout = TIMEOUT_S) -> int:
        """Returns about how many events of all names the server has after a cursor or "start"."""
        return self._run(lambda room: room.count_after(cursor, timeout_s=timeout_s))

    def consume(
        self,
        name: str | Iterable[str],
        handler: Callable[[Event], object],
        *,
        after: str | None = None,
        until: Literal["end"] | None = None,
        stop: Stop | None = None,
        on_gap: Callable[[GapError], object] | Literal["skip"] | None = None,
        on_cursor: Callable[[str], object] | None = None,
        timeout_s: Timeout = TIMEOUT_S,
    ) -> str:
        """Handles one event at a time in the calling thread; see srpnode.Room.consume()."""
        here = CallersThread()
        handler = here.wrap(handler, "handler")
        if callable(on_gap):
            on_gap = here.wrap(on_gap, "on_gap")
        on_cursor = on_cursor and here.wrap(on_cursor, "on_cursor")

        async def consume() -> str:
            room = await self._twin.get()
            with stops.watched(stop) as watched:
                return await room.consume(
                    name,
                    handler,
                    after=after,
                    until=until,
                    stop=watched,
                    on_gap=on_gap,
                    on_cursor=on_cursor,
                    timeout_s=timeout_s,
                )

        return here.run(consume)

    def get_value(self, name: str, *, timeout_s: Timeout = TIMEOUT_S) -> Value | None:
        """Returns the current version of a value, or None if it has none."""
        return self._run(lambda room: room.get_value(name, timeout_s=timeout_s))

    def set_value(self, name: str, data: Any, *, timeout_s: Timeout = TIMEOUT_S) -> Value:
        """Stores up to 40 kB of JSON data or bytes, and erases the version before."""
        return self._run(lambda room: room.set_value(name, data, timeout_s=timeout_s))

    def update_value(
        self,
        name: str,
        function: Callable[[Any], object],
        *,
        allow_expired: bool = False,
        timeout_s: Timeout = TIMEOUT_S,
    ) -> Value:
        """Changes a value atomically. The function runs in the calling thread, maybe repeatedly."""
        here = CallersThread()
        function = here.wrap(function, "the second argument of update_value()", FunctionError)

        async def update() -> Value:
            room = await self._twin.get()
            return await room.update_value(
                name, function, allow_expired=allow_expired, timeout_s=timeout_s
            )

        try:
            return here.run(update)
        except FunctionError as failure:
            error = failure.error
        raise error

    def delete_value(self, name: str, *, timeout_s: Timeout = TIMEOUT_S) -> None:
        """Erases a value."""
        self._run(lambda room: room.delete_value(name, timeout_s=timeout_s))

    def on_value(self, name: str, callback: Callable[[Value | None], object]) -> Remover:
        """Calls back in another thread with the current version or None, and at each change."""
        threaded = in_thread(callback, "callback")
        return self._listen(lambda room: room.on_value(name, threaded))

    def set_presence(self, data: Any) -> None:
        """Replaces the value that others see as our Member.presence, of at most 4096 bytes."""

        def replace(room: AsyncRoom) -> None:
            room.set_presence(data)
            self._presence = encode(data)

        self._ask(replace)

    def on_members(self, callback: Callable[[list[Member]], object]) -> Remover:
        """Calls back in another thread with the other present members, and at each change."""
        threaded = in_thread(callback, "callback")
        return self._listen(lambda room: room.on_members(threaded))

    def members(self, *, timeout_s: Timeout = TIMEOUT_S) -> list[Member]:
        """Waits for the discovery, and returns the other present members."""
        return self._run(lambda room: room.members(timeout_s=timeout_s))

    def broadcast(
        self,
        name: str,
        data: Any = None,
        *,
        to: Recipients = EVERYBODY,
        reliable: bool = True,
        timeout_s: Timeout = TIMEOUT_S,
    ) -> int:
        """Sends data to the other present members. Returns their number once it is queued."""
        if to is not None and to is not EVERYBODY:
            to = as_list(to)
        return self._run(
            lambda room: room.broadcast(name, data, to=to, reliable=reliable, timeout_s=timeout_s)
        )

    def on_broadcast(
        self, name: str | Iterable[str], callback: Callable[[Broadcast], object]
    ) -> Remover:
        """Calls back in another thread for each broadcast of another member."""
        names = as_list(name)
        threaded = in_thread(callback, "callback")
        return self._listen(lambda room: room.on_broadcast(names, threaded))

    def handle(self, name: str, handler: Callable[[Call], object]) -> Remover:
        """Runs the handler in a thread for each call, up to 256 at once, and sends its result."""
        threaded = in_thread(handler, "handler")
        return self._listen(lambda room: room.handle(name, as_handler(threaded)))

    def call(
        self, member: Member | str, name: str, data: Any = None, *, timeout_s: Timeout = TIMEOUT_S
    ) -> Any:
        """Runs a member's handler at most once, and returns its result. Raises CallError."""
        return self._run(lambda room: room.call(member, name, data, timeout_s=timeout_s))

    def upload(
        self,
        file: Source,
        *,
        name: str | None = None,
        type: str | None = None,  # noqa: A002
        on_progress: Progress | None = None,
        timeout_s: Timeout = TRANSFER_TIMEOUT_S,
    ) -> Attachment:
        """Stores a file on the server, and returns a small reference to put into an event."""
        here = CallersThread()
        on_progress = on_progress and here.wrap(on_progress, "on_progress")

        async def upload() -> Attachment:
            room = await self._twin.get()
            return await room.upload(
                file, name=name, type=type, on_progress=on_progress, timeout_s=timeout_s
            )

        return here.run(upload)

    def download(
        self,
        reference: Attachment,
        *,
        to: Target | None = None,
        on_progress: Progress | None = None,
        timeout_s: Timeout = TRANSFER_TIMEOUT_S,
    ) -> bytes:
        """Fetches and verifies the file of a reference. Returns it, or writes it to `to`."""
        here = CallersThread()
        on_progress = on_progress and here.wrap(on_progress, "on_progress")

        async def download() -> bytes:
            room = await self._twin.get()
            return await room.download(
                reference, to=to, on_progress=on_progress, timeout_s=timeout_s
            )

        return here.run(download)

    def remove_upload(self, reference: Attachment, *, timeout_s: Timeout = TIMEOUT_S) -> None:
        """Erases a file that a client with our ID has uploaded."""
        self._run(lambda room: room.remove_upload(reference, timeout_s=timeout_s))

    def close(self, timeout_s: Timeout = TIMEOUT_S) -> None:
        """Removes the listeners, and flushes. A room of join() also closes its client."""
        background.run(lambda: self._close(timeout_s))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        background.run(lambda: close_after(self._close, raised[1]), logs.END_S)

    def _leave_to_parent(self, contact_s: float) -> None:
        self._twin.leave_to_parent()
        self._contact_s = contact_s

    def _drop_listeners(self) -> None:
        background.keep_forever(self._listeners)
        self._listeners = {}

    def _resume_listeners(self) -> None:
        """A forked child otherwise joins at its first call."""
        if self._listeners or self._presence:
            background.current().start(self._rejoin)

    async def _rejoin(self) -> None:
        try:
            await self._twin.get()
        except (ClosedError, StateError):  # the listeners of a state stay with its process
            return
        except NetworkError as error:
            logging.getLogger("srpnode").warning("%r cannot join after a fork: %s", self, error)

    def _is_rejoining(self, status: Status) -> bool:
        """A join() that waits for the server is never "connecting", so neither is its child."""
        return bool(self._contact_s) and status.code == "connecting"

    async def _read_status(self, room: AsyncRoom) -> Status:
        if self._is_rejoining(room.status):
            waiters = Waiters()
            remove = room.on_status(lambda _: waiters.check())
            try:
                await waiters.wait(lambda: room.status.code != "connecting", self._contact_s)
            finally:
                remove()
        return room.status

    async def _join_with_listeners(self) -> AsyncRoom:
        room = await self._join()
        if self._presence:
            room.set_presence(decode(self._presence))
        self._listeners = {add: add(room) for add in self._listeners}
        return room

    async def _close(self, timeout_s: Timeout) -> None:
        try:
            if room := await self._twin.retire():
                await room.close(timeout_s)
        finally:
            await self._on_close(self, timeout_s)

    def _run(self, call: Callable[[AsyncRoom], Awaitable[T]]) -> T:
        async def run() -> T:
            return await call(await self._twin.get())

        return background.run(run)

    def _ask(self, call: Callable[[AsyncRoom], T]) -> T:
        async def ask() -> T:
            return call(await self._twin.get())

        return background.run(ask)

    def _listen(self, add: Adder) -> Remover:
        """A forked child calls `add` again, for its own room."""

        def register(room: AsyncRoom) -> None:
            self._listeners[add] = add(room)

        async def remove() -> None:
            remover = self._listeners.pop(add, None)
            if remover and self._twin.made:
                remover()

        self._ask(register)
        return lambda: background.run(remove)
