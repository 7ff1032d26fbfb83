"""A peerId stays with the peer that holds it."""

from __future__ import annotations

import os
import time

import pytest

from tests.hostile.stage import (
    Member,
    Stage,
    Subcluster,
    connection_ping_of,
    join_of,
    pong_of,
    publish_of,
    stream_of,
)
from tests.interop import datagram

pytestmark = pytest.mark.full

MESSAGES = 5
SILENCE_S = 2.5
NAMES = 100
FLOOD = 66_000


def claim(stage: Stage, thief: Member, peer_id: str) -> None:
    """The thief connects under the name of another peer."""
    thief.peer_id = peer_id
    thief.connect(stage.entry)


def stream_to(stage: Stage, sender: Member, peer_id: str) -> set[bytes]:
    """Sends messages to whoever the node believes to be this peer."""
    messages = {os.urandom(100) for _ in range(MESSAGES)}
    for message in messages:
        sender.send(stream_of(message, sender.peer_id, peer_id), stage.entry)
    return messages


@pytest.mark.alone  # the silence must end before the node gives the peer up
def test_a_peer_that_was_silent_for_a_moment_keeps_its_name(stage: Stage) -> None:
    sender, victim, thief = stage.members(3)

    victim.answers = False
    claim(stage, thief, victim.peer_id)
    time.sleep(SILENCE_S)
    victim.answers = True
    victim.connect(stage.entry)

    assert victim.count(stream_to(stage, sender, victim.peer_id), datagram.STREAM) == MESSAGES


@pytest.mark.alone  # the silence must end before the node gives the peer up
def test_a_peer_that_gets_a_forged_name_meanwhile_has_its_own_back(stage: Stage) -> None:
    sender, victim, thief = stage.members(3)

    victim.answers = False
    for _ in range(3):
        claim(stage, thief, victim.peer_id)
        time.sleep(SILENCE_S / 2)
    stage.forge(victim.endpoint, [connection_ping_of(os.urandom(32).hex())])
    victim.answers = True
    victim.connect(stage.entry)
    time.sleep(SILENCE_S)

    assert victim.count(stream_to(stage, sender, victim.peer_id), datagram.STREAM) == MESSAGES


def test_a_claimant_of_many_names_delays_no_restarted_peer(stage: Stage) -> None:
    sender, before, thief = stage.members(3)
    names = stage.crowd([stage.address() for _ in range(NAMES)], Subcluster.new()).names.values()
    question = thief.arrivals(datagram.PING, stage.entry)[-1].packet.json

    before.answers = False
    again = stage.peer(before.subcluster, address=before.address, peer_id=before.peer_id)
    for _ in range(5):
        for name in names:
            thief.send(pong_of(name, question), stage.entry)
        again.join(stage.entry)
        time.sleep(SILENCE_S / 5)

    assert again.count(stream_to(stage, sender, again.peer_id), datagram.STREAM) == MESSAGES


def test_a_flood_from_other_ports_of_its_address_takes_no_name(stage: Stage) -> None:
    sender, victim, thief = stage.members(3)
    packet = publish_of(b"x", victim.subcluster).encode()

    ports = (1 + number % 65535 for number in range(FLOOD))
    stage.flood(((victim.address, port), packet) for port in ports if port != victim.port)
    claim(stage, thief, victim.peer_id)
    time.sleep(SILENCE_S)

    assert victim.count(stream_to(stage, sender, victim.peer_id), datagram.STREAM) == MESSAGES


def test_many_joins_delay_no_restarted_peer(stage: Stage) -> None:
    sender, before = stage.members(2)
    busy = stage.members(20)

    before.answers = False
    again = stage.peer(before.subcluster, address=before.address, peer_id=before.peer_id)
    again.join(stage.entry)
    for _ in range(10):
        for peer in busy:
            peer.send(
                join_of(
                    peer.peer_id,
                    peer.endpoint,
                    Subcluster(peer.subcluster.cluster_id, os.urandom(32)),
                ),
                stage.entry,
            )
        time.sleep(SILENCE_S / 10)
    again.join(stage.entry)  # as clients do after a second

    assert again.count(stream_to(stage, sender, again.peer_id), datagram.STREAM) == MESSAGES
