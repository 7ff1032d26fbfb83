"""Sessions of a gateway for browsers: others are told the node's own address for them."""

from __future__ import annotations

import pytest

from srpnode.core import codec
from tests.support.core.world import NODE_ADDRESS, Peer, World, number, only

GATEWAY = (number("127.64.0.0"), number("255.192.0.0"))


@pytest.fixture
def world() -> World:
    return World(browsers=GATEWAY)


@pytest.fixture
def browser() -> Peer:
    return Peer("127.64.3.4", 20344, nat_type=15)


def test_a_browser_learns_where_others_reach_it(world: World, browser: Peer) -> None:
    (pong, _) = world.send(browser, browser.ping(), local="127.0.0.1")
    assert (pong.message["address"], pong.message["port"]) == (NODE_ADDRESS, 20344)
    assert pong.to == browser.endpoint


def test_a_browser_is_introduced_at_the_address_of_the_node(world: World, browser: Peer) -> None:
    outside = world.connect(Peer("198.51.100.8"))
    world.connect(browser)
    intros = only(world.send(browser, browser.join(address=NODE_ADDRESS)), codec.INTRO)
    told = {intro.to: (intro.message["address"], intro.message["port"]) for intro in intros}
    assert told == {
        outside.endpoint: (NODE_ADDRESS, 20344),
        browser.endpoint: outside.endpoint,
    }
    assert world.count("claims_wrong") == 0


def test_other_addresses_of_the_machine_are_told_as_they_are(world: World) -> None:
    (pong, _) = world.send(Peer("198.51.100.8"), Peer("198.51.100.8").ping())
    assert pong.message["address"] == "198.51.100.8"
