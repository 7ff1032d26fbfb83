"""A limit that turns a client away shows in the node's conditions, with the key to raise."""

import pytest

from srpnode.daemon.health.reached_limits import Ceilings
from tests.support.core.world import Peer, World

RELAY = {"identities": [], "uptime": 1, "web": None, "http": None}


@pytest.mark.parametrize(
    ("part", "counter", "setting"),
    [
        ("http", "drop_address_limit", "http.connections_per_address"),
        ("http", "drop_connection_limit", "http.connections"),
        ("web", "drop_sessions", "web.sessions"),
        ("web", "drop_address", "web.sessions_per_address"),
        ("web", "drop_prefix", "web.sessions_per_prefix"),
    ],
)
def test_a_connection_limit_raises_limit_reached(part, counter, setting):
    status = RELAY | {part: {"counters": {counter: 1}}}
    found = [each[:2] for each in Ceilings().observe(status)]
    assert found == [("limit_reached", f"{setting} was reached ({counter})")]


def advise(counters):
    ((_, text, remedy),) = Ceilings().observe(RELAY | {"identities": [{"counters": counters}]})
    return f"{text}: {remedy}"


@pytest.mark.parametrize(
    ("key", "is_linked", "make"),
    [
        ("replicated_per_minute", False, lambda peer, i: peer.publish(b"%d" % i)),
        ("introducer_per_minute", True, lambda peer, i: peer.publish(b"%d" % i)),
        ("control_per_minute", False, lambda peer, i: peer.stream(bytes(32), b"%d" % i)),
    ],
)
def test_the_advice_names_the_key_that_dropped_a_peers_packets(key, is_linked, make):
    peer = Peer("198.51.100.7")
    world = World(siblings=[peer] if is_linked else [], **{"introducer_per_minute": 5, key: 5})
    world.connect(peer)

    for i in range(20):
        world.send(peer, make(peer, i))

    assert f"limits.{key}" in advise(world.counters())


def test_the_advice_on_bandwidth_names_the_quota_that_may_have_lowered_it():
    assert "limits.volume_bytes_per_month" in advise({"drop_bandwidth": 1})
