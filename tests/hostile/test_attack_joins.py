"""Peers at different introducers meet, whatever joins others send."""

from __future__ import annotations

import os
import time
from dataclasses import replace

import pytest

from tests.hostile.stage import Member, Stage, join_of, ping_of
from tests.support.wire import datagram

pytestmark = pytest.mark.full

OTHERS = 200
DEADLINE_MS = 30_000


def hears_of(member: Member, joiner: Member) -> bool:
    """Whether a relayed join or an introduction tells it."""
    about = (datagram.JOIN, datagram.INTRO)
    member.wait(
        lambda a: a.packet.type in about and a.packet.json["requesterPeerId"] == joiner.peer_id,
        "to hear of the joiner",
    )
    return True


def test_a_join_with_the_same_id_hides_no_joiner(stage: Stage) -> None:
    """The id is a hash of what everybody knows."""
    (member,) = stage.members(1, entry=stage.other_entry)
    (attacker,) = stage.members(1, entry=stage.other_entry)
    joiner = stage.peer(member.subcluster)
    join = datagram.decode(join_of(joiner.peer_id, joiner.endpoint, joiner.subcluster).encode())
    assert join is not None

    forged = join_of(
        attacker.peer_id,
        attacker.endpoint,
        attacker.subcluster._replace(subcluster_id=os.urandom(32)),
    )
    attacker.send(replace(forged, packet_id=join.packet_id), stage.other_entry)
    for _ in range(2):  # the second pong leaves after all that the join has caused
        attacker.ping(stage.other_entry)
    joiner.join(stage.entry)

    assert hears_of(member, joiner)


def test_joins_that_name_a_network_hide_no_joiner_in_it(stage: Stage) -> None:
    member, attacker = stage.members(2, entry=stage.other_entry)
    joiner = stage.peer(member.subcluster)
    neighbour = joiner.address, 9000

    stamp = {
        "rendezvousAddress": attacker.address,
        "rendezvousPort": attacker.port,
        "rendezvousType": 31,
    }
    stamp |= {
        "rendezvousPeerId": attacker.peer_id,
        "rendezvousDeadline": time.time_ns() // 1_000_000 + DEADLINE_MS,
    }
    for _ in range(OTHERS):
        attacker.send(
            join_of(os.urandom(32).hex(), neighbour, member.subcluster, hops=2, **stamp),
            stage.other_entry,
        )
        time.sleep(0.02)
    joiner.join(stage.entry)

    assert hears_of(member, joiner)


def test_joins_in_the_name_of_a_program_introduce_it_to_nobody(stage: Stage) -> None:
    """Unlike a reference peer, it sends back the cookie that the node's pongs give it."""
    (member, *_) = stage.members(4)
    (victim,) = stage.members(1)
    pong = victim.arrivals(datagram.PONG, stage.entry)[-1].packet
    victim.send(replace(ping_of(victim.peer_id), clock=pong.clock), stage.entry)
    victim.ping(stage.entry)
    before = len(victim.arrivals(datagram.INTRO))

    stage.forge(victim.endpoint, [join_of(victim.peer_id, victim.endpoint, member.subcluster)])
    victim.ping(stage.entry)

    assert len(victim.arrivals(datagram.INTRO)) == before
