"""Subclusters and their peers, for programs."""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from srpnode import parse
from srpnode.core import codec
from srpnode.core.addresses import path_to
from srpnode.peer.delivery.channel import Record
from srpnode.peer.delivery.courier import LINGER_S, Courier
from srpnode.peer.delivery.outbox import Entry
from srpnode.peer.delivery.roster import Claim, Joined
from srpnode.peer.delivery.session import BACKLOG_BYTES, Session
from srpnode.peer.errors import ClosedError, StalledError, Undelivered, UnreachableError
from srpnode.peer.events import Emitter, Message
from srpnode.peer.server import Handler, Server
from srpnode.peer.streams import OPEN_TIMEOUT_S
from srpnode.peer.wire.history import History
from srpnode.peer.wire.packing import Packer, Value, hash_name, to_bytes

if TYPE_CHECKING:
    from srpnode.peer.network import Network

EMIT_TIMEOUT_S = 60.0
QUEUE_BYTES = 8_000_000  # unacknowledged, for one peer


class Place(NamedTuple):
    """Where a peer is, and how it is reached."""

    nat_type: int
    direct: bool
    address: str
    port: int


class Peer(Emitter):
    """Another peer of a subcluster, directly connected or reached through a proxy.

    peer_id             64 hex digits
    address, port       its endpoint, which changes when the network does
    nat_type            31 static, 15 and 7 easy, 5 hard
    direct              whether it is reached without a proxy
    path                "local", "direct", "ipv6" or "relay"; the event #path reports a change
    reliable            whether direct messages are acknowledged; false for older releases and the
                        Socket runtime, which get best effort
    public_key          its signing key, proved in the handshake. For a best-effort peer: the key
                        that its first direct message names, and None until then
    capabilities        bits for the optional protocols that it supports

    `on` calls back for events that this peer streams to us.
    """

    def __init__(self, subcluster: Subcluster, peer_id: str, place: Place) -> None:
        super().__init__(subcluster._network)
        self._subcluster = subcluster
        self.peer_id = peer_id
        self.reliable = False
        self.public_key: bytes | None = None
        self.capabilities = 0
        self._session: Session | None = None
        self._predecessors: set[Peer] = set()  # through which the application still sends
        self._move(place)

    def _move(self, place: Place) -> None:
        self.nat_type, self.direct, self.address, self.port = self._place = place
        if path_to(self.address) == "direct" and self._subcluster._network.transport == "tcp":
            self.direct = False  # the gateway relays
        self.path = path_to(self.address) if self.direct else "relay"

    def __repr__(self) -> str:
        how = "" if self.direct else ", by proxy"
        return f"<Peer {self.peer_id[:12]} at {self.address}:{self.port}{how}>"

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
        record, timeout_s = _record(event, value), parse.seconds(timeout_s, "timeout_s")
        if not self.reliable:
            await self._send_best_effort(record, timeout_s)
            return
        if reliable:
            await self._subcluster._wait_for_any([self], QUEUE_BYTES, timeout_s)
        self._queue(record, reliable)
        await self._subcluster._courier.give_turn()

    async def flush(self, timeout_s: float | str | None = EMIT_TIMEOUT_S) -> None:
        """Waits until this peer has acknowledged all reliable messages emitted so far.

        Raises DeliveryError for failures since the last flush, StalledError after the timeout.
        """
        await self._network._flush(self, [self._current()], [], timeout_s)

    async def open_connection(
        self, name: str, *, timeout_s: float | str | None = OPEN_TIMEOUT_S
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Opens a reliable, encrypted byte stream to this peer's server of that name.

        Raises StreamRefusedError, StreamsUnsupportedError, UnreachableError, ClosedError.
        """
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        return await self._network._streams.open(self._current(), name, timeout_s)

    def _end(self) -> None:
        super()._end()
        self._network._streams.end_peer(self)

    def _current(self) -> Peer:
        """This peer, or its successor if it has left and come back with the same key."""
        peer = self._subcluster.peers.get(self.peer_id, self)
        return peer if peer.public_key == self.public_key else self

    def _open_session(self) -> Session | None:
        session = self._subcluster._courier.roster.session(bytes.fromhex(self.peer_id))
        return session if session is self._current()._session else None

    def _queued_bytes(self) -> int:
        session = self._open_session()
        return session.sender.queued_bytes if session else 0

    def _queue(self, record: Record, reliable: bool) -> bool:
        """Queues a message or reports it. Returns whether it is queued."""
        room, session = self._subcluster, self._open_session()
        room._check_open()
        if session and not (reliable and session.sender.queued_bytes >= QUEUE_BYTES):
            session.send(record, reliable)
            if self._current() is not self:
                self._current()._predecessors.add(self)
            room._courier.alarm.ring()
            return True
        if reliable:
            reason = "the peer is too slow and its queue is full" if session else "the peer left"
            self._report(record, reason)
        return False

    def _report(self, record: Record, reason: str) -> None:
        failure = Undelivered(record.event, record.payload, self.peer_id, reason)
        self._network._failures.report(failure, self, self._subcluster, self._network)

    async def _send_best_effort(self, record: Record, timeout_s: float | None) -> None:
        route = (bytes.fromhex(self.peer_id), bytes.fromhex(self._network.peer_id))
        for packet in self._subcluster._packer.pack(record.event, record.payload, route=route):
            self._subcluster._check_open()
            await self._network._core.send(packet, timeout_s)


class Subcluster(Emitter):
    """The peers that have one shared key. Made by Network.subcluster().

    subcluster_id   32 bytes
    peers           by peer_id
    unopened        number of messages that the key did not open, and of packets without a message

    Events of its own: #join and #leave (of a Peer), #message (every message of any name, published
    or streamed), #undelivered (an Undelivered). It is an async context manager.
    """

    def __init__(self, network: Network, shared_key: bytes) -> None:
        super().__init__(network)
        self.peers: dict[str, Peer] = {}
        self._packer = Packer(network.cluster_id, shared_key, network._signing_keys)
        self.subcluster_id = self._packer.subcluster_id
        self._shared_key = bytes(shared_key)
        self._history = History(network._state.clock(self.subcluster_id) if network._state else 0)
        self._courier = Courier(self, self._shared_key)

    @property
    def unopened(self) -> int:
        return self._packer.unopened + self._packer.composer.refused + self._courier.roster.refused

    async def __aenter__(self) -> Subcluster:
        return self

    async def __aexit__(self, *raised: object) -> None:
        try:
            await self._network._streams.flush(0 if any(raised) else LINGER_S, self)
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

        The event stays in the outbox until another peer has it; flush() waits for that. emit()
        waits only for the event's turn at the publish rate, so it also returns while offline.

        value      bytes, a text, or a value for JSON
        ttl_s      how long peers keep it, at most and by default six hours. If it is given, it also
                   limits the time in the outbox
        timeout_s  how long to wait while the outbox is full and nothing is confirmed
        parent     the published message that this event replies to

        Raises TooLargeError, OutboxFullError, StateError, ClosedError: the event is not accepted.
        """
        if parent is not None and (not isinstance(parent, Message) or len(parent.packet_id) != 32):
            raise TypeError("parent: pass a Message from a listener or from history()")
        ttl_s, timeout_s = parse.seconds(ttl_s, "ttl_s"), parse.seconds(timeout_s, "timeout_s")
        clock = self._history.tick(time.time(), parent)
        position = clock, b"" if parent is None else parent.packet_id
        packets = self._packer.pack(event, value, ttl_s, position=position)
        datagrams = [codec.encode(**packet) for packet in packets]
        entry = Entry(event, self._shared_key, datagrams, time.monotonic() + (ttl_s or math.inf))
        await self._network._publisher.publish(self, entry, timeout_s)
        return list(entry.ids)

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
        record, timeout_s = _record(event, value), parse.seconds(timeout_s, "timeout_s")
        with_session = [peer for peer in self.peers.values() if peer.reliable]
        best_effort = [peer for peer in self.peers.values() if not peer.reliable]
        if reliable and with_session and not best_effort:
            with suppress(StalledError):  # _queue() reports the members that have no room
                await self._wait_for_any(with_session, BACKLOG_BYTES, timeout_s)
        reached = sum(peer._queue(record, reliable) for peer in with_session)
        for peer in best_effort:
            try:
                await peer._send_best_effort(record, timeout_s)
                reached += 1
            except UnreachableError as error:
                if reliable:
                    peer._report(record, str(error))
        await self._courier.give_turn()
        return reached

    async def flush(self, timeout_s: float | str | None = EMIT_TIMEOUT_S) -> None:
        """Waits until all publishes and reliable messages emitted here so far are confirmed.

        Raises DeliveryError for failures since the last flush, StalledError after the timeout.
        """
        entries = self._network._publisher.pending(self.subcluster_id)
        await self._network._flush(self, self.peers.values(), entries, timeout_s)

    def start_server(self, name: str, handler: Handler) -> Server:
        """Calls handler(reader, writer) for each byte stream that a member opens to this name.

        writer.get_extra_info("peer") is that member.

        Raises StreamsUnsupportedError, ClosedError; ValueError if the name is in use.
        """
        return self._network._streams.start_server(self, name, handler)

    def history(self, event: str | None = None) -> list[Message]:
        """The published events received or emitted so far, in causal order; all or of one name.

        It holds the latest 4096 events or 16 MB, including those that came before any listener.
        """
        return self._history.select(event)

    def leave(self) -> None:
        """Leaves the subcluster, and ends its iterators. Queued events are still sent."""
        self._network._leave(self)

    def _check_open(self) -> None:
        if self._closed:
            raise ClosedError("this peer is closed, or this subcluster was left")

    async def _wait_for_any(self, peers: list[Peer], limit: int, timeout_s: float | None) -> None:
        """Waits until one of the peers has fewer than `limit` bytes queued."""

        def least() -> int:
            return min(peer._queued_bytes() for peer in peers)

        if not await self._network._waiters.wait(lambda: least() < limit, timeout_s, least):
            raise StalledError(
                f"the queue is full and nothing was acknowledged for {timeout_s:g} s: "
                "send this message again later. Earlier messages stay queued"
            )

    def _meet(self, peer_id: str, place: Place) -> None:
        """The core has a path to a member or a candidate."""
        self._move(peer_id, place)
        self._courier.roster.reach(bytes.fromhex(peer_id), place)
        self._courier.alarm.ring()

    def _reroute(self, peer_id: bytes, direct: bool, endpoint: tuple[str, int]) -> None:
        """The core has chosen another path to a peer."""
        contact = self._courier.roster.find(peer_id)
        if contact and contact.place:
            self._meet(peer_id.hex(), Place(contact.place.nat_type, direct, *endpoint))

    def _move(self, peer_id: str, place: Place) -> None:
        if peer := self.peers.get(peer_id):
            before = peer.path
            peer._move(place)
            if peer.path != before:
                self._announce("#path", peer)

    def _claim(self, peer_id: bytes, claim: Claim) -> None:
        self._courier.roster.claim(peer_id, claim)
        self._courier.alarm.ring()

    def _lose(self, peer_id: str) -> None:
        """The core has no path to a peer any more."""
        self._courier.roster.lose(bytes.fromhex(peer_id))
        self._courier.alarm.ring()

    async def _receive(self, message: Message) -> None:
        """Takes a message from outside sessions. A direct one shows that its sender is a member."""
        sender = bytes.fromhex(message.peer_id)
        if len(sender) == 32 and message.peer_id not in self.peers:
            contact = self._courier.roster.find(sender)
            if contact is None or contact.claim != Claim.SESSIONS:
                self._claim(sender, Claim.BEST_EFFORT)
            if message.verified and (contact is None or contact.place is None):
                self._meet(message.peer_id, Place(0, False, *message.source))
        await self._courier.put(message)

    def _add(self, joined: Joined) -> None:
        peer_id, contact = joined.peer_id.hex(), self._courier.roster.find(joined.peer_id)
        is_new = peer_id not in self.peers
        place = contact.place if contact and contact.place else joined.place
        peer = self.peers.setdefault(peer_id, Peer(self, peer_id, place))
        if joined.hello:
            peer.reliable, peer._session = True, joined.session
            peer.public_key, peer.capabilities = joined.hello.public_key, joined.hello.capabilities
        if is_new:
            self._announce("#join", peer)

    def _remove(self, peer_id: str) -> None:
        if peer := self.peers.pop(peer_id, None):
            peer._session = None
            self._announce("#leave", peer)
            peer._end()

    def _announce(self, event: str, peer: Peer) -> None:
        if not self._courier.roster.is_leaving:
            self._hand_out(event, peer)
            self._network._hand_out(event, peer)

    def _deliver(self, message: Message) -> None:
        """Hands a message to its callbacks and iterators."""
        state = None if message.peer_id else self._network._state
        if not message.peer_id:
            self._history.add(message, time.time())
        if state and state.was_delivered(message):
            return
        self._hand_out_message(message)
        peer = self.peers.get(message.peer_id)
        if peer is not None:
            if message.signed and peer.public_key is None:
                peer.public_key = message.public_key
            peer._hand_out_message(message)
        self._hand_out("#message", message)
        if state:
            note = partial(self._note_delivered, message)
            has_callback = self._callbacks.get(message.event) or self._callbacks.get("#message")
            if self._iterators_for(message.event_id) and not has_callback:
                message._on_read = note
            else:
                note()

    def _note_delivered(self, message: Message) -> None:
        if self._network._state and not self._network._closed:
            self._network._state.note_delivered(self.subcluster_id, message, self._history.clock)

    def _end(self) -> None:
        super()._end()
        self._network._streams.end_room(self)
        for peer in self.peers.values():
            peer._end()


def _record(event: str, value: Value) -> Record:
    return Record(hash_name(event), time.time_ns() // 1_000_000, to_bytes(value), event)
