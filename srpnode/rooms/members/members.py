"""This client as a present member of one room: checks arguments, and routes the messages."""

import asyncio
from collections.abc import Callable, Container, Iterable
from enum import Enum, auto
from functools import partial
from typing import Any

from srpnode.core.node import ROOMS_MAX
from srpnode.peer.delivery.sessions.session import GOODBYE
from srpnode.peer.errors import NetworkError, Undelivered
from srpnode.peer.message import Message
from srpnode.peer.network import ClientNetwork
from srpnode.peer.session_room import Observer
from srpnode.peer.subcluster import Peer
from srpnode.rooms.hold import Hold
from srpnode.rooms.listener import Remover, check_callback
from srpnode.rooms.members import wire
from srpnode.rooms.members.audience import Audience
from srpnode.rooms.members.broadcaster import Broadcaster
from srpnode.rooms.members.caller import Caller
from srpnode.rooms.members.handlers import Handler, Handlers
from srpnode.rooms.members.links import Link, Links, read_target
from srpnode.rooms.members.reach import Reach
from srpnode.rooms.members.values import Broadcast, Member
from srpnode.rooms.members.waiting import Waiting
from srpnode.rooms.server import Server

TOO_MANY_ROOMS = (
    f"a client uses presence, broadcasts or calls in at most {ROOMS_MAX} rooms: close() one, or "
    "connect() a second client"
)
TO_NONE = (
    "broadcast(to=None) names nobody: leave `to` out to reach every member, and otherwise check "
    "first that the member was found"
)


class Everybody(Enum):
    """The default of `to`. None is more often a member that was not found."""

    EVERYBODY = auto()

    def __repr__(self) -> str:
        return self.name


EVERYBODY = Everybody.EVERYBODY
Recipients = Member | str | Iterable[Member | str] | Everybody


class Members:
    """Room documents the methods. An `owner` is the handle whose release() ends the wait."""

    def __init__(
        self,
        network: ClientNetwork,
        server: Server,
        key: bytes,
        event_names: Container[str],
        on_status: Callable[[], None],
        hold: Hold,
    ) -> None:
        if len(network.parts.rooms.present) >= ROOMS_MAX:
            raise NetworkError(TOO_MANY_ROOMS)
        observer = Observer(self._on_join, self._on_leave, self._on_message, self._on_undelivered)
        room = network.session_room(key, observer)
        self._room = room
        self._log = server.log
        self._hold = hold
        self._links = Links(room)
        self._held: list[tuple[Link, wire.Frame]] = []
        self.reach = Reach(server, room.id, on_status)
        may_be_offline = network.parts.state is not None and not server.log.connection
        self._waiting = Waiting(
            lambda: self._links.is_discovering,
            lambda: room.is_peer_starting() and not may_be_offline,
        )
        room.watch_sessions(self._waiting.hurry)
        self._audience = Audience(room, self._links, self._waiting, event_names)
        self._broadcaster = Broadcaster(room, self._links, self._waiting, self.reach)
        self._caller = Caller(room, self._links, self._waiting, self.reach)
        self._handlers = Handlers(room, self._links)

    def set_presence(self, data: object) -> None:
        self._links.set_presence(data)

    def on_members(self, callback: Callable[[list[Member]], object]) -> Remover:
        check_callback(callback, "callback")
        return self._audience.on_members(callback)

    async def wait_for_list(self, owner: object, timeout_s: float | None) -> list[Member]:
        return await self._broadcaster.wait_for_list(owner, timeout_s)

    async def broadcast(
        self,
        owner: object,
        name: str,
        data: object,
        *,
        to: Recipients,
        reliable: bool,
        timeout_s: float | None,
    ) -> int:
        wire.check_name(name)
        payload = wire.encode(wire.BROADCAST, 0, name, wire.encode_body(data))
        targets = None
        if to is None:
            raise TypeError(TO_NONE)
        if to is not EVERYBODY:
            targets = [read_target(each, "to") for each in as_list(to)]
        return await self._broadcaster.broadcast(owner, payload, targets, reliable, timeout_s)

    def on_broadcast(
        self, name: str | Iterable[str], callback: Callable[[Broadcast], object]
    ) -> Remover:
        names = as_list(name)
        for each in names or [""]:
            wire.check_name(each)
        check_callback(callback, "callback")
        if self._room.is_peer_starting():
            self._hold.begin()
            self._waiting.add("hold", self._end_hold_if_known)
        return self._audience.on_broadcast(frozenset(names), callback)

    def _end_hold_if_known(self) -> bool:
        """In an outage the events wait anyway, so their timeouts should run."""
        is_over = self._links.are_we_known or self._log.problem is not None
        if is_over:
            self._hold.end()
        return is_over

    def handle(self, name: str, handler: Handler) -> Remover:
        wire.check_name(name)
        check_callback(handler, "handler")
        self._handlers.add(name, handler)
        return partial(self._handlers.remove, name)

    async def call(
        self, owner: object, member: Member | str, name: str, data: object, timeout_s: float | None
    ) -> Any:
        target = read_target(member, "member")
        wire.check_name(name)
        return await self._caller.call(owner, target, name, wire.encode_body(data), timeout_s)

    def release(self, owner: object) -> None:
        self._hold.end()
        self._broadcaster.release(owner)
        self._caller.release(owner)

    def close(self) -> None:
        """Follows the release() of every owner. Queued messages are still sent."""
        for link in self._links.by_device.values():
            self._handlers.end_link(link)
        self._links.close()
        self._waiting.close()
        self.reach.close()
        self._room.leave()

    # --- what the sessions tell ---

    def _on_join(self, peer: Peer) -> None:
        assert peer.public_key, "a session proves the key"
        self._links.add(peer.public_key.hex(), peer.peer_id)
        self._waiting.check()

    def _on_leave(self, peer: Peer) -> None:
        self._route_held()
        link = self._links.by_device.pop(peer.peer_id)
        self._caller.end_link(link)
        self._handlers.end_link(link)
        if link.is_listed:
            self._audience.announce_members()

    def _on_message(self, message: Message) -> None:
        link = self._links.by_device.get(message.peer_id)
        if link is None:  # we have closed
            return
        frame = wire.decode(message)
        if frame is None:
            self._room.count("drop_member_malformed")
        elif self._held:
            self._held.append((link, frame))
        elif frame.kind == wire.CALL:
            self._held.append((link, frame))
            asyncio.get_running_loop().call_soon(self._route_held)
        else:
            self._route(link, frame)

    def _route_held(self) -> None:
        """A call waits for the messages that have arrived with it, since one may cancel it."""
        held = self._held
        self._held = []
        cancelled = {(link, frame.number) for link, frame in held if frame.kind == wire.CANCEL}
        for link, frame in held:
            if frame.kind == wire.CALL and (link, frame.number) in cancelled:
                self._room.count("calls_withdrawn")
            elif link.member.device in self._links.by_device:
                self._route(link, frame)

    def _route(self, link: Link, frame: wire.Frame) -> None:
        if frame.kind == wire.PRESENCE:
            self._links.take_presence(link, frame)
            self._audience.announce_members()
        elif not link.is_listed:  # only an unreliable broadcast can overtake the first presence
            self._room.count("drop_unreliable")
        elif frame.kind == wire.BROADCAST:
            self._audience.take_broadcast(link, frame)
        elif frame.kind == wire.PACE:
            self._links.take_pace(link, frame)
            self._waiting.hurry()
        elif frame.kind == wire.CALL:
            self._handlers.take_call(link, frame)
        elif frame.kind == wire.CANCEL:
            self._handlers.cancel(link, frame.number)
        else:
            self._caller.take_response(link, frame)

    def _on_undelivered(self, failure: Undelivered) -> None:
        """A call reports its own failure, and presence is sent again in the next session."""
        if failure.value[0] != wire.BROADCAST:
            return
        self._room.count("broadcasts_unconfirmed")
        if failure.reason != GOODBYE:
            self._links.warn_once(
                "a member lost its connection, and may have missed broadcasts: "
                "use send() for data that must arrive"
            )


def as_list(given: object) -> list[Any]:
    if isinstance(given, Iterable) and not isinstance(given, str | bytes):
        return list(given)
    return [given]
