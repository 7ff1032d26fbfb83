"""A relayed pair leaves a lost server within seconds, and no healthy one, in virtual time."""

import itertools
from dataclasses import replace

import pytest

from tests.socket.conversations import list_delays_ms
from tests.socket.scenes import ANN, BOB, PHONE, Servers, disrupt, measure_gap_s, play
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import Outage
from tests.support.lab.model.runner import RELEASE

pytestmark = [pytest.mark.full, pytest.mark.one_version]

GAP_S = 4.5
TWO_SERVERS = {"servers": 2, "every_s": 0.5}
SLOW_DOWN = "setTimeout(() => (device.delayMs = 480), 10_000)"  # a round trip of a second
# All of them, because the peer sends a relayed member's heartbeat to its relay after a greeting.
NOTE_PINGS = """
setTimeout(() => peer.on('#send', ({ type }, port) => {
  if (type === 1) note(port)
}), 10_000)"""


def measure_lateness_s(run):
    """Of the event that took longest."""
    return max(
        (receiver.received_ms[receiver.received.index(text)] - at_ms) / 1000
        for sender, receiver in itertools.permutations(run.journals, 2)
        for at_ms, way, _, text in sender.sent
        if way == "publish" and at_ms > run.start_ms + 10_000
    )


@pytest.mark.parametrize(
    "outages",
    [[Outage(0, 20, 40), Outage(1, 85)], [Outage(1, 20, 40), Outage(0, 85)]],
    ids=["first, then second", "second, then first"],
)
def test_each_lost_server_delays_direct_messages_by_seconds_and_costs_no_event(model, outages):
    run = play(model, outages=outages, length_s=100, **TWO_SERVERS)

    outcome = count([run])
    assert 500 < max(list_delays_ms(run)) <= 1000 * GAP_S
    assert (outcome.lost_publishes, outcome.repeats, run.errors) == (0, 0, [])
    assert measure_lateness_s(run) < 10


@pytest.mark.parametrize("server", [0, 1])
def test_a_lost_private_server_costs_no_more(model, server):
    members = [replace(PHONE, token=token) for token in (ANN, BOB)]

    run = play(model, members=members, cores=Servers(), outages=[Outage(server, 20)], **TWO_SERVERS)

    assert measure_gap_s(run) <= GAP_S
    assert (count([run]).lost_publishes, run.errors) == (0, [])


@pytest.mark.parametrize("servers", [1, 2])
def test_there_is_no_further_ping_without_messages(model, servers):
    now, before = (
        play(model, NOTE_PINGS, length_s=95, module=module, servers=servers, is_idle=True)
        for module in (True, RELEASE)
    )

    for member, earlier in zip(now.journals, before.journals, strict=True):
        assert 0 < len(member.notes) <= len(earlier.notes)


@pytest.mark.parametrize("server", [0, 1])
@pytest.mark.parametrize(
    ("habit", "changes"),
    [
        ("setTimeout(() => (device.loss = 0.05), 10_000)", {}),
        (SLOW_DOWN, {}),
        ("", {"disruptions": [disrupt("cut", 35, 10)]}),
        ("", {"disruptions": [disrupt("disconnect", 35, 10)]}),
    ],
    ids=["5 % loss", "a slow line", "a cut line", "offline"],
)
def test_a_bad_line_leaves_each_healthy_server_ready_to_take_over(model, habit, changes, server):
    run = play(model, habit, outages=[Outage(server, 54)], length_s=75, **TWO_SERVERS, **changes)

    # The two slow lines alone take a second, and a channel's timeouts grow with its round trip.
    longest_s = (2.5 if habit == SLOW_DOWN else 2) * GAP_S
    assert measure_gap_s(run, from_s=46, prompt_ms=2000) <= longest_s
    assert (count([run]).repeats, run.errors) == (0, [])


def test_a_slow_line_loses_nothing(model):
    outcome = count([play(model, SLOW_DOWN, length_s=70, **TWO_SERVERS)])

    assert (outcome.lost_messages, outcome.lost_publishes, outcome.repeats) == (0, 0, 0)


def test_a_downlink_that_stalls_across_a_heartbeat_loses_and_repeats_nothing(model):
    stalls = [disrupt("stall", at_s, 4) for at_s in (12, 27, 58)]

    outcome = count([play(model, disruptions=stalls, length_s=70, **TWO_SERVERS)])

    assert (outcome.lost_messages, outcome.lost_publishes, outcome.repeats) == (0, 0, 0)
