"""What strangers do in masses uses up nobody's chances among his own."""

from __future__ import annotations

import pytest

from srpnode.core import codec
from tests.support.core.world import SUB, Peer, World, named, only

pytestmark = pytest.mark.full


def test_joins_for_random_clusters_leave_introductions_to_members() -> None:
    """A flood of joiners of other clusters is introduced to an honest peer as strangers: it must still meet its own."""
    world = World(introductions_per_minute=40, separate_rooms=False)
    honest = world.connect(Peer("198.51.100.1"))
    for i in range(200):
        joiner = world.connect(Peer(f"203.0.113.{i + 1}", cluster=named(f"random {i}")))
        world.send(joiner, joiner.join())
    told = only(honest.received, codec.INTRO)
    assert 0 < len(told) <= 3, "strangers took more than their sixteenth"
    member = world.connect(Peer("198.51.100.2"))
    sent = only(world.send(member, member.join()), codec.INTRO)
    assert {honest.endpoint, member.endpoint} <= {item.to for item in sent}


def test_invented_answers_leave_a_joiner_its_introductions() -> None:
    """Anybody can say that he has heard of a join elsewhere, and wants to meet the joiner."""
    world = World(introductions_per_minute=40)
    victim = world.connect(Peer("198.51.100.1", subcluster=SUB))
    liar = world.connect(Peer("203.0.113.1"))
    for i in range(200):
        liar.subcluster = named(f"random {i}")
        world.send(liar, liar.join(hops=0, rendezvousRequesterPeerId=victim.peer_id.hex()))
    newcomer = world.connect(Peer("198.51.101.2", subcluster=SUB))
    sent = only(world.send(newcomer, newcomer.join()), codec.INTRO)
    assert victim.endpoint in {item.to for item in sent}


def test_joins_for_random_subclusters_leave_introductions_to_members() -> None:
    """The attacker knows the cluster: an application has one for all of its users."""
    world = World(introductions_per_minute=40)
    victim = world.connect(Peer("198.51.100.1", subcluster=SUB))
    for i in range(200):
        liar = world.connect(Peer(f"203.0.113.{i + 1}", subcluster=named(f"random {i}")))
        world.send(liar, liar.join())
    newcomer = world.connect(Peer("198.51.101.2", subcluster=SUB))
    sent = only(world.send(newcomer, newcomer.join()), codec.INTRO)
    assert victim.endpoint in {item.to for item in sent}


def test_a_crowd_on_one_machine_hides_no_members() -> None:
    """Ten of eleven members are the attacker's. A newcomer meets a third of 16, one by network."""
    world = World(peers_per_address=0)
    honest = set()
    for i in range(20):
        honest.add(world.connect(Peer(f"198.51.{i}.1", subcluster=SUB)).endpoint)
        for port in range(10):
            world.connect(Peer("203.0.113.1", 9000 + 10 * i + port, subcluster=SUB))
    newcomer = world.connect(Peer("192.0.2.1", subcluster=SUB))
    sent = only(world.send(newcomer, newcomer.join()), codec.INTRO)
    met = {item.to for item in sent} - {newcomer.endpoint}
    assert len(met) == 5
    assert len(met & honest) >= 4
