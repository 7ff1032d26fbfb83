"""Simulates what further servers do to the traffic of each: python -m bench.federation

The clients, their rooms and their events stay the same. The servers are either groups of one, with
each room at a random group as in docs/server/federation.md, or one federation. There each client
lists two servers, as a URL does. Each identity has its own address here, so the others take it for
a server, and send more copies than bench.link counts.
"""

import random
from functools import partial
from statistics import mean
from typing import NamedTuple

from srpnode.core import codec
from srpnode.core.node import ADD_BOOTSTRAP, pack_bootstrap
from srpnode.sim import scenario
from srpnode.sim.cores import introducer_settings, peer_settings
from srpnode.sim.experiment import CLUSTER, INTRODUCERS, PEERS, links_of, us
from srpnode.sim.world import World

SERVERS = 1, 2, 4, 8
IDENTITIES = 2  # of a server
LISTED_SERVERS = 2  # the default of http.servers
ROOMS = 96
MEMBERS = 5
EVENTS = 10  # in each room
EVENT_BYTES = 512
SETTLE_S = 30
PUBLISH_S = 100
WATCH_S = 10
SEED = 1
DEFAULTS = scenario.complete({"peers": {"cache_bytes": 1_000_000}})
HEADS = "servers", "arrangement", "kB/s of each server", "mean", "busiest", "delivered"

Server = list[int]  # the hosts of its identities


class Load(NamedTuple):
    bytes_per_s: list[float]  # of each server, in both directions
    delivered: float  # the share of all events and members


class Site:
    """Servers and their clients in one simulated network."""

    def __init__(self, servers: int) -> None:
        self.world = World(SEED, links_of(DEFAULTS["network"]))
        self._identities: dict[int, tuple[bytes, bytes]] = {}
        self._deliveries: list[tuple[int, int]] = []  # an event, and a host that should get it
        self.servers = [
            [self._add_host(INTRODUCERS) for _ in range(IDENTITIES)] for _ in range(servers)
        ]

    def start_group(self, group: list[Server]) -> None:
        settings = introducer_settings(DEFAULTS["introducers"])
        for server in group:
            remotes = self._list([host for other in group if other != server for host in other])
            for host in server:
                siblings = self._list(server)
                address = self.world.endpoint(host)[0]
                keys = self._identities[host]
                self.world.start(host, keys, indexed_peers=siblings, address=address, **settings)
                for remote in remotes:
                    self.world.command(host, ADD_BOOTSTRAP, pack_bootstrap(*remote))

    def start_room(self, number: int, group: list[Server], dice: random.Random) -> None:
        room = codec.sha256(b"room %d" % number)
        settings = peer_settings(DEFAULTS["peers"])
        members = [self._add_host(PEERS) for _ in range(MEMBERS)]
        for member in members:
            listed = dice.sample(group, min(LISTED_SERVERS, len(group)))
            nodes = self._list([host for server in listed for host in server])
            identity = self._identities[member]
            self.world.start(member, identity, [(CLUSTER, room)], indexed_peers=nodes, **settings)
        for event in range(EVENTS):
            at_s = SETTLE_S + PUBLISH_S * (event + number / ROOMS) / EVENTS
            self.world.at(us(at_s), partial(self._publish, room, members, members[event % MEMBERS]))

    def run(self) -> Load:
        self.world.run(us(SETTLE_S))
        before = [*map(self._count_bytes, self.servers)]
        self.world.run(us(SETTLE_S + PUBLISH_S + WATCH_S))
        after = [*map(self._count_bytes, self.servers)]
        rates = [
            (end - start) / (PUBLISH_S + WATCH_S) for start, end in zip(before, after, strict=True)
        ]
        delays_us = (self.world.delay_of(*delivery) for delivery in self._deliveries)
        return Load(rates, mean(delay is not None and delay >= 0 for delay in delays_us))

    def _add_host(self, kind: int) -> int:
        host = self.world.add_host(kind, subscribed=kind == PEERS)
        self._identities[host] = self.world.draw_bytes(32), self.world.draw_bytes(32)
        return host

    def _list(self, hosts: list[int]) -> list[tuple[int, int, bytes]]:
        return [(*self.world.endpoint(host), self._identities[host][0]) for host in hosts]

    def _publish(self, room: bytes, members: list[int], author: int) -> None:
        event = self.world.publish(author, CLUSTER, room, EVENT_BYTES)
        self._deliveries += ((event, member) for member in members if member != author)

    def _count_bytes(self, server: Server) -> int:
        counters = [node.counters() for node in map(self.world.node, server) if node]
        return sum(each["in_bytes"] + each["out_bytes"] for each in counters)


def measure(servers: int, is_federated: bool) -> Load:
    site = Site(servers)
    dice = random.Random(SEED)
    groups = [site.servers] if is_federated else [[server] for server in site.servers]
    for group in groups:
        site.start_group(group)
    for number in range(ROOMS):
        site.start_room(number, dice.choice(groups), dice)
    return site.run()


def print_row(*cells: object) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def print_load(arrangement: str, load: Load, alone: Load) -> None:
    rates = sorted(load.bytes_per_s)
    each = ", ".join(f"{rate / 1000:.0f}" for rate in rates)
    shares = (f"{rate / alone.bytes_per_s[0]:.2f}" for rate in (mean(rates), max(rates)))
    print_row(len(rates), arrangement, each, *shares, f"{100 * load.delivered:.1f} %")


def main() -> None:
    print_row(*HEADS)
    print("|---:|---|---|---:|---:|---:|")
    alone = measure(1, is_federated=False)
    print_load("one group", alone, alone)
    for arrangement, is_federated in ("groups", False), ("federation", True):
        for servers in SERVERS[1:]:
            print_load(arrangement, measure(servers, is_federated), alone)


if __name__ == "__main__":
    main()
