"""Takes the core's records, and passes each to the part of the peer that handles it."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from srpnode.core import codec
from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.publishing.publisher import Publisher
from srpnode.peer.delivery.reading.preview import Packet
from srpnode.peer.delivery.reading.repair import Repair
from srpnode.peer.delivery.reading.visit import Reading
from srpnode.peer.delivery.room import Place
from srpnode.peer.delivery.rooms import Rooms
from srpnode.peer.delivery.sessions.handshake import LABEL_BYTES, Identity, refuse
from srpnode.peer.delivery.sessions.roster import Claim
from srpnode.peer.frames import group
from srpnode.peer.streams import Streams, is_carrier
from srpnode.peer.transport.access import Access
from srpnode.peer.transport.core import Core
from srpnode.peer.transport.status import Reflector

if TYPE_CHECKING:
    from srpnode.core.codec import Frame


@dataclass(kw_only=True)
class Dispatcher:
    me: Identity
    core: Core
    access: Access
    rooms: Rooms
    publisher: Publisher
    repair: Repair
    streams: Streams
    on_discovery: Callable[[int, tuple[str, int], tuple[Reflector, ...]], None]
    on_node: Callable[[bytes, bool, int], None]
    unreadable: int = 0

    async def run(self) -> None:
        while True:
            for record in group(await self.core.take()):
                try:
                    await self._handle(record)
                except Exception:  # no packet of another peer may cost the rest of the batch
                    self._count_unreadable()

    def _count_unreadable(self) -> None:
        self.unreadable += 1
        if self.unreadable == 1:
            text = "a packet could not be handled; Network.unreadable counts any more"
            logging.getLogger("srpnode").exception(text)

    async def _handle(self, record: tuple[Any, ...]) -> None:
        couriers = self.rooms.couriers
        match record:
            case ("sealed", datagram, source, more):
                self._on_session_frame(codec.decode(datagram), source, more)
            case ("ready", nat_type, endpoint, reflectors):
                self.on_discovery(nat_type, endpoint, tuple(Reflector(*at) for at in reflectors))
            case ("node", peer_id, answers, max_datagram):
                self.on_node(peer_id, answers, max_datagram)
            case ("path", peer_id, direct, endpoint):
                for courier in tuple(couriers.values()):
                    courier.reroute(peer_id, direct, endpoint)
            case ("join", peer_id, cluster_id, subcluster_id, nat_type, direct, endpoint):
                if subcluster_id in couriers and cluster_id.startswith(self.me.cluster_id):
                    couriers[subcluster_id].reach(peer_id, Place(nat_type, direct, *endpoint))
            case ("skipped", subcluster_id) if subcluster_id in couriers:
                self.rooms.readers[subcluster_id].report_skipped()
            case ("claim", peer_id, subcluster_id, claim):
                if subcluster_id in couriers:
                    couriers[subcluster_id].claim(peer_id, Claim(claim))
            case ("leave", peer_id):
                for courier in couriers.values():
                    courier.lose(peer_id)
            case ("verdict", peer_id, verdict, subcluster_id):
                if not subcluster_id or subcluster_id in couriers:
                    self.access.note_verdict(peer_id, verdict, subcluster_id)
            case ("synced", subcluster_id, is_complete):  # only the log causes #synced
                if subcluster_id in couriers:
                    couriers[subcluster_id].room.census.note_response(monotonic())
                if is_complete and subcluster_id in couriers:
                    self.access.note_served(subcluster_id)
                await self._follow_walk(record)
            case ("fetching" | "page" | "read" | "tick" | "logged", *_):
                await self._follow_walk(record)
            case ("states", items):
                self.publisher.note_states(items)
            case ("answer", datagram, source):
                await self._on_answer(codec.decode(datagram), source)
            case (_, datagram, source):
                frame = codec.decode(datagram)
                if frame["type"] == codec.STREAM and len(frame["subcluster_id"]) == LABEL_BYTES:
                    self._on_session_frame(frame, source)
                elif frame["type"] == codec.STREAM and is_carrier(frame):
                    self.streams.receive(frame, datagram)
                else:
                    await self._unpack(frame, source, asked=False)

    async def _follow_walk(self, record: tuple[Any, ...]) -> None:
        resumption = self.rooms.resumptions.get(record[1])
        if resumption is None:
            return
        packets: list[Packet] = []
        match record:
            case ("fetching", _):
                resumption.note_request()
            case ("page", _, short_ids, has_more):
                packets = resumption.finish_page(short_ids, has_more)
            case ("read", _, reading):
                resumption.note_reading(Reading(*reading))
            case ("tick", _):
                packets = resumption.tick()
            case ("logged", _):  # the log has the order
                packets = resumption.lineup.release()
            # Stop waiting if no walk succeeded. A successful one may have begun before the core
            # knew the last visit, and then lacks the older days.
            case ("synced", _, False) if resumption.is_active:
                packets = resumption.lineup.release()
        for packet in packets:
            try:
                await self._deliver(*packet)
            except Exception:
                self._count_unreadable()

    async def _on_answer(self, frame: Frame, source: tuple[str, int]) -> None:
        self.publisher.confirm(frame["packet_id"])
        if frame["cluster_id"] == frame["message"] == codec.UNSET:  # only a receipt
            return
        was_fetched = self.repair.complete_fetch(frame, source)
        asked = self.repair.has_asked(frame["packet_id"])
        if asked or was_fetched or frame["usr2"] != self.me.signing_keys.public_key:
            await self._unpack(frame, source, asked)

    def _on_session_frame(
        self, frame: Frame, source: tuple[str, int], more: Sequence[tuple[bytes, bytes]] = ()
    ) -> None:
        courier = self.rooms.by_label.get(frame["subcluster_id"])
        if courier and frame["cluster_id"] == self.me.cluster_id:
            courier.receive_frame(frame, source, more)
        elif refusal := refuse(frame):
            self.core.offer(refusal)

    async def _unpack(self, frame: Frame, source: tuple[str, int], asked: bool) -> None:
        resumption = self.rooms.resumptions.get(frame["subcluster_id"])
        packets = [(frame, source, asked)]
        if resumption and frame["type"] != codec.STREAM:
            packets = resumption.add(packets[0])
        for packet in packets:
            await self._deliver(*packet)

    async def _deliver(self, frame: Frame, source: tuple[str, int], asked: bool) -> None:
        courier = self.rooms.couriers.get(frame["subcluster_id"])
        if courier is None or frame["cluster_id"] != self.me.cluster_id:
            return
        room = courier.room
        reader = self.rooms.readers[frame["subcluster_id"]]
        is_direct = frame["type"] == codec.STREAM
        if room.is_log_only or not room.has_publishes:
            room.packer.unopened += 1
            return
        resumption = self.rooms.resumptions.get(frame["subcluster_id"])
        if not is_direct and reader.uses_log and not (resumption and resumption.is_active):
            reader.preview.take((frame, source, asked))
        elif (message := room.packer.unpack(frame, source, asked)) is not None:
            await courier.receive(message)
        if asked:
            self.repair.ask_for_next(room, frame)
