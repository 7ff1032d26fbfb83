"""What an application's peer does for its subclusters: join, answer rendezvous, catch up."""

from __future__ import annotations

from typing import Any

import pytest

from srpnode.core import codec
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_ID,
    START_MS,
    SUB,
    Peer,
    World,
    client,
    named,
    only,
)
from tests.support.wire import summaries

OTHER = named("other")


@pytest.fixture
def hub() -> Peer:
    """A well-known peer."""
    return Peer("203.0.113.50", 3511, peer_id=named("hub"))


def joined(world: World) -> list[tuple[bytes, bytes]]:
    """Of each new member: its peerId and subcluster."""
    return [(event[1], event[3]) for event in world.node.app_events() if event[0] == "join"]


def test_a_subcluster_is_joined_at_once_after_a_second_and_every_keep_alive(hub: Peer) -> None:
    """Some meetings depend on the second join."""
    world = client(siblings=(hub,))
    at = []
    for tenth in range(700):
        at += [tenth / 10] * len(only(world.advance(0.1), codec.JOIN))
    assert len(at) == 4
    assert at[1] - at[0] == pytest.approx(1, abs=0.2)
    assert at[3] - at[2] == pytest.approx(KEEP_ALIVE, abs=0.2)
    world.node.leave(CLUSTER, SUB)
    assert only(world.advance(100), codec.JOIN) == []


def test_who_knows_many_members_joins_seldom(hub: Peer) -> None:
    world = client(siblings=(hub,))
    world.connect_many(32, subcluster=SUB)
    world.advance(KEEP_ALIVE + 10)
    hub.received.clear()
    world.advance(16 * KEEP_ALIVE)
    assert len(only(hub.received, codec.JOIN)) == 2


def test_known_members_of_a_subcluster_are_told_when_it_is_joined() -> None:
    """Nobody introduces them again so soon."""
    world = client()
    member = world.connect(Peer("198.51.100.8", subcluster=OTHER))
    for _ in range(2):
        world.node.app_events()
        world.node.join(CLUSTER, OTHER)
        assert joined(world) == [(member.peer_id, OTHER)]
        world.node.leave(CLUSTER, OTHER)


def test_a_member_is_told_whose_join_comes_before_its_introduction(hub: Peer) -> None:
    world = client(siblings=(hub,))
    member = world.connect(Peer("198.51.100.8"))
    world.prove(hub)
    world.node.join(CLUSTER, OTHER)
    member.subcluster = OTHER
    world.send(member, member.join())
    assert joined(world) == [(member.peer_id, OTHER)]


def test_a_peer_that_takes_another_name_has_left_under_the_old_one(hub: Peer) -> None:
    """Or one peer could fill an application's list of members with names."""
    world = client(siblings=(hub,))
    member = world.connect(Peer("198.51.100.8", subcluster=SUB))
    renamed = Peer(member.address, member.port, peer_id=named("another name"))
    world.node.app_events()
    world.send(renamed, renamed.connection_ping(), follow=True)
    assert ("leave", member.peer_id) in world.node.app_events()


def test_stored_packets_of_a_subcluster_are_heard_when_it_is_joined() -> None:
    """Once each, also when there are more than the application can be told at a time."""
    world = client()
    member = world.connect(Peer("198.51.100.8", subcluster=SUB))
    world.node.leave(CLUSTER, SUB)
    sent = [b"%03d" % i + bytes(1000) for i in range(150)]
    for text in sent:
        world.send(member, member.publish(text))
        world.send(member, member.publish(b"else" + text, subcluster_id=OTHER))
    world.node.app_events()
    world.node.join(CLUSTER, SUB)
    world.send(member, member.publish(b"live"))
    heard = []
    for _ in range(20):
        world.advance(0.1)
        heard += [
            codec.decode(event[1])["message"]
            for event in world.node.app_events()
            if event[0] == "packet"
        ]
    assert sorted(heard) == [*sent, b"live"]


def test_an_earlier_introduction_does_not_make_deaf_to_the_next(hub: Peer) -> None:
    """The first was on behalf of a subcluster that we had not joined yet."""
    world = client(nat_type=5, siblings=(hub,))
    world.prove(hub)
    hard = Peer("198.51.100.8", nat_type=5)
    for _ in range(2):
        world.send(hub, hub.intro(hard, subcluster=OTHER))
        told = joined(world)
        world.node.join(CLUSTER, OTHER)
    assert told == [(hard.peer_id, OTHER)]


# --- rendezvous ---


def join_elsewhere(i: int, rendezvous: Peer, **message: Any) -> bytes:
    """A join of a member that its rendezvous peer stamped, as somebody relays it."""
    stamp: dict[str, Any] = {
        "rendezvousAddress": rendezvous.address,
        "rendezvousPort": rendezvous.port,
        "rendezvousType": 31,
        "rendezvousPeerId": rendezvous.peer_id.hex(),
        "rendezvousDeadline": float(START_MS + 30_000),
    }
    joiner = Peer(f"192.0.2.{i % 200 + 1}", 2000 + i, subcluster=SUB)
    return joiner.join(hops=2, **stamp, **message)


def test_we_ask_the_rendezvous_peer_to_introduce_us() -> None:
    world = client()
    relay = world.connect(Peer("203.0.113.50", 3511))
    elsewhere = Peer("203.0.113.60", 3511)
    (answer,) = only(world.send(relay, join_elsewhere(1, elsewhere)), codec.JOIN)
    assert answer.to == elsewhere.endpoint
    assert answer.frame["hops"] == 0
    assert answer.message["rendezvousPeerId"] == elsewhere.peer_id.hex()
    assert answer.message["requesterPeerId"] == NODE_ID.hex()


def test_a_victim_named_as_rendezvous_peer_gets_few_answers() -> None:
    world = client(probes_per_minute=16 * 4 * 20)
    relay = world.connect(Peer("203.0.113.50", 3511))
    victim = Peer("198.51.100.200", 4000)
    sent = [item for i in range(300) for item in world.send(relay, join_elsewhere(i, victim))]
    assert 0 < len([item for item in sent if item.to == victim.endpoint]) <= 20


# --- catching up ---


def test_one_peer_at_a_time_brings_us_up_to_date() -> None:
    """Who joins meets twenty peers in a second, and each would send everything.

    While one answers us our summary is offered to nobody else, then to the last that had to wait.
    """
    world = client()
    first, *others = world.connect_many(5, subcluster=SUB)
    world.advance(7)  # summaries go to one peer every six seconds at most
    asked = only(world.send(first, first.summary([named("one"), named("two")])), codec.SYNC)
    assert {item.to for item in asked} == {first.endpoint}
    for other in others:
        world.pass_time(0.1)
        world.send(other, other.connection_ping(cacheSummaryHash="01" * 20))
    offers = []
    for _ in range(30):
        offers += [
            item.to
            for item in only(world.advance(0.1), codec.SYNC)
            if summaries.decode(item.frame["message"])[0] == ""
        ]
    assert offers == [others[-1].endpoint]


# --- packets of ours ---


def test_packets_published_without_a_network_leave_when_it_is_there(hub: Peer) -> None:
    """In order. When as many wait as there is room for, no more are taken."""
    world = client(unsent=3, siblings=(hub,))
    hub.alive = False
    author = Peer("198.51.100.1", subcluster=SUB)
    packets = [author.publish(b"%d" % i, hops=0) for i in range(4)]
    assert [world.node.publish(data) for data in packets[:3]] == [0, 0, 0]
    with pytest.raises(BlockingIOError):
        world.node.publish(packets[3])
    hub.alive = True
    sent = only(world.advance(2 * KEEP_ALIVE), codec.PUBLISH)
    assert [item.frame["message"] for item in sent] == [b"0", b"1", b"2"]
    assert {item.to for item in sent} == {hub.endpoint}
    assert world.node.publish(packets[3]) == 1
    world.take()
    with pytest.raises(FileExistsError):
        world.node.publish(packets[3])
