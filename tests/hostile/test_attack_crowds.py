"""Whoever sends much, in his own name or in that of others, leaves honest peers their share."""

from __future__ import annotations

import os
from dataclasses import replace

import pytest

from tests.hostile.stage import Member, Stage, Subcluster, connection_ping_of, count_all, publish_of

pytestmark = pytest.mark.full

PACKETS = 20
CROWD = 300
QUOTA = 1024  # publishes that a node takes from one endpoint in a minute
PART = 200
FORGED = 70_000  # more than an introducer may relay in a minute


def test_a_crowd_on_one_address_keeps_no_packet_from_others(stage: Stage) -> None:
    publisher, *honest = stage.members(11)
    crowd = stage.crowd([stage.address()] * CROWD, publisher.subcluster)

    crowd.say(lambda peer_id, _: connection_ping_of(peer_id))
    stage.settle()
    packets = publisher.publish(stage.entry, PACKETS)

    assert count_all(honest, packets) == [PACKETS] * len(honest)


def one_at_each_introducer(stage: Stage) -> tuple[Member, Member]:
    """Two members of a subcluster."""
    (one,) = stage.members(1)
    one.has_joined = False  # no relayed join brings it to the other introducer, too
    (other,) = stage.members(1, one.subcluster, stage.other_entry)
    other.has_joined = False
    return one, other


def test_a_busy_address_keeps_no_packet_from_crossing_between_introducers(stage: Stage) -> None:
    publisher, reader = one_at_each_introducer(stage)
    attackers = stage.members(3)

    for attacker in attackers:
        for _ in range(0, QUOTA, PART):
            attacker.publish(stage.entry, PART)
            stage.settle()
    packets = publisher.publish(stage.entry, PACKETS)

    assert reader.count(packets) == PACKETS


def test_forged_publishes_keep_no_packet_from_crossing_between_introducers(stage: Stage) -> None:
    """The endpoints of introducers are public."""
    reader, publisher = one_at_each_introducer(stage)
    introducer = stage.other_entry.address, stage.other_entry.port

    stage.forge(
        introducer, [publish_of(b"%d" % number, Subcluster.new()) for number in range(FORGED)]
    )
    packets = publisher.publish(stage.other_entry, PACKETS)

    assert reader.count(packets) == PACKETS


def test_forged_publishes_silence_no_peer(stage: Stage) -> None:
    reader, publisher = stage.members(2)

    stage.forge(
        publisher.endpoint,
        [publish_of(b"%d" % number, Subcluster.new()) for number in range(2 * QUOTA)],
    )
    packets = publisher.publish(stage.entry, PACKETS)

    assert reader.count(packets) == PACKETS


def test_a_copy_at_its_last_hop_stops_no_packet(stage: Stage) -> None:
    """A member may be quicker than the introducers."""
    publisher, reader = one_at_each_introducer(stage)
    (attacker,) = stage.members(1, publisher.subcluster)
    attacker.connect(stage.other_entry)
    message = os.urandom(100)
    packet = publish_of(message, publisher.subcluster)

    attacker.send(replace(packet, hops=16), stage.other_entry)
    attacker.ping(stage.other_entry)
    publisher.send(packet, stage.entry)

    assert reader.count({message}) == 1
