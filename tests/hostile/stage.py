"""A node, honest peers around it, and an attacker who forges source addresses. Loopback only."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import random
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from tests.hostile.attack import Crowd
from tests.support.base.waiting import DEADLINE_S, NAP_S
from tests.support.core import walks
from tests.support.servers import sut
from tests.support.wire import datagram
from tests.support.wire.datagram import Packet
from tests.support.wire.forge import Endpoint, Forger
from tests.support.wire.raw import RawPeer
from tests.support.wire.reference import Entry

MESSAGE_BYTES: Final = 100
PREFIXES: Final = 250
UNREAD_MAX: Final = 200  # datagrams; the smallest receive buffer holds them
TOKEN_BYTES: Final = 4  # that a response repeats from the start of a request
LIST_LABEL: Final = b"\x09"
POLL_LABEL: Final = b"\x14"


class Subcluster(NamedTuple):
    cluster_id: bytes
    subcluster_id: bytes

    @classmethod
    def new(cls) -> Subcluster:
        return cls(os.urandom(32), os.urandom(32))


class Member(RawPeer):
    """An honest peer of one subcluster."""

    def __init__(
        self, address: str, subcluster: Subcluster, *, peer_id: str = "", **options: Any
    ) -> None:
        self.subcluster = subcluster
        self.has_joined = False
        super().__init__(address, **options)
        self.peer_id = peer_id or self.peer_id

    @property
    def endpoint(self) -> Endpoint:
        return self.address, self.port

    def answer(self, packet: Packet, source: Endpoint) -> None:
        """Answers joins of its cluster that others relayed, too: at their rendezvous peer."""
        super().answer(packet, source)
        message = packet.json
        is_ours = self.has_joined and packet.cluster_id == self.subcluster.cluster_id
        if is_ours and packet.type == datagram.JOIN and "rendezvousPort" in message:
            ids = Subcluster(packet.cluster_id, packet.subcluster_id)
            keys = {
                "rendezvousRequesterPeerId": message["requesterPeerId"],
                "rendezvousType": message["natType"],
            }
            reply = join_of(self.peer_id, self.endpoint, ids, hops=0, clock=packet.clock, **keys)
            self._socket.sendto(
                reply.encode(), (message["rendezvousAddress"], message["rendezvousPort"])
            )

    def join(self, entry: Entry) -> None:
        """Connects, joins, and returns when the node has handled the join."""
        self.connect(entry)
        self.has_joined = True
        self.send(join_of(self.peer_id, self.endpoint, self.subcluster), entry)
        self.ping(entry)
        self.ping(entry)  # what we answered before the first pong is handled, too

    def publish(self, entry: Entry, count: int) -> set[bytes]:
        """Publishes so many packets; returns their messages."""
        messages = {os.urandom(MESSAGE_BYTES) for _ in range(count)}
        for message in messages:
            self.send(publish_of(message, self.subcluster), entry)
        return messages

    def count(self, wanted: set[bytes], type_: int = datagram.PUBLISH) -> int:
        """How many of these messages arrive. Returns as soon as all have."""
        return count_all([self], wanted, type_)[0]

    def count_now(self, wanted: set[bytes], type_: int) -> int:
        return len(wanted & {arrival.packet.message for arrival in self.arrivals(type_)})


def count_all(
    members: list[Member], wanted: set[bytes], type_: int = datagram.PUBLISH
) -> list[int]:
    """How many of these messages arrive at each member. Returns as soon as all have."""
    end = time.monotonic() + DEADLINE_S
    while True:
        counts = [member.count_now(wanted, type_) for member in members]
        if min(counts) == len(wanted) or time.monotonic() > end:
            return counts
        time.sleep(NAP_S)


def ping_of(peer_id: str, subcluster: Subcluster | None = None, **keys: Any) -> Packet:
    ids = subcluster._asdict() if subcluster else {}
    return Packet(datagram.PING, json={"requesterPeerId": peer_id, **keys}, **ids)


def pong_of(peer_id: str, ping: dict[str, Any]) -> Packet:
    message = {
        "requesterPeerId": ping["requesterPeerId"],
        "responderPeerId": peer_id,
        "pingId": ping["pingId"],
    }
    return Packet(datagram.PONG, json=message)


def connection_ping_of(
    peer_id: str, subcluster: Subcluster | None = None, nat_type: int = 31
) -> Packet:
    return ping_of(peer_id, subcluster, natType=nat_type, isConnection=True)


def join_of(
    peer_id: str,
    endpoint: Endpoint,
    subcluster: Subcluster,
    *,
    hops: int = 1,
    clock: int = 1,
    **keys: Any,
) -> Packet:
    message = {
        "requesterPeerId": peer_id,
        "natType": 31,
        "address": endpoint[0],
        "port": endpoint[1],
        **keys,
    }
    return Packet(datagram.JOIN, hops=hops, clock=clock, json=message, **subcluster._asdict())


def publish_of(message: bytes, subcluster: Subcluster, packet_id: bytes = b"") -> Packet:
    packet_id = packet_id or datagram.packet_id(message)
    return Packet(datagram.PUBLISH, packet_id=packet_id, message=message, **subcluster._asdict())


def stream_of(message: bytes, sender: str, receiver: str) -> Packet:
    return Packet(
        datagram.STREAM, usr3=bytes.fromhex(receiver), usr4=bytes.fromhex(sender), message=message
    )


def ask_below(prefix: str) -> Packet:
    """The summary of an empty cache below a prefix of hexadecimal digits: asks for all packets."""
    digits = bytes.fromhex("0" * (len(prefix) % 2) + prefix)
    since = str(time.time_ns() // 1_000_000).encode()
    message = bytes([len(prefix)]) + digits + hashlib.sha1(b"").digest()
    return Packet(datagram.SYNC, packet_id=os.urandom(32), usr4=since, message=message)


def page_request_of(
    subcluster: Subcluster, cookie: int, *, cursor: bytes = bytes(8), wants_packets: bool = True
) -> Packet:
    """A request of socket-relay.js. Its listing begins with the same eight bytes."""
    wanted = 2**64 - 1 if wants_packets else 0
    message = walks.REQUEST.pack(os.urandom(8), cursor, wanted, cookie, 0, 0)
    return Packet(datagram.SYNC, usr1=walks.REQUEST_LABEL, message=message, **subcluster._asdict())


def poll_of(subcluster: Subcluster, cookie: int, times: int = 1) -> Packet:
    """Asks so many times for the roster of a room."""
    message = os.urandom(TOKEN_BYTES) + cookie.to_bytes(4) + subcluster.subcluster_id * times
    return Packet(datagram.SYNC, usr1=POLL_LABEL, cluster_id=subcluster.cluster_id, message=message)


def outbox_list_of(packet_ids: Iterable[bytes]) -> Packet:
    """Asks whether these packets are on the node's disk."""
    items = b"".join(each[:6] + b"\0" for each in packet_ids)
    return Packet(datagram.SYNC, usr1=LIST_LABEL, message=items)


def cookie_of(peer: RawPeer, entry: Entry) -> int:
    return peer.arrivals(datagram.PONG, entry)[-1].packet.clock


class Stage:
    """Whatever it starts ends with it."""

    def __init__(self, *limits: str, prepare: Callable[[Path], None] | None = None) -> None:
        self._stack = contextlib.ExitStack()
        self.net = f"127.{random.SystemRandom().randrange(128, 250)}"
        self._hosts = itertools.count()
        pair = f"{self.net}.0.2", f"{self.net}.0.3"
        self.node = sut.SrpNode(
            pair, f"{self.net}.0.4", sut.Settings(limits=limits, prepare=prepare)
        )
        self._stack.callback(self.node.close)
        self.entry, self.other_entry = self.node.entries
        self._forger = Forger()
        self._stack.callback(self._forger.close)
        self._witness = RawPeer(f"{self.net}.0.5")
        self._stack.callback(self._witness.close)
        self._witness.connect(self.entry)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def address(self) -> str:
        """An address that nobody has yet, in a /24 of its own while there are some."""
        prefix_round, prefix = divmod(next(self._hosts), PREFIXES)
        return f"{self.net}.{1 + prefix}.{1 + prefix_round}"

    def peer(self, subcluster: Subcluster, *, address: str = "", peer_id: str = "") -> Member:
        """A peer that the node does not know yet."""
        peer = Member(address or self.address(), subcluster, peer_id=peer_id)
        self._stack.callback(peer.close)
        return peer

    def members(
        self, count: int, subcluster: Subcluster | None = None, entry: Entry | None = None
    ) -> list[Member]:
        """So many peers that have joined a subcluster, a new one unless it is given."""
        subcluster = subcluster or Subcluster.new()
        members = [self.peer(subcluster) for _ in range(count)]
        for member in members:
            member.join(entry or self.entry)
        return members

    def crowd(self, addresses: Iterable[str], subcluster: Subcluster) -> Crowd:
        """Many peers of one attacker that have joined a subcluster."""
        crowd = Crowd(addresses, [(self.entry.address, self.entry.port)])
        self._stack.callback(crowd.close)
        crowd.connect()
        crowd.say(lambda peer_id, endpoint: join_of(peer_id, endpoint, subcluster))
        self.settle()
        return crowd

    def forge(self, source: Endpoint, packets: Iterable[Packet]) -> None:
        """Sends packets that claim to come from `source`. Returns when all are handled."""
        self.flood((source, packet.encode()) for packet in packets)

    def flood(self, datagrams: Iterable[tuple[Endpoint, bytes]]) -> None:
        """The same with a source for each datagram. Waits often, so that the kernel loses none."""
        target = self.entry.address, self.entry.port
        for count, (source, data) in enumerate(datagrams, 1):
            self._forger.send(source, target, data)
            if count % UNREAD_MAX == 0:
                self.settle()
        self.settle()

    def settle(self) -> None:
        """Returns when the node has handled everything that was sent to it until now."""
        self._witness.ping(self.entry)
