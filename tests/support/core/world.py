"""One Node and the peers around it. Tests send datagrams to the node, and see all that it sends.

The clock stands still until a test moves it with `World.advance` or `World.pass_time`. In
`World.advance`, peers that are `alive` answer the node's pings. They do nothing else by themselves.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from srpnode.core import codec, node
from tests.support.core import inside
from tests.support.wire import summaries

MAIN, PROBE = 0, 1
NODE_ID = hashlib.sha256(b"the node").digest()
NODE_ADDRESS = "203.0.113.5"
NODE_PORT, NODE_PROBE_PORT = 3511, 3513
START_US = 1_000_000_000
START_MS = 1_700_000_000_000
MARK_RELAYS = 16
KEEP_ALIVE = 30.0

# Small tables: a World costs some megabytes and is made in a millisecond.
SMALL: dict[str, Any] = {
    "peers": 512,
    "gate_entries": 4096,
    "networks": 1024,
    "parked": 64,
    "return_routes": 256,
    "sync_jobs": 64,
    "queue_datagrams": 4096,
    "cache_max_bytes": 1_000_000,
    "unvalidated_per_second": 0,
}

# Further settings for the peer of a program.
PROGRAM: dict[str, Any] = {
    "is_client": True,
    "event_bytes": 32_768,
    "attempts": 8,
    "subclusters": 16,
    "unsent": 64,
}

Endpoint = tuple[str, int]


def number(address: str) -> int:
    """An IPv4 address as a number, for Node."""
    return int.from_bytes(bytes(int(part) for part in address.split(".")), "big")


def named(text: str) -> bytes:
    """32 bytes made from a name: the id of a peer, a cluster or a packet."""
    return hashlib.sha256(text.encode()).digest()


CLUSTER, SUB = named("cluster"), named("sub")


@dataclass(frozen=True)
class Sent:
    """A datagram that the node sent."""

    data: bytes
    to: Endpoint
    local: str
    socket: int

    @cached_property
    def frame(self) -> codec.Frame:
        return codec.decode(self.data)

    @property
    def type(self) -> int | None:
        """None for a datagram that is too short to have a type."""
        return self.data[4] if len(self.data) > 4 else None

    @cached_property
    def message(self) -> dict[str, Any]:
        return dict(codec.read_message(self.data))


def with_cookie(data: bytes, pong: Sent) -> bytes:
    """The datagram with the cookie of a pong."""
    clock = slice(7, 11)
    return data[: clock.start] + pong.data[clock] + data[clock.stop :]


def only(sent: list[Sent], *types: int) -> list[Sent]:
    """The datagrams of these packet types."""
    return [item for item in sent if item.type in types]


@dataclass
class Peer:
    """A peer: its endpoint, its peerId, and functions that make its datagrams."""

    address: str
    port: int = 9000
    peer_id: bytes = b""
    nat_type: int = 31
    cluster: bytes | None = CLUSTER
    subcluster: bytes | None = None
    alive: bool = True
    uptime_ms: float | None = None  # in its pongs
    cookie: int = 1  # in its pongs. 1: none
    traits: int | None = None  # in its pongs
    mark: int = 0  # follows the traits in its pongs
    wish: bytes | None = None  # usr4 of its pongs, if they have no traits
    join_key: str | None = None  # in its joins. The reference peer 0.5.4 has none
    received: list[Sent] = field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.peer_id:
            self.peer_id = named(f"{self.address}:{self.port}")

    @property
    def endpoint(self) -> Endpoint:
        return self.address, self.port

    def ping(self, *, bare: bool = False, subcluster: bool = False, **message: Any) -> bytes:
        """A ping like those of the reference peer. bare: only with its peerId and `message`."""
        common = {} if bare else {"uptime": 30000, "timestamp": START_MS}
        return codec.encode(
            codec.PING,
            cluster_id=None if bare else self.cluster,
            subcluster_id=self.subcluster if subcluster else None,
            message=codec.write_message(
                {"requesterPeerId": self.peer_id.hex(), **common, **message}
            ),
        )

    def connection_ping(self, **message: Any) -> bytes:
        """The ping that a client sends when it knows its NAT type."""
        return self.ping(
            subcluster=True, **{"isConnection": True, "natType": self.nat_type, **message}
        )

    def pong(self, ping: Sent, **message: Any) -> bytes:
        """The answer to a ping of the node."""
        answer: dict[str, Any] = {
            "requesterPeerId": ping.message["requesterPeerId"],
            "responderPeerId": self.peer_id.hex(),
            "pingId": ping.message["pingId"],
            "natType": self.nat_type,
            "isReflection": True,
        }
        if self.uptime_ms is not None:
            answer["uptime"] = self.uptime_ms
        answer.update(message)
        text = codec.write_message(answer)
        if self.traits is None:
            return codec.encode(codec.PONG, clock=self.cookie, usr4=self.wish, message=text)
        packet_id = bytes(20) + b"srp1" + bytes([self.traits, self.mark]) + START_MS.to_bytes(6)
        return codec.encode(codec.PONG, clock=self.cookie, packet_id=packet_id, message=text)

    def join(
        self, *, hops: int = 1, packet_id: bytes | None = None, clock: int = 1, **message: Any
    ) -> bytes:
        """A join with its true endpoint. `message` replaces keys. None removes a key."""
        claim: dict[str, Any] = {
            "requesterPeerId": self.peer_id.hex(),
            "natType": self.nat_type,
            "address": self.address,
            "port": self.port,
            "key": self.join_key,
        }
        claim.update(message)
        claim = {key: value for key, value in claim.items() if value is not None}
        return codec.encode(
            codec.JOIN,
            hops=hops,
            clock=clock,
            packet_id=packet_id,
            cluster_id=self.cluster,
            subcluster_id=self.subcluster,
            message=codec.write_message(claim),
        )

    def intro(
        self,
        about: Peer,
        *,
        subcluster: bytes | None = None,
        hops: int = 1,
        wall_ms: int = START_MS,
    ) -> bytes:
        """An introduction that describes another peer, on behalf of a subcluster."""
        message = {
            "requesterPeerId": about.peer_id.hex(),
            "responderPeerId": self.peer_id.hex(),
            "natType": about.nat_type,
            "address": about.address,
            "port": about.port,
        }
        return codec.encode(
            codec.INTRO,
            hops=hops,
            cluster_id=self.cluster,
            subcluster_id=SUB if subcluster is None else subcluster,
            usr1=str(wall_ms).encode(),
            message=codec.write_message(message),
        )

    def publish(
        self, message: bytes, *, hops: int = 1, ttl: int = codec.TTL_MS, **fields: Any
    ) -> bytes:
        """A packet for its cluster. `fields` are further arguments of codec.encode()."""
        values: dict[str, Any] = {
            "packet_id": codec.sha256(message),
            "cluster_id": self.cluster,
            "subcluster_id": self.subcluster,
            "usr1": codec.sha256(b"event"),
        }
        values.update(fields)
        return codec.encode(codec.PUBLISH, hops=hops, ttl=ttl, message=message, **values)

    def query(self, packet_id: bytes, query_id: bytes, wall_ms: int, *, hops: int = 1) -> bytes:
        """A query for one packet."""
        return codec.encode(
            codec.QUERY,
            hops=hops,
            cluster_id=self.cluster,
            usr1=str(wall_ms).encode(),
            usr3=query_id,
            usr4=b"1",
            message=b'{"packetId":"' + packet_id.hex().encode() + b'"}',
        )

    def stream(self, to: bytes, message: bytes, *, hops: int = 0) -> bytes:
        """A packet for one peer, to be forwarded."""
        return codec.encode(
            codec.STREAM,
            hops=hops,
            cluster_id=self.cluster,
            subcluster_id=self.subcluster,
            packet_id=codec.sha256(message),
            usr3=to,
            usr4=self.peer_id,
            message=message,
        )

    def summary(self, ids: list[bytes], prefix: str = "", *, wall_ms: int = START_MS) -> bytes:
        """A sync packet: the summary of these ids below the prefix."""
        return self.sync(
            summaries.encode(prefix, *summaries.summarize(ids, prefix)), wall_ms=wall_ms
        )

    def sync(self, message: bytes, *, wall_ms: int = START_MS) -> bytes:
        return codec.encode(codec.SYNC, usr4=str(wall_ms).encode(), message=message)


class World:
    """A node, its time, and the peers that it can reach."""

    def __init__(self, *, siblings: tuple[Peer, ...] = (), **settings: Any) -> None:
        arguments: dict[str, Any] = {
            **SMALL,
            "peer_id": NODE_ID,
            "seed": bytes(32),
            "address": number(NODE_ADDRESS),
            "port": NODE_PORT,
            "probe_port": NODE_PROBE_PORT,
            "mono_us": START_US,
            "wall_ms": START_MS,
            "keep_alive": KEEP_ALIVE,
            "deferred_joins": 64,
            "indexed_peers": [(number(peer.address), peer.port, peer.peer_id) for peer in siblings],
        }
        arguments.update(settings)
        self.arguments = arguments
        self.node = inside.HandDriven(**arguments)
        self.keep_alive: float = arguments["keep_alive"]
        self.address = inside.text_of(arguments["address"] or number(NODE_ADDRESS))
        self.mono_us: int = arguments["mono_us"]
        self.wall_ms: int = arguments["wall_ms"]
        self.peers: dict[Endpoint, Peer] = {peer.endpoint: peer for peer in siblings}
        self.answers: list[tuple[int, Peer, Sent]] = []  # pongs on their way

    # --- time

    def pass_time(self, seconds: float) -> None:
        """Moves the clocks, without a tick."""
        self.mono_us += round(seconds * 1e6)
        self.wall_ms += round(seconds * 1e3)

    def next_due_us(self) -> int:
        return self.node.next_due_us()

    def tick(self) -> list[Sent]:
        self.node.tick(self.mono_us, self.wall_ms)
        return self.take()

    def advance(self, seconds: float) -> list[Sent]:
        """Moves the clocks, with ticks. Living peers answer after 20 ms. Returns the output."""
        end = self.mono_us + round(seconds * 1e6)
        sent: list[Sent] = []
        answers = self.answers
        while True:
            due = max(self.next_due_us(), self.mono_us)
            if answers:
                due = min(due, answers[0][0])
            if due > end:
                break
            self.pass_time((due - self.mono_us) / 1e6)
            new = []
            while answers and answers[0][0] <= self.mono_us:
                _, peer, ping = answers.pop(0)
                new += self.send(peer, peer.pong(ping), follow=False)
            new += self.tick()
            for item in only(new, codec.PING):
                asked = self.peers.get(item.to)
                if asked is not None and asked.alive:
                    answers.append((self.mono_us + 20_000, asked, item))
            sent += new
            if due == self.mono_us and self.next_due_us() <= self.mono_us:
                self.pass_time(0.001)
        self.pass_time((end - self.mono_us) / 1e6)
        return sent

    # --- traffic

    def take(self) -> list[Sent]:
        return self.deliver([Sent(*item) for item in self.node.take()])

    def deliver(self, sent: list[Sent]) -> list[Sent]:
        for item in sent:
            if item.to in self.peers and item.socket == MAIN:
                self.peers[item.to].received.append(item)
        return sent

    def send(
        self,
        source: Peer | Endpoint,
        data: bytes,
        *,
        socket: int = MAIN,
        local: str = "",
        follow: bool = False,
    ) -> list[Sent]:
        """Sends the node one datagram. Returns its output.

        follow    the source answers pings of the node, and the output includes the result
        """
        endpoint = source.endpoint if isinstance(source, Peer) else source
        self.node.receive(
            data,
            endpoint,
            local or self.address,
            socket,
            mono_us=self.mono_us,
            wall_ms=self.wall_ms,
        )
        sent = self.take()
        if follow and isinstance(source, Peer):
            for ping in only(sent, codec.PING):
                if ping.to == source.endpoint:
                    sent += self.send(source, source.pong(ping), follow=False)
        return sent

    def prove(self, peer: Peer) -> Peer:
        """Validates a peer: it pings the node, and answers the node's ping."""
        self.peers[peer.endpoint] = peer
        if (self.view(peer) or {}).get("validated"):
            return peer
        before = self.count("validations")
        self.send(peer, peer.ping(), follow=True)
        assert self.count("validations") == before + 1, self.changed({})
        return peer

    def connect(self, peer: Peer) -> Peer:
        """Validates a peer, connects it, and makes it a member of its subcluster."""
        self.prove(peer)
        self.send(peer, peer.connection_ping())
        if peer.cluster is not None:
            inside.make_member(self.node, peer.endpoint, peer.cluster, peer.subcluster)
        assert self.known(peer)["connected"]
        return peer

    def connect_many(self, count: int, *, network: str = "198.51.100", **values: Any) -> list[Peer]:
        """Connects `count` peers with different addresses."""
        return [self.connect(Peer(f"{network}.{i + 1}", **values)) for i in range(count)]

    # --- state of the node

    def counters(self) -> dict[str, int]:
        return self.node.counters()

    def count(self, name: str) -> int:
        return self.node.counters()[name]

    def changed(self, before: dict[str, int]) -> dict[str, int]:
        """The counters that grew since `before`, and their growth."""
        return {
            name: value - before.get(name, 0)
            for name, value in self.counters().items()
            if value != before.get(name, 0)
        }

    def drops(self, before: dict[str, int]) -> dict[str, int]:
        """The packets dropped since `before`, by reason."""
        return {
            name[5:]: value
            for name, value in self.changed(before).items()
            if name.startswith("drop_")
        }

    def view(self, peer: Peer | Endpoint) -> dict[str, Any] | None:
        """The node's row for an endpoint, as `srpnode peers` shows it, or None."""
        endpoint = peer.endpoint if isinstance(peer, Peer) else peer
        rows: list[dict[str, Any]] = self.node.peers()
        return next((row for row in rows if (row["address"], row["port"]) == endpoint), None)

    def known(self, peer: Peer | Endpoint) -> dict[str, Any]:
        """The node's row for an endpoint that it must know."""
        view = self.view(peer)
        assert view is not None, "not known"
        return view

    def holder(self, peer_id: bytes) -> Endpoint | None:
        """The endpoint of the peer with this peerId."""
        for row in self.node.peers():
            if row["peerId"] == peer_id.hex():
                return row["address"], row["port"]
        return None

    def cached(self) -> int:
        packets: int = self.node.gauges()["cache_packets"]
        return packets


def linked_to(remotes, **settings):
    world = World(**settings)
    for peer in remotes:
        world.peers[peer.endpoint] = peer
        entry = node.pack_bootstrap(*peer.endpoint, peer.peer_id)
        world.node.run_command(node.ADD_BOOTSTRAP, bytearray(entry))
    return world


def client(**settings: Any) -> World:
    """A peer of an application that joined one subcluster."""
    world = World(**{**PROGRAM, **settings})
    world.node.join(CLUSTER, SUB)
    return world
