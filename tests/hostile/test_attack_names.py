"""A peerId stays with the peer that holds it. test_names.py has the cases in virtual time."""

from __future__ import annotations

import os
import time

import pytest

from tests.hostile.stage import Member, Stage, publish_of, stream_of
from tests.support.wire import datagram

pytestmark = pytest.mark.full

MESSAGES = 5
YIELD_S = 0.7  # a holder that has not answered for so long loses its name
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


def test_a_flood_from_other_ports_of_its_address_takes_no_name(stage: Stage) -> None:
    sender, victim, thief = stage.members(3)
    packet = publish_of(b"x", victim.subcluster).encode()

    ports = (1 + number % 65535 for number in range(FLOOD))
    stage.flood(((victim.address, port), packet) for port in ports if port != victim.port)
    claim(stage, thief, victim.peer_id)
    time.sleep(YIELD_S)
    thief.ping(stage.entry, natType=thief.nat_type, isConnection=True)
    thief.ping(stage.entry)
    victim.ping(stage.entry)  # it has answered all that the node asked
    victim.ping(stage.entry)  # and the node has handled the answers

    assert victim.count(stream_to(stage, sender, victim.peer_id), datagram.STREAM) == MESSAGES
