"""Congestion control in virtual time: the traces shared with srpnode.js, and a failover."""

import json

import pytest

from tests.peer import traces
from tests.peer.virtual import pair

TRACES = json.loads(traces.PATH.read_text())


@pytest.mark.parametrize("name", TRACES)
def test_a_sender_follows_the_shared_trace_and_ends_up_using_the_link(name):
    trace = TRACES[name]
    seconds = traces.play(trace["phases"])
    sent, delivered, _ = (sum(column) / 3 for column in zip(*seconds[-3:], strict=True))
    assert seconds == trace["seconds"]
    assert delivered >= trace["deliversAtLeast"]
    assert sent <= 1.25 * delivered


def time_two_megabytes(first_delay_s, place):
    """Virtual seconds on a relay's path, after a first message on a path of this delay."""
    net, a, b = pair(loss=0.01)
    net.delay_s = first_delay_s
    a.send(b, b"hello")
    net.run(1 if place == "relay" else 6)
    net.delay_s, started_s = 0.04, net.now_s
    a.roster.reach(b.id, place)
    a.send(b, bytes(2_000_000))
    while len(b.received) < 2 and not a.reported:
        net.run(0.05)
    return net.now_s - started_s


@pytest.mark.parametrize("place", ["relay", "place"], ids=["reported", "unnoticed"])
@pytest.mark.parametrize("delay_s", [0.001, 0.02])
def test_after_a_failover_a_message_is_about_as_fast_as_if_relayed_from_the_start(delay_s, place):
    assert time_two_megabytes(delay_s, place) <= 1.5 * time_two_megabytes(0.04, "place")
