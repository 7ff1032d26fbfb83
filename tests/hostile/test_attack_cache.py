"""What a peer publishes is stored and relayed, whatever packetIds others choose for theirs."""

from __future__ import annotations

import os

import pytest

from tests.hostile.stage import Member, Stage, publish_of
from tests.support.wire import datagram

pytestmark = pytest.mark.full

CHAIN_BYTES = 4  # of a packetId; packets that share them stand in one place of the cache
CHOSEN = 40


def publish_beside(stage: Stage, attacker: Member, packet_id: bytes) -> None:
    """Publishes packets whose ids begin like this one."""
    for _ in range(CHOSEN):
        beside = packet_id[:CHAIN_BYTES] + os.urandom(32 - CHAIN_BYTES)
        attacker.send(publish_of(os.urandom(100), attacker.subcluster, beside), stage.entry)
    stage.settle()


def test_a_forged_packet_with_the_same_id_hides_no_genuine_one(stage: Stage) -> None:
    publisher, member, attacker = stage.members(3)
    message = os.urandom(100)

    attacker.send(
        publish_of(b"forged", attacker.subcluster, datagram.packet_id(message)), stage.entry
    )
    stage.settle()
    publisher.send(publish_of(message, publisher.subcluster), stage.entry)

    assert member.count({message}) == 1


def test_packets_with_chosen_ids_delete_no_stored_packet(stage: Stage) -> None:
    publisher, reader = stage.members(2)
    (attacker,) = stage.members(1)
    (message,) = publisher.publish(stage.entry, 1)
    packet_id = datagram.packet_id(message)

    publish_beside(stage, attacker, packet_id)
    reader.query(packet_id, stage.entry)

    assert reader.count({message}, datagram.QUERY) == 1


def test_packets_with_chosen_ids_keep_no_later_packet_out_of_the_cache(stage: Stage) -> None:
    """The id of a message's next part stands in the part before."""
    publisher, reader = stage.members(2)
    (attacker,) = stage.members(1)
    message = os.urandom(100)
    packet_id = datagram.packet_id(message)

    publish_beside(stage, attacker, packet_id)
    publisher.send(publish_of(message, publisher.subcluster), stage.entry)
    stage.settle()
    reader.query(packet_id, stage.entry)

    assert reader.count({message}, datagram.QUERY) == 1
