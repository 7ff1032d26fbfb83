"""Nodes and application peers with default timers, on simulated links of 40 ms round trip."""

import ipaddress
import itertools
from array import array

from srpnode.core import codec, node
from srpnode.sim import quantiles
from srpnode.sim.links import Links
from srpnode.sim.world import World
from tests.support.core.world import CLUSTER, PROGRAM, SMALL, SUB, named

FULL_CONE, ADDRESS_RESTRICTED, PORT_RESTRICTED, SYMMETRIC = 1, 2, 3, 4
NODES, PEERS, OTHERS = range(3)  # groups, whose traffic is counted
STEP_S = 0.05
HEADER_BYTES = 28
DAY_S = 86_400


class Internet:
    def __init__(self, nodes=2, loss=0.0, seed=1, **settings):
        latency = array("q", [20_000] * (quantiles.KNOTS + 1))
        self.world = World(seed, Links(latency=latency, jitter=50, loss=round(loss * 1e6)))
        self.numbers = itertools.count()
        self.nodes = [self.world.add_host(NODES) for _ in range(nodes)]
        self.entries = [(*self.world.endpoint(host), named(f"{host}")) for host in self.nodes]
        for host in self.nodes:
            self.start(host, nat_type=31, address=self.world.endpoint(host)[0], **settings)

    def restart(self, host, **settings):
        """Starts a node again, with nothing but its peer ID."""
        self.world.stop(host)
        self.start(host, nat_type=31, address=self.world.endpoint(host)[0], **settings)

    def gauges(self, host):
        data = bytearray(node.GAUGES_BYTES)
        self.world.node(host).run_command(node.GAUGES, data)
        return node.unpack_gauges(data)

    def start(self, host, **settings):
        identity = named(f"{host}"), self.world.draw_bytes(32)
        self.world.start(host, identity, **{**SMALL, "indexed_peers": self.entries, **settings})

    def peer(self, nat=PORT_RESTRICTED, *, box=None, group=PEERS, cluster=CLUSTER, **settings):
        rooms = settings.pop("rooms", [SUB])
        box = self.world.add_box(nat) if box is None else box
        host = self.world.add_host(group, box, subscribed=True)
        self.world.take_events(host)
        self.start(
            host,
            join=[(cluster, room) for room in rooms],
            **{**PROGRAM, "nat_type": 0, "attempts": 64, **settings},
        )
        return Application(self, host, cluster, rooms[0])

    def pair(self, ours=PORT_RESTRICTED, theirs=PORT_RESTRICTED):
        pair = self.peer(ours), self.peer(theirs)
        self.wait(10)
        return pair

    def wait(self, seconds):
        self.world.run(self.world.now_us + round(seconds * 1e6))

    def restrict(self, host, others, max_bytes=0):
        for other in others:
            self.world.restrict(host, other, max_bytes)
            self.world.restrict(other, host, max_bytes)

    def longest_gap_s(self, sender, receiver, seconds):
        """Streams in one direction. Returns the longest time without an arrival."""
        gap = longest = 0
        for _ in range(round(seconds / STEP_S)):
            sender.stream(receiver)
            self.wait(STEP_S)
            gap = 0 if receiver.take("stream") else gap + STEP_S
            longest = max(longest, gap)
        return longest

    def megabytes_a_day(self, each_second=lambda: None, seconds=1200):
        """IP traffic in both directions for one peer of the group PEERS, after a warm-up."""
        totals = []
        for _ in range(2):
            for _ in range(seconds):
                each_second()
                self.wait(1)
            t = self.world.traffic(PEERS)
            headers = HEADER_BYTES * (t["sent"] + t["received"])
            totals.append(t["sent_bytes"] + t["received_bytes"] + headers)
        return (totals[1] - totals[0]) / seconds * DAY_S / 1e6 / self.world.count_on(PEERS)


class Application:
    def __init__(self, internet, host, cluster, room=SUB):
        self.room = room
        self.internet, self.host, self.cluster = internet, host, cluster
        self.id = named(f"{host}")
        self.events = []
        self.paths = {}

    def command(self, kind, data=b""):
        return self.internet.world.command(self.host, kind, data)

    def count(self, name):
        return self.internet.world.node(self.host).counters()[name]

    def offer_local_address(self, prefix=8):
        address, port = self.internet.world.endpoint(self.host)
        subnets = [(str(ipaddress.ip_address(address)), prefix)]
        self.command(node.INTERFACES, node.pack_interfaces(port, subnets))

    def encode(self, kind, size, **fields):
        """A new datagram of this size."""
        fields |= {"cluster_id": self.cluster, "subcluster_id": self.room, "sig": bytes(64)}
        fields |= dict.fromkeys(("previous_id", "next_id", "usr1", "usr2"), bytes(32))
        size -= len(codec.encode(kind, message=b"x", **fields)) - 1
        return codec.encode(kind, message=next(self.internet.numbers).to_bytes(size), **fields)

    def stream(self, to, size=500):
        return self.command(node.STREAM, self.encode(codec.STREAM, size, usr3=to.id, usr4=self.id))

    def publish(self, size=500):
        return self.command(node.PUBLISH, self.encode(codec.PUBLISH, size))

    def take(self, kind):
        """Removes the events of a kind, and returns them."""
        for event in node.unpack_events(self.internet.world.take_events(self.host)):
            self.events.append(event)
            if event[0] in ("join", "path"):
                direct, (address, _) = event[-2:]
                self.paths[event[1]] = node.addresses.path_to(address) if direct else "relay"
            elif event[0] == "leave":
                self.paths.pop(event[1], None)
        taken = [event for event in self.events if event[0] == kind]
        self.events = [event for event in self.events if event[0] != kind]
        return taken

    def path_to(self, other):
        self.take("path")
        return self.paths.get(other.id)
