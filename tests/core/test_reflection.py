"""A peer finds out what kind of NAT it is behind, with the help of two others."""

from __future__ import annotations

import pytest

from srpnode.core import codec
from tests.core.behind import HUBS, Behind
from tests.support.core.world import (
    KEEP_ALIVE,
    MAIN,
    PROBE,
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
