"""Joins and leaves rooms, and finds the courier of each."""

import asyncio
from functools import cache, partial

from srpnode.core import logwire
from srpnode.peer.budget import Budget, Pool, Table
from srpnode.peer.clock import monotonic
from srpnode.peer.crypto import Encryption
from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.log.bookmark import Bookmark
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.reading.listener_queue import ListenerQueue
from srpnode.peer.delivery.reading.resumption import Resumption
from srpnode.peer.delivery.reading.room_reader import RoomReader
from srpnode.peer.delivery.room import Member, Room
from srpnode.peer.delivery.sessions.courier import Courier
from srpnode.peer.delivery.sessions.finder import tag_of
from srpnode.peer.errors import HistoryError
from srpnode.peer.wire.packing import SocketPeers

ROOMS_MAX = logwire.ROOMS_MAX - 4  # the events of left rooms need to open some too
# What an unset variable becomes as text.
UNSET = {Encryption.create_shared_key(text): text for text in ("", "undefined", "null", "None")}
SOCKET_PEER = (
    "a message that only a room with Socket peers accepts was dropped. If this room has such "
    "members, pass socket_peers=True to subcluster(), or --socket-peers to the command"
)


def check_secret(shared_key: bytes) -> None:
    """Raises ValueError for the key that an unset variable yields."""
    if (secret := UNSET.get(shared_key)) is not None:
        raise ValueError(
            f"this room's secret is {secret!r}, so anybody can join it: check that its variable is "
            "set. To open a room that anybody may read, pass public=True"
        )


class Rooms:
    """The rooms of one peer.

    joined, readers       by subcluster ID
    present, couriers   the same for the rooms with presence
    resumptions         the same for the rooms that save how far they have read the nodes' cache
    by_label            couriers by the label of their sessions, also while they flush after leave()
    """

    def __init__(self, context: Context, log: LogClient, max_peers: int, budget: Budget) -> None:
        self.joined: dict[bytes, Room] = {}
        self.present: dict[bytes, Room] = {}
        self.couriers: dict[bytes, Courier] = {}
        self.by_label: dict[bytes, Courier] = {}
        self.readers: dict[bytes, RoomReader] = {}
        self.resumptions: dict[bytes, Resumption] = {}
        self._context = context
        self._log = log
        self._max_peers = max_peers
        self._budget = budget
        self._transport = "udp"
        self._is_online = False

    def join(self, room: Room, latest: int | None, after: str | None) -> RoomReader:
        """Raises NetworkError."""
        context = self._context
        if room.is_log_only and len(self.joined) >= ROOMS_MAX:
            raise HistoryError(f"{ROOMS_MAX} rooms are joined: leave() one first", "quota")
        room.saves_reading = after is None
        room.counters = self._log.counters
        if room.socket_peers is SocketPeers.NONE:
            warn = partial(self._warn_soon, room, HistoryError(SOCKET_PEER, "socket_peer"))
            room.packer.on_refusal = cache(warn)  # so it warns once
        if context.state and room.has_publishes:
            room.state = context.state.open_room(room.subcluster_id)
            room.history.clock = room.state.clock
            if room.saves_reading:
                room.ledger = room.state.ledger()
        bookmark = Bookmark(room.state if room.saves_reading else None, room.is_inbox)
        bookmark.cursor = after or bookmark.cursor
        if room.has_presence:
            queue = self._appear(room).queue
        else:
            queue = ListenerQueue(room, context.state)
        for pool, table in self._tables(room):
            pool.add(table)
        self.joined[room.subcluster_id] = room
        reader = RoomReader(room, queue, self._log, bookmark)
        self.readers[room.subcluster_id] = reader
        if self._log.urls and room.has_publishes:
            reader.start(context.tasks, latest)
        if room.state and room.saves_reading and not (room.is_log_only or room.is_ordered):
            self.resumptions[room.subcluster_id] = Resumption(context, room, queue, self._log)
        self._check_keys(room)
        return reader

    def _check_keys(self, room: Room) -> None:
        """Warns if the room's key is also the seed of an identity. The room still works."""
        if room.rule and room.keys.public_key == room.rule.owner:
            whom = "its owner"
        elif room.keys.public_key == room.signing_keys.public_key:
            whom = "this client"
        else:
            return
        text = (
            f"this room's key also yields the private key of {whom}, so each member can act as it: "
            "make the two keys from different secrets"
        )
        self._warn_soon(room, HistoryError(text, "exposed_key"))

    def _warn_soon(self, room: Room, warning: HistoryError) -> None:
        """The application first adds its listeners."""
        asyncio.get_running_loop().call_soon(self._log.warn, room, warning)

    def _appear(self, room: Room) -> Courier:
        context = self._context
        tag = tag_of(room, room.signing_keys.public_key)
        context.core.join(context.me.cluster_id, room.subcluster_id, tag, not room.has_publishes)
        room.census.start(monotonic(), self._is_online)
        courier = Courier(context, room, self._max_peers, self.by_label.pop)
        courier.presence.set_transport(self._transport)
        if previous := self.by_label.get(courier.roster.label):
            previous.stop()
        self.present[room.subcluster_id] = room
        self.couriers[room.subcluster_id] = courier
        self.by_label[courier.roster.label] = courier
        return courier

    def leave(self, room: Room) -> None:
        del self.joined[room.subcluster_id]
        self.present.pop(room.subcluster_id, None)
        courier = self.couriers.pop(room.subcluster_id, None)
        self.readers.pop(room.subcluster_id).close()
        if resumption := self.resumptions.pop(room.subcluster_id, None):
            resumption.close()
        room.close()
        for pool, table in self._tables(room):
            pool.remove(table)
        if courier and not self._context.listeners.is_closed:
            courier.leave()
            self._context.core.leave(self._context.me.cluster_id, room.subcluster_id)

    def members(self) -> list[Member]:
        return [member for each in self.by_label.values() for member in each.room.members.values()]

    def queued_bytes(self) -> int:
        return sum(courier.queued_bytes() for courier in self.by_label.values())

    def set_online(self, is_online: bool) -> None:
        if is_online == self._is_online:
            return
        self._is_online = is_online
        for room in self.present.values():
            if is_online:
                room.census.start(monotonic(), is_online)
            else:
                room.census.note_offline()
        for resumption in self.resumptions.values():
            if is_online:
                resumption.expect_walk()
            else:
                resumption.visit.note_offline()

    def set_transport(self, transport: str) -> None:
        self._transport = transport
        for courier in tuple(self.couriers.values()):
            courier.presence.set_transport(transport)

    def stop_reading(self) -> None:
        for reader in self.readers.values():
            reader.wind_down()

    def wind_down(self) -> None:
        for courier in self.by_label.values():
            courier.wind_down()

    def stop(self) -> None:
        for reader in self.readers.values():
            reader.close()
        for courier in tuple(self.by_label.values()):
            courier.stop()

    def _tables(self, room: Room) -> list[tuple[Pool, Table]]:
        budget = self._budget
        return [
            (budget.messages, room.history),
            (budget.ids, room.ledger),
            (budget.digests, room.packer.seen),
        ]
