"""Instructions that single datagrams cost, by the size of the tables: python -m tests.core.cost"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from srpnode.config.schema import RULES_MAX, Access, Application
from srpnode.core import codec, node
from srpnode.daemon.node.applications import pack_settings
from srpnode.daemon.node.rules import CORE_PREFIXES, pack_rules
from tests.support.core import inside
from tests.support.core.world import MAIN, START_MS, START_US, Peer, World, named, number

FIRST = number("11.0.0.1")
CLUSTERS = 40


@dataclass(frozen=True)
class Size:
    """How much a node holds."""

    peers: int
    packets: int  # of about a kilobyte; 0: the cache is empty
    cache_bytes: int = 16_000_000
    lists: str = ""  # a key of FULL_LISTS

    def __str__(self) -> str:
        return f"{self.peers} peers, {self.packets} packets {self.lists}"


SMALL = [Size(1, 0), Size(1000, 0), Size(1000, 1000)]
LARGE = [Size(100_000, 0), Size(100_000, 13_000)]
FULL = [  # each insertion ejects another packet
    Size(1000, 500, 400_000),
    Size(100_000, 16_000),
    Size(1000, 400_000, 256_000_000),
]


def peer_at(i: int, count: int) -> Peer:
    """One of a crowd, by its number."""
    i %= count
    address = FIRST + i
    text = ".".join(str(address >> shift & 255) for shift in (24, 16, 8, 0))
    cluster = (i % min(CLUSTERS, count)).to_bytes(4, "little") + b"\7" * 28
    return Peer(text, 9000, peer_id=address.to_bytes(4, "little") + b"\1" * 28, cluster=cluster)


def similar_ids(count):
    """Cluster IDs as applications write them, which differ only in the middle."""
    return [(b"com.example.app%d" % i).ljust(32, b"\0").hex() for i in range(count)]


SERVED = [peer_at(i, CLUSTERS).cluster.hex() for i in range(CLUSTERS)]
FULL_LISTS = {
    "rooms": {"deny_clusters": [named(str(i))[:8].hex() for i in range(RULES_MAX)]},
    "clusters": {"allow_clusters": [*similar_ids(RULES_MAX - CLUSTERS), *SERVED]},
    "applications": {"allow_clusters": [*similar_ids(63 - CLUSTERS), *SERVED]},
}


def fill_lists(world, lists):
    """Adds as many prefixes as fit. They lie on both sides of the peers, and none can be merged."""
    prefixes = [f"{10 + i % 2 * 3}.{i // 256}.{i % 256}.7/32" for i in range(CORE_PREFIXES - 1)]
    access = Access(deny_prefixes=prefixes, **FULL_LISTS[lists])
    world.node.run_command(node.RULES, bytearray(pack_rules(access, "127.64.0.0/10")))
    if lists == "applications":
        applications = [Application(each, cluster_id=each) for each in access.allow_clusters]
        world.node.run_command(node.APPLICATIONS, bytearray(pack_settings(applications)))


def world_of(size: Size) -> World:
    """A node with these numbers of peers and packets."""
    world = World(
        peers=max(size.peers, 2),
        cache_max_bytes=size.cache_bytes,
        gate_entries=65_536,
        networks=65_536,
        unvalidated_per_second=0,
        replicated_per_minute=0,
        sync_per_minute=0,
        cross_cluster_per_minute=0,
        control_per_minute=0,
        introductions=2,
        separate_rooms=False,  # a publish then always has three receivers
        prefixes=CORE_PREFIXES,
    )
    if size.lists:
        fill_lists(world, size.lists)
    made = inside.crowd(
        world.node, size.peers, FIRST, min(CLUSTERS, size.peers), START_US, START_MS
    )
    assert made == size.peers
    world.take()
    for first in range(0, size.packets, 500):
        batch = []
        for i in range(first, min(first + 500, size.packets)):
            peer = peer_at(i, size.peers)
            batch.append(
                (peer.publish(b"%08d" % i + bytes(800)), number(peer.address), peer.port, MAIN)
            )
        inside.receive_batch(world.node, batch, world.mono_us, world.wall_ms)
    # The first ping also writes what all pongs of its millisecond have in common.
    peer = peer_at(0, size.peers)
    batch = [(peer.connection_ping(), number(peer.address), peer.port, MAIN)]
    inside.receive_batch(world.node, batch, world.mono_us, world.wall_ms)
    return world


def datagrams(
    world: World, size: Size, samples: int
) -> Iterator[tuple[str, Peer, bytes, list[tuple[bytes, int, int, int]]]]:
    """(kind, sender, datagram, datagrams to handle before it) for each kind."""
    for i in range(samples):
        at = i * 7919 + 1
        peer, other = peer_at(at, size.peers), peer_at(at + 2, size.peers)
        yield "ping", peer, peer.connection_ping(pingId="0123456789ab"), []
        fresh = peer.publish(b"fresh %d" % i + bytes(800))
        yield "publish", peer, fresh, []
        yield "duplicate", peer, fresh, [(fresh, number(other.address), other.port, MAIN)]
        if size.peers == 1:
            continue
        yield "stream", peer, peer.stream(other.peer_id, bytes(800)), []
        yield "question", peer, peer.query(named("unknown"), named(f"q {i}"), world.wall_ms), []
        if i == 0:
            yield "join", peer, peer.join(), []
        if size.packets:
            held = codec.sha256(b"%08d" % (size.packets // 2 + i) + bytes(800))
            yield "answer", peer, peer.query(held, named(f"a {i}"), world.wall_ms), []
        source = Peer(f"12.0.0.{i + 1}")
        yield "unvalidated", source, source.connection_ping(), []


def measure(size: Size, kinds: set[str] | None = None, samples: int = 2) -> dict[str, float]:
    """Mean instructions of each kind of datagram. Raises OSError where no child can be traced."""
    world = world_of(size)
    costs: dict[str, list[int]] = {}
    for what, peer, data, before in datagrams(world, size, samples):
        if kinds is not None and what not in kinds:
            continue
        batch = [(data, number(peer.address), peer.port, MAIN)]
        steps = inside.instructions(world.node, before + batch, world.mono_us, world.wall_ms)
        if before:
            steps -= inside.instructions(world.node, before, world.mono_us, world.wall_ms)
        costs.setdefault(what, []).append(steps)
    return {what: sum(values) / len(values) for what, values in costs.items()}


if __name__ == "__main__":
    for size in [*SMALL, *LARGE, *FULL, *(Size(1000, 0, lists=name) for name in FULL_LISTS)]:
        print(
            f"{size!s:32}", "  ".join(f"{what} {cost:.0f}" for what, cost in measure(size).items())
        )
