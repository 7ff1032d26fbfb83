"""A Node from outside: its time, its events, what it refuses, and what it packs."""

from __future__ import annotations

from typing import Any

import pytest

from srpnode.core import node as core
from srpnode.core.node import Node
from tests.support.core import inside
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_ID,
    START_US,
    SUB,
    Peer,
    World,
    client,
    named,
    number,
)

# --- construction ---


@pytest.mark.parametrize(
    "setting",
    [
        {"peers": 0},
        {"peers": 1_000_001},
        {"cache_max_bytes": 4095},
        {"event_bytes": 2047},
        {"spare_peers": 65_537},
        {"keep_alive": 0.0},
        {"keep_alive": 3601.0},
        {"gate_entries": 2**28 + 1},
        {"publish_fan_out": 121},
        {"peer_id": b"short"},
        {"seed": b"short"},
        {"indexed_peers": [(1, 1, b"short")]},
        {"indexed_peers": [(1, 3511, named("a")), (1, 3511, named("b"))]},
        {"indexed_peers": [(1, 3511, named("a")), (2, 3511, named("a"))]},
    ],
)
def test_impossible_settings_are_refused(setting: dict[str, Any]) -> None:
    with pytest.raises(ValueError):  # noqa: PT011
        Node(**{"peer_id": NODE_ID, "seed": bytes(32), **setting})


def test_unknown_limits_are_errors() -> None:
    with pytest.raises(TypeError, match="replicated_per_minut"):
        World().node.set_limits(replicated_per_minut=1)


def test_our_own_entry_among_the_configured_peers_is_passed_over() -> None:
    """The same list can be given to every node in it."""
    others = [(number("203.0.113.5"), 3511, NODE_ID), (number("203.0.113.6"), 3511, named("b"))]
    world = World(indexed_peers=others)
    assert [row["peerId"] for row in world.node.peers()] == [named("b").hex()]


def test_the_smallest_tables_work() -> None:
    """What the simulator gives its many peers: full tables are counted, never overrun."""
    world = client(
        peers=8, spare_peers=0, clusters=4, gate_entries=16, networks=8, parked=1, return_routes=8,
        sync_jobs=1, deferred_joins=1, queue_datagrams=64, queue_bytes=4096, cache_max_bytes=4096,
        subclusters=1, unsent=1, event_bytes=2048, attempts=1,
    )  # fmt: skip
    with pytest.raises(OSError, match="refused"):
        world.node.join(named("cluster"), named("another"))
    for i in range(20):
        peer = Peer(
            f"198.51.{i}.7", cluster=named(f"cluster {i % 7}") if i % 2 else CLUSTER, subcluster=SUB
        )
        world.peers[peer.endpoint] = peer
        for data in (peer.ping(), peer.connection_ping(), peer.join()):
            world.send(peer, data, follow=True)
        for n in range(20):
            world.send(peer, peer.publish(b"%d" % n + peer.peer_id * 25))
        inside.check(world.node)
    world.advance(5 * KEEP_ALIVE)
    inside.check(world.node)
    gauges = world.node.gauges()
    assert gauges["peers"] == 8
    assert gauges["clusters"] <= 4
    assert 0 < gauges["cache_bytes"] <= 4096
    assert world.count("drop_peers_full") > 0
    assert world.count("drop_events_full") > 0


# --- ticks ---


@pytest.mark.parametrize(("peers", "most"), [(0, 30), (5, 2000)])
def test_a_node_asks_for_few_ticks(peers: int, most: int) -> None:
    """In ten minutes; and never for one in the past."""
    world = World()
    for peer in world.connect_many(peers):
        world.send(peer, peer.publish(peer.peer_id))
    world.tick()
    ticks = 0
    while world.mono_us < START_US + 600_000_000:
        due = world.node.next_due_us()
        assert due > world.mono_us
        world.pass_time((due - world.mono_us) / 1e6)
        for item in world.tick():
            peer = world.peers[item.to]
            world.send(peer, peer.pong(item)) if item.type == 1 else None
        ticks += 1
    assert ticks <= most


def test_work_is_spread_after_an_hour_without_ticks() -> None:
    """A driver that slept for an hour: the silent are dropped, and the work is spread."""
    world = World()
    world.connect_many(100)
    world.pass_time(3600)
    most = 0
    for _ in range(100):
        most = max(most, len(world.tick()))
        world.pass_time(0.01)
    assert most <= 256
    inside.check(world.node)


@pytest.mark.parametrize("keep_alive", [0.05, 1.0, 3600.0])
def test_any_keep_alive_works(keep_alive: float) -> None:
    world = World(keep_alive=keep_alive)
    peers = world.connect_many(10)
    world.advance(10 * keep_alive)
    assert world.node.gauges()["connected"] == 10 or keep_alive < 1
    for peer in peers:
        peer.alive = False
    world.advance(6 * keep_alive)
    assert world.node.gauges()["peers"] == 0


# --- events ---


def test_an_operator_hears_what_happened() -> None:
    """Oldest first. A full ring keeps what it has, and counts the rest."""
    world = World(event_bytes=8192)
    peer = world.connect(Peer("198.51.100.7", alive=False))
    events = world.node.events()
    assert [event["event"] for event in events] == ["validated", "connected"]
    assert {(event["address"], event["port"], event["peerId"]) for event in events} == {
        (*peer.endpoint, peer.peer_id.hex())
    }
    world.advance(6 * KEEP_ALIVE)
    assert [event["event"] for event in world.node.events()] == ["gone"]
    world.connect_many(200)
    events = world.node.events()
    assert events[0]["address"] == "198.51.100.1"
    assert len(events) + world.count("drop_events_full") == 400
    assert len(events) >= 40


@pytest.mark.parametrize("position", [0, 1, 2**31, 2**32 - 1, 2**32 - 1000, 2**32 - 19_999])
@pytest.mark.parametrize("size", [2048, 4096, 20_000])
def test_events_are_whole_after_any_number_of_bytes(position: int, size: int) -> None:
    """Four billion later the counts of the ring wrap."""
    world = client(event_bytes=size)
    sender = world.connect(Peer("198.51.100.7"))
    world.node.app_events()
    inside.wind_events(world.node, position)
    for i in range(200):
        data = sender.stream(NODE_ID, b"%d" % i + bytes(i * 3))
        world.send(sender, data)
        assert world.node.app_events() == [("stream", data, sender.endpoint)]


def test_a_program_that_does_not_listen_loses_the_newest_packets() -> None:
    world = client(event_bytes=4000)
    sender = world.connect(Peer("198.51.100.7"))
    world.node.app_events()
    sent = [sender.stream(NODE_ID, b"%d" % i + bytes(500)) for i in range(50)]
    for data in sent:
        world.send(sender, data)
    packets = [packet for _, packet, _ in world.node.app_events()]
    assert packets == sent[: len(packets)]
    assert world.count("drop_events_full") == 50 - len(packets) > 0


def test_a_program_that_is_behind_hears_of_quiet_networks() -> None:
    world = client(event_bytes=2 << 20)  # half of it holds the burst that one network may add
    loud, quiet = world.connect(Peer("198.51.100.7")), world.connect(Peer("203.0.113.7"))
    world.node.app_events()
    for i in range(5000):
        world.send(loud, loud.stream(NODE_ID, b"%d" % i + bytes(500)))
    data = quiet.stream(NODE_ID, b"hello")
    world.send(quiet, data)
    assert world.node.app_events()[-1] == ("stream", data, quiet.endpoint)


# --- what is packed for another thread ---


def test_a_large_table_of_peers_arrives_in_several_answers() -> None:
    """The table is read in slices; all of it arrives, each peer once."""
    world = World(peers=500)
    peers = world.connect_many(200)
    rows = world.node.peers()
    assert sorted((row["address"], row["port"]) for row in rows) == sorted(
        peer.endpoint for peer in peers
    )


@pytest.mark.parametrize(
    ("pack", "values", "error"),
    [
        (core.pack_limits, {"nonsense": 1}, TypeError),
        (core.pack_limits, {"introductions": -1}, ValueError),
        (core.pack_limits, {"introductions": 2**64}, ValueError),
        (core.pack_rules, {"prefixes": [("198.51.100.0", -1, True)]}, ValueError),
        (core.pack_rules, {"prefixes": [("198.51.100.0", 33, True)]}, ValueError),
        (core.pack_rules, {"clusters": [bytes(32)] * 257}, ValueError),
        (core.pack_rules, {"clusters": [b"short"]}, ValueError),
        (core.pack_address, {"text": "1.2.3"}, ValueError),
        (core.pack_address, {"text": "1.2.3.999"}, ValueError),
        (core.pack_address, {"text": "host"}, ValueError),
    ],
)
def test_values_out_of_range_are_refused(
    pack: Any, values: dict[str, Any], error: type[Exception]
) -> None:
    with pytest.raises(error):
        pack(**values)


def test_a_greeting_finds_a_peer_from_before_a_restart() -> None:
    world = World()
    peer = world.peers[("198.51.100.7", 9000)] = Peer("198.51.100.7")
    world.node.ask(core.GREET, core.pack_endpoint(*peer.endpoint))
    (ping,) = world.take()
    assert ping.to == peer.endpoint
    world.send(peer, peer.pong(ping))
    assert world.known(peer)["validated"]
