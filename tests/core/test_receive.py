"""Who is heard: access rules, and rates of single peers."""

from __future__ import annotations

from typing import Any

import pytest

from srpnode.core import codec
from tests.support.core import inside
from tests.support.core.world import (
    NODE_ADDRESS,
    NODE_ID,
    NODE_PORT,
    PROBE,
    START_MS,
    START_US,
    SUB,
    Peer,
    World,
    client,
    named,
    number,
    only,
)

HERE = Peer("198.51.100.7")
PING = HERE.ping()


def with_peer(**settings: Any) -> tuple[World, Peer]:
    world = World(**settings)
    return world, world.connect(Peer(*HERE.endpoint))


# --- unvalidated sources ---


@pytest.mark.parametrize(
    "data",
    [
        HERE.intro(Peer("198.51.100.8")),
        HERE.publish(b"x"),
        HERE.stream(NODE_ID, b"x"),
        HERE.summary([]),
        HERE.query(named("x"), named("q"), START_MS),
        HERE.join(hops=2),
    ],
)
def test_unvalidated_sources_may_only_ping_and_join(data: bytes) -> None:
    """A relayed join is nothing that its sender can be asked to prove."""
    world = World()
    world.connect_many(3)
    assert world.send(HERE, data) == []
    assert world.drops({}) == {"unvalidated": 1}


def test_our_own_endpoint_is_no_source() -> None:
    """Neither the advertised one, nor the one that a datagram came to: forged, or a loop."""
    for address in ("203.0.113.5", "10.0.0.1"):
        world = World()
        assert world.send((address, 3511), PING, local=address) == []
        assert world.drops({}) == {"own_source": 1}


# --- access rules ---


@pytest.mark.parametrize("allow_listed", [True, False])
def test_denied_prefixes_are_not_answered(allow_listed: bool) -> None:
    world = World()
    world.node.set_rules(("198.51.100.0", 25, allow_listed), default_allow=not allow_listed)
    assert bool(world.send(("198.51.100.7", 9000), PING)) == allow_listed
    assert bool(world.send(("198.51.100.200", 9000), PING)) != allow_listed


def test_the_first_fitting_rule_decides() -> None:
    world = World()
    addresses = ("198.51.100.7", "198.51.100.8", "203.0.113.77")
    world.node.set_rules(
        ("198.51.100.7", 32, False), ("198.51.100.0", 24, True), ("0.0.0.0", 0, False)
    )
    assert [bool(world.send((address, 9000), PING)) for address in addresses] == [
        False,
        True,
        False,
    ]
    world.node.set_rules()
    assert all(world.send((address, 9000), PING) for address in addresses)


@pytest.mark.parametrize("allow", [True, False])
def test_packets_of_denied_clusters_leave_no_trace(allow: bool) -> None:
    """Pings are answered: they belong to no cluster's traffic."""
    world = World()
    world.node.set_rules(clusters=[named("listed")], clusters_allow=allow)
    for name in ("listed", "other"):
        peer = world.connect(Peer("198.51.100.7", cluster=named(name)))
        before = world.counters()
        world.send(peer, peer.publish(name.encode()))
        world.send(peer, peer.join())
        refused = (name == "listed") != allow
        assert world.drops(before) == ({"denied_cluster": 2} if refused else {})
    assert world.cached() == 1


def test_packets_without_a_cluster_are_no_way_around_a_list_of_allowed_ones() -> None:
    world = World()
    world.node.set_rules(clusters=[named("listed")], clusters_allow=True)
    peer = world.connect(Peer("198.51.100.7", cluster=None))
    before = world.counters()
    world.send(peer, peer.publish(b"x"))
    assert world.drops(before) == {"denied_cluster": 1}
    assert world.cached() == 0


# --- rates ---


def publishes(world: World, peer: Peer, count: int) -> int:
    """A peer publishes `count` new packets. Returns how many the node accepts."""
    before = world.count("in_publish")
    for _ in range(count):
        world.send(peer, peer.publish(b"packet %d" % world.count("in_datagrams")))
    return world.count("in_publish") - before


def limited(replicated_per_minute: int, **settings: Any) -> tuple[World, Peer]:
    """All peers together have one packet above their limits."""
    return with_peer(
        replicated_per_minute=replicated_per_minute, introducer_per_minute=1, **settings
    )


def test_publishes_and_joins_share_a_limit_that_leaves_room_for_pings() -> None:
    world, peer = limited(100)
    before = world.counters()
    for i in range(150):
        peer.cluster = named(f"cluster {i}")
        world.send(peer, peer.publish(b"packet %d" % i) if i % 2 else peer.join())
        world.send(peer, peer.ping(natType=31))
    changed = world.changed(before)
    assert 99 <= changed["in_publish"] + changed["in_join"] <= 101
    assert changed["in_ping"] == 150
    other = world.connect(Peer(peer.address, 9001))
    assert publishes(world, other, 50) == 50, "another port has a limit of its own"


def test_a_limit_refills_continuously() -> None:
    """Nobody waits for the next minute, and nobody saves up more than one."""
    world, peer = limited(60)
    assert publishes(world, peer, 100) in (60, 61)
    taken = []
    for _ in range(20):
        world.advance(1)
        taken.append(publishes(world, peer, 5))
    assert taken == [1] * 20
    world.advance(600)
    assert publishes(world, peer, 100) in (60, 61)


def test_a_few_forged_packets_do_not_silence_a_peer() -> None:
    """Above its own limit it shares introducer_per_minute with all others."""
    world, peer = with_peer(replicated_per_minute=60, introducer_per_minute=1000)
    assert publishes(world, peer, 200) == 200
    assert publishes(world, peer, 2000) < 900


def test_other_packets_have_a_larger_limit() -> None:
    world, peer = with_peer(control_per_minute=50)
    before = world.count("in_ping")
    world.advance(60)
    for _ in range(100):
        world.send(peer, peer.ping())
    assert 48 <= world.count("in_ping") - before <= 50


def test_zero_is_unlimited() -> None:
    world, peer = limited(0)
    assert publishes(world, peer, 1100) == 1100
    world.node.set_limits(introducer_per_minute=1)
    assert publishes(world, peer, 1100) in (1024, 1025)


def test_limits_change_while_running() -> None:
    """The used part of a limit stays used."""
    world, peer = limited(20)
    assert publishes(world, peer, 30) in (20, 21)
    world.node.set_limits(replicated_per_minute=200, introducer_per_minute=1)
    assert publishes(world, peer, 30) < 10
    world.advance(6)
    assert publishes(world, peer, 30) in (19, 20)


def test_time_never_goes_back() -> None:
    """A clock that jumps back resets no limit."""
    world, peer = limited(10)
    publishes(world, peer, 20)
    world.mono_us = START_US - 500_000_000
    assert publishes(world, peer, 20) == 0


def test_a_linked_server_has_the_higher_limit_for_publishes() -> None:
    """It has as much again from the reserve that all peers share."""
    server = Peer("203.0.113.9", 3511)
    world = World(siblings=(server,), replicated_per_minute=5, introducer_per_minute=30)
    world.prove(server)

    assert publishes(world, server, 100) in (59, 60, 61)


def test_a_client_takes_all_packets_of_its_rooms_and_all_streams_for_itself() -> None:
    world = client(replicated_per_minute=5, introducer_per_minute=1, control_per_minute=5)
    member = world.connect(Peer("198.51.100.7", subcluster=SUB))
    for i in range(20):
        world.send(member, member.stream(NODE_ID, b"%d" % i))

    assert (world.count("in_stream"), publishes(world, member, 20)) == (20, 20)


@pytest.mark.parametrize("case", ["at a node", "for another peer", "path probe", "no stream"])
def test_all_other_streams_count_towards_the_limit(case: str) -> None:
    world = (World if case == "at a node" else client)(control_per_minute=5)
    peer = world.connect(Peer("198.51.100.7"))
    packet = codec.encode(
        codec.SYNC if case == "no stream" else codec.STREAM,
        usr1=b"srp/path" if case == "path probe" else None,
        usr3=named("another") if case == "for another peer" else NODE_ID,
        usr4=peer.peer_id,
        message=b"x",
    )

    for _ in range(20):
        world.send(peer, packet)

    assert world.count("drop_rate_endpoint") >= 15


def test_only_publishes_to_the_rooms_of_a_client_are_unlimited() -> None:
    world = client(replicated_per_minute=5, introducer_per_minute=1)
    member = world.connect(Peer("198.51.100.7", subcluster=SUB))

    for _ in range(20):
        world.send(member, member.join())

    assert world.count("drop_rate_endpoint") >= 14


# --- special sources ---


def test_the_self_test_of_the_driver_is_no_drop() -> None:
    world = World()

    assert world.send((NODE_ADDRESS, NODE_PORT), bytes(48)) == []
    assert (world.count("self_tests"), world.drops({})) == (1, {})


@pytest.mark.parametrize("data", [PING, HERE.join()], ids=["ping", "join"])
def test_the_probe_socket_of_a_client_takes_only_pongs(data: bytes) -> None:
    world = client(nat_type=0)

    assert world.send(HERE, data, socket=PROBE) == []
    assert world.drops({}) == {"probe_socket": 1}


def test_only_a_stream_may_name_its_sender_from_another_port() -> None:
    world, peer = with_peer()

    world.send((peer.address, 9001), peer.publish(b"x", usr4=peer.peer_id))

    assert (world.cached(), world.drops({})) == (0, {"unvalidated": 1})


def test_a_validation_does_not_extend_to_the_neighbours_in_a_batch() -> None:
    world, peer = with_peer()
    others = (peer.address, 9001), ("198.51.100.8", peer.port)
    sources = peer.endpoint, others[0], peer.endpoint, others[1]
    batch = [
        (peer.publish(b"%d" % i), number(address), port, 0)
        for i, (address, port) in enumerate(sources)
    ]

    inside.receive_batch(world.node, batch, world.mono_us, world.wall_ms)

    assert (world.cached(), world.drops({})) == (2, {"unvalidated": 2})


def test_a_parked_join_in_another_name_than_the_pong_is_dropped() -> None:
    world, _ = with_peer()
    joiner = Peer("192.0.2.7")

    sent = world.send(joiner, joiner.join(requesterPeerId=named("other").hex()), follow=True)

    assert (only(sent, codec.INTRO), world.drops({})) == ([], {"name_unvalidated": 1})
    assert world.known(joiner)["clusters"] == []
