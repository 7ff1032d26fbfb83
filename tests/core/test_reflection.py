"""A peer finds out what kind of NAT it is behind, with the help of two others."""

from __future__ import annotations

import random

import pytest

from srpnode.core import codec, node
from tests.core.behind import HUBS, Behind
from tests.support.core.world import (
    KEEP_ALIVE,
    MAIN,
    PROBE,
    Peer,
    World,
    only,
)


@pytest.mark.parametrize("nat_type", [5, 7, 13, 15, 29, 31])
def test_every_nat_type_is_found_in_three_seconds(nat_type: int) -> None:
    """And the place where others see us."""
    nat = Behind(nat_type)
    kind, found, place, reflectors = nat.find_out(3)
    assert (kind, found) == ("ready", nat_type)
    assert place[0] == nat.address
    assert place[1] in {nat.outside_port(MAIN, hub) for hub in HUBS}
    assert {reflector[0] for reflector in reflectors} == {hub.endpoint for hub in HUBS}


@pytest.mark.parametrize("socket", [MAIN, PROBE])
def test_lost_answers_delay_it(socket: int) -> None:
    nat = Behind(15)
    nat.lost = {socket}
    assert nat.find_out(5) == ()
    nat.lost = set()
    assert nat.find_out(10)[1] == 15


def behind_a_firewall(nat_type: int) -> Behind:
    """It admits only the first hub."""
    nat = Behind(nat_type)
    nat.is_lost = lambda ping: ping.to == HUBS[1].endpoint
    return nat


@pytest.mark.parametrize(("nat_type", "guess"), [(5, 7), (7, 7), (15, 15), (31, 15)])
def test_one_reflector_is_enough_until_the_second_answers(nat_type: int, guess: int) -> None:
    nat = behind_a_firewall(nat_type)
    assert nat.find_out(5) == ()
    _, found, place, _ = nat.find_out(3)
    assert (found, place) == (guess, (nat.address, nat.outside_port(MAIN, HUBS[0])))

    nat.is_lost = lambda ping: False
    assert nat.find_out(KEEP_ALIVE + 5)[1] == nat_type


def test_a_peer_with_one_reflector_discovers_once_and_follows_its_address() -> None:
    nat = behind_a_firewall(7)
    nat.find_out()
    assert nat.find_out(4 * KEEP_ALIVE) == ()
    assert nat.world.node.counters()["reflections"] == 1

    nat.address = "203.0.113.99"
    assert nat.find_out(KEEP_ALIVE + 10)[2][0] == nat.address


def test_one_reflector_does_not_overrule_two() -> None:
    nat = Behind(5)
    assert nat.find_out()[1] == 5
    nat.is_lost = lambda ping: ping.to == HUBS[1].endpoint
    assert nat.find_out(2 * KEEP_ALIVE) == ()
    nat.world.node.reflect()
    assert nat.find_out(KEEP_ALIVE) == ()


def test_two_nodes_are_asked_only_once() -> None:
    nat = Behind(7)
    nat.find_out()
    assert nat.find_out(2 * KEEP_ALIVE) == ()


@pytest.mark.parametrize("outage_s", [0, 20])
@pytest.mark.parametrize("seed", range(10))
def test_a_lossy_link_does_not_hide_a_symmetric_nat(seed: int, outage_s: int) -> None:
    """The wait for the second reflector starts when the first answers."""
    nat = Behind(5)
    nat.is_lost = lambda ping: True
    assert nat.find_out(outage_s) == ()
    draw = random.Random(seed).random
    nat.is_lost = lambda ping: draw() < 0.3
    assert nat.find_out(60)[1] == 5


def test_another_address_starts_a_new_discovery() -> None:
    """Each heartbeat asks the well-known peers where they see us."""
    nat = Behind(7)
    nat.find_out()
    nat.address = "203.0.113.99"
    _, nat_type, place, _ = nat.find_out(KEEP_ALIVE + 10)
    assert (nat_type, place[0]) == (7, nat.address)


def test_a_program_may_ask_for_a_new_discovery() -> None:
    nat = Behind(7)
    nat.find_out()
    nat.nat_type = 31
    nat.find_out(11)
    nat.world.node.reflect()
    assert nat.find_out()[1] == 31


def test_a_node_with_a_configured_type_discovers_nothing() -> None:
    world = World(siblings=HUBS)
    assert all("reflectionId" not in item.message for item in only(world.advance(60), codec.PING))


def test_an_invalid_pong_at_the_probe_socket_is_counted_once() -> None:
    world = Behind(31).world
    assert world.send(HUBS[0], codec.encode(codec.PONG, message=b"{"), socket=PROBE) == []
    assert world.drops({}) == {"json": 1}


def test_a_node_does_not_ask_its_siblings_for_its_public_address():
    siblings = Peer("127.0.0.1", 3512), Peer("127.0.0.1", 3516)
    world = World(nat_type=0, siblings=siblings)
    for sibling in siblings:
        world.prove(sibling)

    world.advance(10)

    assert world.count("reflections") == 0


def test_a_node_with_a_sibling_uses_one_reflector_until_the_second_answers():
    behind = Behind(31)
    world = behind.world = World(nat_type=0, siblings=(Peer("127.0.0.1", 3512),), spare_peers=2)
    told = []

    for hub in HUBS:
        world.node.ask(node.ADD_BOOTSTRAP, node.pack_bootstrap(*hub.endpoint, hub.peer_id))
        for _ in range(600):
            world.pass_time(0.1)
            behind.carry(world.tick())
        (pong,) = only(world.send(hub, hub.connection_ping()), codec.PONG)
        told.append(pong.message.get("natType"))

    assert told == [15, 31]
    assert world.count("reflections") == 2
