"""A late joiner gets the packets of its own cluster, however many others wait for theirs."""

from __future__ import annotations

import os

import pytest

from tests.hostile.stage import Member, Stage, Subcluster, ask_below, publish_of

pytestmark = pytest.mark.full

OWN = 200
OTHERS = 800  # packets of each of two publishers, every packet in a cluster of its own
WAITING = 300  # peers


def fill(stage: Stage, publisher: Member) -> None:
    for number in range(OTHERS):
        publisher.send(publish_of(os.urandom(100), Subcluster.new()), stage.entry)
        if number % 100 == 0:
            stage.settle()


def join_late(stage: Stage, subcluster: Subcluster) -> Member:
    """A new member that lacks everything, and asks for it as a client does."""
    newcomer = stage.peer(subcluster)
    newcomer.join(stage.entry)
    for digit in "0123456789abcdef":
        newcomer.send(ask_below(digit), stage.entry)
    return newcomer


def test_a_late_joiner_gets_its_packets_while_many_wait_for_others(stage: Stage) -> None:
    publisher, *others = stage.members(3)
    for other in others:
        fill(stage, other)
    packets = publisher.publish(stage.entry, OWN)
    crowd = stage.crowd([stage.address() for _ in range(WAITING)], Subcluster.new())

    crowd.say(lambda *_: ask_below(""))

    assert join_late(stage, publisher.subcluster).count(packets) == OWN


def test_a_late_joiner_gets_its_packets_while_a_crowd_on_one_address_waits_for_its_own(
    stage: Stage,
) -> None:
    (publisher,) = stage.members(1)
    attackers = stage.members(2)
    for attacker in attackers:
        for _ in range(0, OTHERS, 100):
            attacker.publish(stage.entry, 100)
            stage.settle()
    packets = publisher.publish(stage.entry, OWN)
    crowd = stage.crowd([stage.address()] * WAITING, attackers[0].subcluster)

    crowd.say(lambda *_: ask_below(""))

    assert join_late(stage, publisher.subcluster).count(packets) == OWN
