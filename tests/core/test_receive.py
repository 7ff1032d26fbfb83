"""Who is heard: access rules, and rates of single peers."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core.world import NODE_ID, START_MS, START_US, Peer, World, named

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
