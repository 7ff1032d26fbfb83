"""Subclusters and their peers, for programs."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from srpnode import parse
from srpnode.core import codec, logwire
from srpnode.peer.clock import monotonic, wall_ms, wall_s
from srpnode.peer.delivery.publishing.flush import Flusher
from srpnode.peer.delivery.publishing.loop_watch import LoopWatch
from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.peer.delivery.publishing.publisher import Publisher
from srpnode.peer.delivery.reading.room_reader import RoomReader
from srpnode.peer.delivery.room import Member, Room
from srpnode.peer.delivery.sessions.channel import Record
from srpnode.peer.delivery.sessions.courier import LINGER_S, Courier
from srpnode.peer.errors import ClosedError, NetworkError
from srpnode.peer.events import Emitter, Message
from srpnode.peer.home import Home
from srpnode.peer.server import Handler, Server
from srpnode.peer.share import Share
from srpnode.peer.streams import OPEN_TIMEOUT_S, Streams
from srpnode.peer.wire.packing import Value, hash_name, to_bytes

EMIT_TIMEOUT_S = 60.0


class Services(NamedTuple):
    """The parts that all rooms of a network send through."""

    publisher: Publisher
    flusher: Flusher
    streams: Streams
    leave: Callable[[Room], None]
    home: Home
    loop_watch: LoopWatch


class Peer(Emitter):
    """Another member of a room, directly connected or reached through a relay.

    peer_id             64 hex digits

    `on` calls back for this peer's direct messages.
    """

    def __init__(self, member: Member, courier: Courier, services: Services) -> None:
        super().__init__(member.listeners, services.home)
        self.peer_id = member.peer_id
        self._member = member
        self._room = courier.room
        self._sender = courier.sender
        self._services = services

    def __repr__(self) -> str:
        return repr(self._member)

    @property
    def address(self) -> str:
        """The address of its endpoint, which changes when the network does."""
        return self._member.place.address

    @property
    def port(self) -> int:
        """The port of its endpoint."""
        return self._member.place.port

    @property
    def nat_type(self) -> int:
        """31 open, 15 address-restricted, 7 port-restricted, 5 symmetric."""
        return self._member.place.nat_type

    @property
    def direct(self) -> bool:
        """Whether it is reached without a relay."""
        return self._member.direct

    @property
    def path(self) -> str:
        """One of "local", "direct", "ipv6" and "relay". The event #path reports a change."""
        return self._member.path

    @property
    def reliable(self) -> bool:
        """Whether direct messages are acknowledged. Peers without sessions get best effort."""
        return self._member.reliable

    @property
    def public_key(self) -> bytes | None:
        """Its signing key, proved in the handshake.

        For a best-effort peer: the key that its first direct message names, and None until then.
        """
        return self._member.public_key

    @property
    def capabilities(self) -> int:
        """Bits for the optional protocols that it supports."""
        return self._member.capabilities

    async def emit(
        self,
        event: str,
        value: Value,
        *,
        timeout_s: float | str | None = EMIT_TIMEOUT_S,
        reliable: bool = True,
    ) -> None:
        """Sends an event to this peer alone, and returns once it is queued.

        If Peer.reliable is true, it arrives once and in order, or #undelivered and flush() say so.

        timeout_s  how long to wait while 8 MB are queued and the peer acknowledges nothing
        reliable   False: fire and forget, for values that the next one replaces

        Raises TooLargeError, StalledError, ClosedError; UnreachableError for a best-effort peer.
        """
        self._home.check()
        record = _record(event, value)
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        if not (reliable and self._sender.try_to_queue(self._member, record)):
            await self._sender.send(self._member, record, reliable, timeout_s)
        elif self._sender.count_emit():
            await self._sender.give_turn()

    async def flush(self, timeout_s: float | str | None = EMIT_TIMEOUT_S) -> None:
        """Waits until this peer has acknowledged all reliable messages emitted so far.

        Raises DeliveryError for failures since the last flush, StalledError after the timeout.
        """
        self._home.check()
        member = self._room.current(self._member)
        await self._services.flusher.flush(self._listeners, [member], [], timeout_s)

    async def open_connection(
        self, name: str, *, timeout_s: float | str | None = OPEN_TIMEOUT_S
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Opens a reliable, encrypted byte stream to this peer's server of that name.

        Raises StreamRefusedError, StreamsUnsupportedError, UnreachableError, ClosedError.
        """
        self._home.check()
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        member = self._room.current(self._member)
        return await self._services.streams.open(self._room, member, name, timeout_s)


class Subcluster(Emitter):
    """A room: the peers that have one shared key. Made by Network.subcluster() or inbox().

    subcluster_id   32 bytes
    owner           the public key that alone writes this room, or reads this inbox; else None
    is_owner        whether we have that key
    peers           by peer_id; empty without presence
    unopened        number of messages that the key did not open or the room refuses, and of
                    packets without a message

    It is an async context manager.
    """

    def __init__(
        self, room: Room, courier: Courier | None, reader: RoomReader, services: Services
    ) -> None:
        super().__init__(room.listeners, services.home)
        self.peers: dict[str, Peer] = {}
        self.subcluster_id = room.subcluster_id
        self.owner = room.rule.owner if room.rule else None
        self.is_owner = room.is_owner
        self._courier = courier
        self._room = room
        self._services = services
        self._reader = reader
        self._has_warned_of_memory = False
        room.handle = self
        if courier:
            courier.presence.on_join = self._add_peer
            courier.presence.on_leave = self._remove_peer
            courier.on_stream_frame = services.streams.receive_in_session

    @property
    def has_history(self) -> bool | None:
        """Whether a server keeps this room's events. None until #history reports it."""
        return self._reader.has_history

    @property
    def synced(self) -> bool:
        """Whether the room has caught up with its history: from #synced until #unsynced."""
        return self._reader.is_synced

    @property
    def allows_snapshots(self) -> bool:
        """Whether the operator allows snapshot(). It is False until the server has responded."""
        return self._services.publisher.allows_snapshots

    @property
    def unopened(self) -> int:
        packer = self._room.packer
        refused = self._courier.roster.refused if self._courier else 0
        return packer.unopened + packer.composer.refused + refused

    async def __aenter__(self) -> Subcluster:
        return self

    async def __aexit__(self, *raised: object) -> None:
        try:
            await self._services.streams.flush(0 if any(raised) else LINGER_S, self._room)
        finally:
            self.leave()

    async def emit(
        self,
        event: str,
        value: Value,
        *,
        ttl_s: float | str | None = None,
        timeout_s: float | str | None = EMIT_TIMEOUT_S,
        parent: Message | None = None,
    ) -> list[bytes]:
        """Publishes an event to all members, also to those that come later. Returns its packetIds.

        The event stays in the outbox until history has committed it or, in a room without history,
        a node has saved it; flush() waits for that. emit() waits at most for the event's turn at
        the publish rate, so it also returns while offline.

        value      bytes, a string, or a value for JSON
        ttl_s      a deadline of at most six hours, for the outbox and for caches, but not for
                   history. Without it, a node keeps the event for a week by default
        timeout_s  how long to wait while the outbox is full and nothing is confirmed
        parent     the published message that this event replies to

        Raises TooLargeError, OutboxFullError, StateError, ClosedError: the event is not accepted.
        So does HistoryError: only the owner writes here, or the server cannot carry this room.
        """
        self._home.check()
        if parent is not None and (not isinstance(parent, Message) or len(parent.packet_id) != 32):
            raise TypeError("parent: pass a Message from a listener or from history()")
        ttl_s = parse.seconds(ttl_s, "ttl_s")
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        entry = self._pack(event, plain := to_bytes(value), ttl_s, parent)
        self._services.loop_watch.note_emit()
        await self._services.publisher.publish(self._room, entry, plain, timeout_s)
        return list(entry.ids)

    async def snapshot(
        self, event: str, value: Value, *, replaces: str, partial: bool = False
    ) -> str:
        """Adds an event to history, and drops all events up to a cursor in the same commit.

        It returns the event's cursor after the commit, so it waits while history is unreachable.
        It works in a full room, and never drops an event after the cursor.

        replaces  the cursor of a message; in an ordered room, every message has one
        partial   for all but the last part of a snapshot: it fits likewise, but drops nothing

        Raises HistoryError with the code `gone` if history has already dropped more, or with
        `denied`, `quota` or `no_history`. Also raises what emit() raises.
        """
        self._home.check()
        cursor = _read_cursor(replaces, "replaces")
        if self._room.rule:
            self._room.check_owner("replace its events")
        entry = self._pack(event, plain := to_bytes(value), None, None)
        entry.replaces = cursor
        entry.is_partial = partial
        return await self._services.publisher.publish_snapshot(self._room, entry, plain)

    async def erase(
        self, through: str | None = None, timeout_s: float | str | None = EMIT_TIMEOUT_S
    ) -> str | None:
        """Removes events from the server's history. Only the room's owner can.

        A room with a writer loses all events so far. An inbox first catches up, and then loses the
        letters before the first one that its listeners have not finished. The result is the cursor
        of that letter, or None. A future that a callback has returned gets 5 s to succeed.

        through  the cursor of a message: remove the events up to and including it instead

        Raises HistoryError with the code `denied` or `gone`, StalledError, ClosedError.
        """
        self._home.check()
        cursor = None if through is None else _read_cursor(through, "through")
        self._room.check_open()
        self._room.check_owner("erase it")
        settle = partial(self._services.publisher.settle, self._room)
        return await self._reader.erase(cursor, parse.seconds(timeout_s, "timeout_s"), settle)

    async def stream(
        self,
        event: str,
        value: Value,
        *,
        timeout_s: float | str | None = EMIT_TIMEOUT_S,
        reliable: bool = True,
    ) -> int:
        """Like Peer.emit() for each peer in `peers`. Returns the number that it is queued for.

        It waits for the fastest member only, and stops waiting after timeout_s without progress.
        A member that is 8 MB behind causes #undelivered.
        """
        self._home.check()
        record = _record(event, value)
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        return await self._present().sender.send_to_all(record, reliable, timeout_s)

    async def flush(self, timeout_s: float | str | None = EMIT_TIMEOUT_S) -> None:
        """Waits until all publishes and reliable messages emitted here so far are confirmed.

        Raises DeliveryError for failures since the last flush, StalledError after the timeout.
        """
        self._home.check()
        entries = self._services.publisher.unsettled(self.subcluster_id)
        members = self._room.members.values()
        await self._services.flusher.flush(self._listeners, members, entries, timeout_s)

    async def find(
        self, member: str | bytes, timeout_s: float | str | None = OPEN_TIMEOUT_S
    ) -> Peer:
        """Returns a known member, also in a room that is too large to list everyone.

        It then stays in `peers`. If the member is not there yet, this waits for it.

        member  its peer ID, or its public key (32 bytes), which it then has proved

        Raises UnreachableError after the timeout, ClosedError.
        """
        self._home.check()
        found = await self._present().find(member, parse.seconds(timeout_s, "timeout_s"))
        return self.peers[found.peer_id]

    def start_server(self, name: str, handler: Handler) -> Server:
        """Calls handler(reader, writer) for each byte stream that a member opens to this name.

        writer.get_extra_info("peer") is that member.

        Raises StreamsUnsupportedError, ClosedError; ValueError if the name is in use.
        """
        self._home.check()
        self._present()
        return self._services.streams.start_server(self._room, name, handler)

    def history(self, event: str | None = None) -> list[Message]:
        """The published events received or emitted so far, in causal order; all or of one name.

        This is a list in memory; older() reads the server's history. It holds the latest 4096
        events, also those that came before any listener. All rooms share half of `memory_bytes`.
        """
        self._reader.hints.uses_history = True
        if self._room.history.has_shrunk and not self._has_warned_of_memory:
            self._has_warned_of_memory = True
            text = "history() lacks older events: all rooms share half of memory_bytes, so raise it"
            self._listeners.warn(text, "memory_bytes", [])
        return self._room.history.select(event)

    async def older(
        self, count: int = 50, timeout_s: float | str | None = EMIT_TIMEOUT_S
    ) -> list[Message]:
        """Returns the next older events of the server's history, oldest first.

        The first call starts where this room began to read. The list is empty at the start of the
        log, and without history. Raises HistoryError, StalledError, ClosedError.
        """
        self._home.check()
        check_count(count, "count")
        self._room.check_open()
        if self._room.is_inbox:
            self._room.check_owner("read it")
        return await self._reader.older(count, parse.seconds(timeout_s, "timeout_s"))

    def share(self) -> Share:
        """Turns one call of subcluster() or inbox() into a share.

        A share can leave without ending the room for other callers.

        Raises ClosedError if the room was left.
        """
        self._home.check()
        if self._listeners.is_closed:
            raise ClosedError("this room was left: call subcluster() again for each share")
        return Share(self, self._room.users)

    def leave(self) -> None:
        """Leaves the room for all callers, and ends its iterators. Queued events are still sent."""
        self._home.check()
        if not self._listeners.is_closed:
            self._room.users.warn_if_shared()
        self._services.leave(self._room)

    def _present(self) -> Courier:
        if self._courier is None:
            raise NetworkError("a room without presence has no peers: use emit(), or another room")
        return self._courier

    def _pack(self, event: str, plain: bytes, ttl_s: float | None, parent: Message | None) -> Entry:
        room = self._room
        if room.rule and not room.is_inbox:
            room.check_owner("publish in it")
        clock = room.history.tick(wall_s(), parent)
        position = clock, b"" if parent is None else parent.packet_id
        packets = room.packer.pack(event, plain, ttl_s, position=position)
        datagrams = [codec.encode(**packet) for packet in packets]
        entry = Entry(event, room.shared_key, datagrams, monotonic() + (ttl_s or math.inf))
        entry.is_log_only = room.is_log_only
        entry.rule = room.rule
        entry.value = plain if room.is_inbox else None
        return entry

    def _add_peer(self, member: Member) -> Peer:
        self.peers[member.peer_id] = Peer(member, self._present(), self._services)
        return self.peers[member.peer_id]

    def _remove_peer(self, member: Member) -> None:
        self.peers.pop(member.peer_id, None)
        self._services.streams.end_peer(member)


def check_count(count: int, name: str) -> None:
    if type(count) is not int or count < 0:
        raise ValueError(f"{name} must be a whole number of events, not {count!r}")


def _read_cursor(cursor: str, name: str) -> str:
    try:
        logwire.position(cursor := logwire.START if cursor == "" else cursor)
    except logwire.LogError:
        raise ValueError(f"{name}: pass the cursor of a message, not {cursor!r}") from None
    return cursor


def _record(event: str, value: Value) -> Record:
    # The constructor of a NamedTuple is a Python function, which each message would pay for.
    return tuple.__new__(Record, (hash_name(event), wall_ms(), to_bytes(value), event))
