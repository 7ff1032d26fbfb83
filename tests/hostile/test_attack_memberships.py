"""Nobody else decides which subclusters a peer is a member of, or what its NAT type is."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.hostile.stage import Member, Stage, Subcluster, connection_ping_of, join_of
from tests.support.wire import datagram
from tests.support.wire.datagram import Packet

pytestmark = pytest.mark.full

Forge = Callable[[Member, Subcluster], Packet]

PACKETS = 20
MANY = 17  # more than a peer can be a member of
SYMMETRIC = 5


def ping_in_its_name(victim: Member, subcluster: Subcluster) -> Packet:
    return connection_ping_of(victim.peer_id, subcluster)


def join_in_its_name(victim: Member, subcluster: Subcluster) -> Packet:
    return join_of(victim.peer_id, victim.endpoint, subcluster)


forged = pytest.mark.parametrize("forge", [ping_in_its_name, join_in_its_name])


@forged
def test_forged_packets_take_nobody_out_of_a_subcluster(stage: Stage, forge: Forge) -> None:
    publisher, victim, *_ = stage.members(6)

    stage.forge(victim.endpoint, [forge(victim, Subcluster.new()) for _ in range(MANY)])

    assert victim.count(publisher.publish(stage.entry, PACKETS)) == PACKETS


@forged
def test_forged_packets_keep_nobody_out_of_a_subcluster(stage: Stage, forge: Forge) -> None:
    publisher, *_ = stage.members(5)
    victim = stage.peer(publisher.subcluster)
    victim.connect(stage.entry)

    stage.forge(victim.endpoint, [forge(victim, Subcluster.new()) for _ in range(MANY)])
    victim.join(stage.entry)

    assert victim.count(publisher.publish(stage.entry, PACKETS)) == PACKETS


def test_forged_pings_enrol_nobody_in_a_subcluster(stage: Stage) -> None:
    publisher, member, *_ = stage.members(6)
    victims = stage.members(6)

    for victim in victims:
        stage.forge(victim.endpoint, [ping_in_its_name(victim, publisher.subcluster)])
    packets = publisher.publish(stage.entry, PACKETS)

    assert member.count(packets) == PACKETS
    stage.settle()
    assert [len(victim.arrivals(datagram.PUBLISH)) for victim in victims] == [0] * len(victims)


def test_a_peer_that_joins_again_is_a_member_again(stage: Stage) -> None:
    publisher, victim, *_ = stage.members(6)
    stage.forge(victim.endpoint, [ping_in_its_name(victim, Subcluster.new()) for _ in range(MANY)])

    victim.join(stage.entry)

    assert victim.count(publisher.publish(stage.entry, PACKETS)) == PACKETS


def test_a_forged_ping_leaves_the_nat_type_alone(stage: Stage) -> None:
    (victim,) = stage.members(1)

    stage.forge(victim.endpoint, [connection_ping_of(victim.peer_id, nat_type=SYMMETRIC)])
    (joiner,) = stage.members(1, victim.subcluster)

    introduction = joiner.wait(
        lambda a: a.packet.json.get("requesterPeerId") == victim.peer_id, "an introduction"
    )
    assert introduction.packet.json["natType"] == victim.nat_type
