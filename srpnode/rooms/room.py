"""An application's handle of a room. It checks the arguments; shared.py has the parts."""

from __future__ import annotations

import io
import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any, Literal, Self, cast

from srpnode import parse
from srpnode.peer.errors import DeliveryError
from srpnode.peer.home import Home
from srpnode.peer.network import ABORT_S
from srpnode.peer.subcluster import check_count
from srpnode.rooms import lookback
from srpnode.rooms.attachments.attachments import Attachments
from srpnode.rooms.attachments.files import Source, Target
from srpnode.rooms.attachments.layout import Attachment
from srpnode.rooms.awaitables import allows_await
from srpnode.rooms.consumer import Consumer, Job
from srpnode.rooms.errors import GapError
from srpnode.rooms.event import Event, EventList, read_names
from srpnode.rooms.follower import Follower
from srpnode.rooms.gaps import check_on_gap
from srpnode.rooms.listener import Listener, Remover, check_callback
from srpnode.rooms.lookback import OLDEST, Moment
from srpnode.rooms.members.members import EVERYBODY, Members, Recipients
from srpnode.rooms.members.values import Broadcast, Call, Member
from srpnode.rooms.reader import check_cursor, count_after
from srpnode.rooms.sender import Sender
from srpnode.rooms.shared import SharedRoom
from srpnode.rooms.status import CLOSED, Status
from srpnode.rooms.values.layout import DELETED, Value, to_payload
from srpnode.rooms.waits import Caller, Stop, Waits

if TYPE_CHECKING:
    from srpnode.rooms.client import Client

TIMEOUT_S = 30.0
TRANSFER_TIMEOUT_S = 60.0
NEEDS_POSITION = (
    'consume() must know where to start: pass state="FOLDER" to join(), so that it saves its '
    'position, or pass after="start", after="now" or a cursor'
)

Timeout = float | str | None
Progress = Callable[[int, int | None], object]


class Room:
    """A room, made by join() or Client.join(). It is an async context manager.

    client       the Client that has joined it
    fingerprint  a short text that is equal for all who have the same application and secret
    """

    def __init__(
        self,
        client: Client,
        shared: SharedRoom,
        attachments: Attachments,
        home: Home,
        owns_client: bool,
    ) -> None:
        self.client = client
        self.fingerprint = shared.fingerprint
        self._shared = shared
        self._attachments = attachments
        self._home = home
        self._owns_client = owns_client
        self._waits = Waits(shared.server)
        self._removers: set[Remover] = set()
        shared.handles.append(self._end)

    def __repr__(self) -> str:
        return f"<Room {self.fingerprint} of {self.client.application!r}, {self.status.code}>"

    @property
    def status(self) -> Status:
        """Whether the room works now, and if not, why."""
        return CLOSED if self._waits.is_closed else self._shared.status()

    def on_status(self, callback: Callable[[Status], object]) -> Remover:
        """Calls back with the status now, and at each change. Returns what removes the listener.

        Without this listener, each outage and its end are logged.
        """
        self._check()
        listener = Listener("on_status()", callback)

        def remove() -> None:
            self._shared.reporter.remove(listener)
            if self._waits.is_closed:
                listener.post(CLOSED)

        self._shared.reporter.add(listener)
        return self._keep(remove)

    # --- sending events ---

    async def send(self, name: str, data: Any = None, *, timeout_s: Timeout = TIMEOUT_S) -> Event:
        """Sends JSON data or bytes to all members, and returns once the server has stored it.

        Raises NotAcceptedError, after which the event may be sent again, or StillQueuedError, after
        which it must not be. The event of a cancelled call also stays queued.
        """
        self._use_events()
        event = await self._shared.sender.send(name, data, parse.seconds(timeout_s, "timeout_s"))
        self._shared.last_sent = event.cursor
        return event

    async def queue(self, name: str, data: Any = None) -> Event:
        """Like send(), but returns once the event is on disk in `state`, which it requires.

        The event is never given up. While the server is away or refuses it, `status` says why.
        Raises NotAcceptedError if the room's outbox or the disk is full.
        """
        self._use_events()
        return await self._shared.sender.queue(name, data)

    @property
    def queued(self) -> int:
        """The number of our events that the server has not confirmed yet."""
        return self._shared.sender.count

    async def flush(self, timeout_s: Timeout = TIMEOUT_S) -> None:
        """Waits until the server has stored the events that are queued now.

        Raises StalledError with the reason after the timeout. The events then stay queued.
        """
        self._check()
        await self._shared.sender.flush(parse.seconds(timeout_s, "timeout_s"))

    async def discard(self) -> list[Event]:
        """Drops and returns the room's queued events if the server is refusing them.

        During an outage it drops nothing. An event whose confirmation was lost is still stored.
        """
        self._check()
        return await self._shared.sender.discard()

    # --- reading events ---

    def on(
        self,
        name: str | Iterable[str],
        callback: Callable[[Event], object],
        *,
        after: str | None = None,
        on_gap: Callable[[GapError], object] | Literal["skip"] | None = None,
    ) -> Remover:
        """Calls back for each event from now on, our own too. Returns what removes the listener.

        It misses no event in an outage, and may begin with events of the moment before the call.
        An exception of the callback is logged; use consume() for events that must be handled.

        name    one name, or a list of names
        after   an event's cursor or "start", to begin there instead
        on_gap  as in consume(), but by default a gap is logged. Without `after`, the default is
                "skip", so that a restore of the server brings no old events

        Raises NoHistoryError without the server's URL. `status` reports other problems.
        """
        self._use_events()
        check_on_gap(on_gap)
        check_callback(callback, "callback")
        if not self._shared.server.log.urls:
            raise self._shared.server.explain_no_history()
        names = read_names(name)
        self._shared.event_names.extend(names.values())
        follower = Follower(self._shared.server.log, self._shared.records, names)
        follower.start(self._read_after("now" if after is None else after), callback, on_gap)
        return self._keep(follower.stop)

    async def latest(
        self,
        name: str | Iterable[str],
        count: int = 1,
        *,
        before: str | None = None,
        timeout_s: Timeout = TIMEOUT_S,
    ) -> EventList:
        """Returns the newest events of one or several names, oldest first.

        before  an event's cursor, to page back through the events that precede it

        Raises NoHistoryError, StalledError.
        """
        self._use_events()
        check_count(count, "count")
        if before is not None:
            check_cursor(before, "before")
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        search = lookback.latest(self._shared.records, read_names(name), count, before)
        return await self._waits.run(search, timeout_s)

    async def count_after(self, cursor: str, *, timeout_s: Timeout = TIMEOUT_S) -> int:
        """Returns about how many events of all names the server has after a cursor or "start".

        Raises NoHistoryError, StalledError.
        """
        self._use_events()
        check_cursor(cursor, "cursor", "start")
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        after = OLDEST if cursor == "start" else cursor
        return await self._waits.run(count_after(self._shared.records.archive, after), timeout_s)

    async def consume(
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
        """Handles one event at a time, until it is stopped or the room closes.

        The position passes an event only when the handler has returned, and the room is still open.
        It waits for an awaitable or a future that the handler returns. If the handler raises, so
        does consume(), and the next call starts with that event.

        after      a cursor, "start" or "now"; required without `state`. A saved position overrides
                   the two words
        until      "end": return when no event is left
        stop       an Event of asyncio or threading: return when the running handler has ended
        on_gap     instead of raising GapError after an expiry or a restore: "skip" goes on with the
                   events that are newer than the position. A function is called with the error, and
                   consume() then goes on with the oldest event that is left
        on_cursor  is called when the position moves without an event, as over other names
        timeout_s  with `until`: how long to wait for each response of the server

        Returns the position, as a value for `after`.
        Also raises NoHistoryError, StalledError and StateError.
        """
        self._use_events()
        shared = self._shared
        check_callback(handler, "handler")
        check_on_gap(on_gap)
        _check_callbacks(on_cursor=on_cursor)
        if after is None and not shared.positions.is_stored:
            raise ValueError(NEEDS_POSITION)
        if until not in (None, "end"):
            raise ValueError(f'until must be "end" or None, not {until!r}')
        if stop is not None and not hasattr(stop, "is_set"):
            raise TypeError("stop must be an asyncio.Event or a threading.Event")
        job = Job(
            names=read_names(name),
            handler=handler,
            after=self._read_after("start" if after is None else after),
            stops_at_end=until == "end",
            stop=stop,
            on_gap=on_gap,
            on_cursor=on_cursor,
            timeout_s=parse.seconds(timeout_s, "timeout_s"),
        )
        consumer = Consumer(shared.server.log, shared.records, shared.positions, self._waits, job)
        return await consumer.run() or after or "start"

    # --- values ---

    async def get_value(self, name: str, *, timeout_s: Timeout = TIMEOUT_S) -> Value | None:
        """Returns the current version of a value, or None if it has none.

        Raises UnreadableValueError, NotAcceptedError, StalledError.
        """
        return await self._shared.values.get(name, self._start_transfer(timeout_s, None))

    async def set_value(self, name: str, data: Any, *, timeout_s: Timeout = TIMEOUT_S) -> Value:
        """Stores up to 40 kB of JSON data or bytes, and erases the version before.

        After UnknownOutcomeError or a cancellation, the change may be stored. After any other
        error, such as NotAcceptedError or StalledError, it is not.
        """
        caller = self._start_transfer(timeout_s, None)
        return cast(Value, await self._shared.values.overwrite(name, to_payload(data), caller))

    async def update_value(
        self,
        name: str,
        function: Callable[[Any], object],
        *,
        allow_expired: bool = False,
        timeout_s: Timeout = TIMEOUT_S,
    ) -> Value:
        """Changes a value atomically, and returns the resulting version.

        function  gets a copy of the data or None, and returns the new data. It may run several
                  times. If it raises or returns equal data, nothing is stored
        allow_expired  True: the function also gets None for a value that has expired

        Raises the errors of get_value() and set_value(). An expired value causes NotAcceptedError
        with the code "expired".
        """
        caller = self._start_transfer(timeout_s, None)
        return cast(Value, await self._shared.values.update(name, function, caller, allow_expired))

    async def delete_value(self, name: str, *, timeout_s: Timeout = TIMEOUT_S) -> None:
        """Erases a value. Raises the errors of set_value()."""
        await self._shared.values.overwrite(name, DELETED, self._start_transfer(timeout_s, None))

    def on_value(self, name: str, callback: Callable[[Value | None], object]) -> Remover:
        """Calls back with the current version, and at each change. Returns what removes it.

        None means that there is no value. A slow callback skips to the newest version.
        Raises NoHistoryError without the server's URL. An unreadable version is only logged.
        """
        self._use_events()
        if not self._shared.server.log.urls:
            raise self._shared.server.explain_no_history()
        return self._keep(self._shared.values.watch(name, callback))

    # --- members ---

    @allows_await
    def set_presence(self, data: Any) -> None:
        """Replaces the value that others see as our Member.presence, of at most 4096 bytes.

        Rapid changes are merged, and the last one arrives. Raises TooLargeError.
        """
        self._use_members().set_presence(data)

    def on_members(self, callback: Callable[[list[Member]], object]) -> Remover:
        """Calls back with the other present members. Returns what removes the listener.

        The first call follows a short discovery, and a further one each change.
        """
        return self._keep(self._use_members().on_members(callback))

    async def members(self, *, timeout_s: Timeout = TIMEOUT_S) -> list[Member]:
        """Waits for the discovery, and returns the other present members.

        Raises StalledError with the reason if the client cannot know them in time.
        """
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        return await self._use_members().wait_for_list(self, timeout_s)

    async def broadcast(
        self,
        name: str,
        data: Any = None,
        *,
        to: Recipients = EVERYBODY,
        reliable: bool = True,
        timeout_s: Timeout = TIMEOUT_S,
    ) -> int:
        """Sends data to the other present members. Returns their number once it is queued.

        to         only these entries of on_members(), or IDs. None raises TypeError
        reliable   False: no retransmission and no order, for values that the next one replaces
        timeout_s  how long to wait for the discovery, or for a slow member

        Raises StalledError or TooLargeError if it was not sent.
        """
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        return await self._use_members().broadcast(
            self, name, data, to=to, reliable=reliable, timeout_s=timeout_s
        )

    def on_broadcast(
        self, name: str | Iterable[str], callback: Callable[[Broadcast], object]
    ) -> Remover:
        """Calls back for each broadcast of another member. Returns what removes the listener."""
        return self._keep(self._use_members().on_broadcast(name, callback))

    def handle(self, name: str, handler: Callable[[Call], object]) -> Remover:
        """Responds to each call of this name with the handler's result. Returns what removes it.

        Coroutines run side by side, and are cancelled when the caller gives up or the room closes.
        The text of a CallError reaches the caller; any other exception is only logged here.
        """
        return self._keep(self._use_members().handle(name, handler))

    async def call(
        self, member: Member | str, name: str, data: Any = None, *, timeout_s: Timeout = TIMEOUT_S
    ) -> Any:
        """Runs a member's handler at most once, and returns its result.

        member     an entry of on_members(), or an ID
        timeout_s  for the whole call, which also waits for an absent member

        Raises CallError, TooLargeError.
        """
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        return await self._use_members().call(self, member, name, data, timeout_s)

    # --- attachments ---

    async def upload(
        self,
        file: Source,
        *,
        name: str | None = None,
        type: str | None = None,  # noqa: A002
        on_progress: Progress | None = None,
        timeout_s: Timeout = TRANSFER_TIMEOUT_S,
    ) -> Attachment:
        """Stores a file on the server, and returns a small reference to put into an event.

        file         a path, bytes, or an open binary file
        name, type   for the reference; by default from the path
        on_progress  gets the bytes that are done, and their total, or None for that of a stream
        timeout_s    how long to wait without any progress

        Raises NotAcceptedError, StalledError, OSError. A failed or cancelled call erases its parts.
        """
        caller = self._start_transfer(timeout_s, on_progress)
        return await self._attachments.upload(file, name, type, caller)

    async def download(
        self,
        reference: Attachment,
        *,
        to: Target | None = None,
        on_progress: Progress | None = None,
        timeout_s: Timeout = TRANSFER_TIMEOUT_S,
    ) -> bytes:
        """Fetches and verifies the file of a reference, and returns its content.

        to  a path or an open binary file, to write there and return b"" instead. A path changes
            only if the whole file is right

        Raises AttachmentError, NoHistoryError, StalledError, OSError.
        """
        caller = self._start_transfer(timeout_s, on_progress)
        memory = io.BytesIO()
        await self._attachments.download(reference, memory if to is None else to, caller)
        return memory.getvalue()

    async def remove_upload(self, reference: Attachment, *, timeout_s: Timeout = TIMEOUT_S) -> None:
        """Erases a file that a client with our ID has uploaded. Raises AttachmentError."""
        await self._attachments.remove(reference, self._start_transfer(timeout_s, None))

    def _start_transfer(self, timeout_s: Timeout, on_progress: Progress | None) -> Caller:
        self._use_events()
        _check_callbacks(on_progress=on_progress)
        return Caller(self._waits, parse.seconds(timeout_s, "timeout_s"), on_progress)

    # --- closing ---

    async def close(self, timeout_s: Timeout = TIMEOUT_S) -> None:
        """Removes the listeners, and flushes. A room of join() also closes its client.

        While the client is connected, it finishes the changes of values that have begun.
        It never waits for a handler. Raises DeliveryError as Client.close() does.
        """
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        if self._owns_client:
            await self.client.close(timeout_s)
        elif not self._waits.is_closed:
            self._home.check()
            self._end()
            await self._shared.drain(timeout_s, self._waits)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *raised: object) -> None:
        await close_after(self.close, raised[1])

    def _end(self) -> None:
        self._waits.close()
        for remove in tuple(self._removers):
            remove()
        self._shared.handles.remove(self._end)
        self._shared.release_members(self)
        self._shared.check()

    def _check(self) -> None:
        self._waits.check_open()
        self._home.check()

    def _use_events(self) -> None:
        self._check()
        self._shared.use_events()

    def _use_members(self) -> Members:
        self._check()
        return self._shared.use_members()

    def _keep(self, stop: Remover) -> Remover:
        """Returns a remover that acts once, and that closing calls too."""

        def remove() -> None:
            if remove in self._removers:
                self._removers.remove(remove)
                stop()

        self._removers.add(remove)
        return remove

    def _read_after(self, after: str | Moment) -> str | Moment:
        """srpnode.sync passes a Moment after a fork."""
        if not isinstance(after, Moment):
            check_cursor(after, "after", "start", "now")
        if after == "now":
            return Moment(self._shared.last_sent)
        return OLDEST if after == "start" else after


def sender_of(room: Room) -> Sender:
    """For `srpnode room send`, which sends batches. Raises ClosedError."""
    room._use_events()
    return room._shared.sender


async def close_after(close: Callable[[Timeout], Awaitable[None]], error: object) -> None:
    """Ends a `with` statement. Its own exception is neither delayed for long nor replaced."""
    if error is None:
        await close(TIMEOUT_S)
        return
    try:
        await close(ABORT_S)
    except DeliveryError as lost:
        logging.getLogger("srpnode").error("%s", lost)


def _check_callbacks(**optional: object) -> None:
    for name, callback in optional.items():
        if callback is not None:
            check_callback(callback, name)
