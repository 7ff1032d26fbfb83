"""Reference peers beside a busy room and after an outage, in virtual time."""

import math
from dataclasses import replace

import pytest

from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import (
    ADDRESS,
    PORT,
    SYMMETRIC,
    Disruption,
    Member,
    Population,
)

pytestmark = pytest.mark.full

SEED = 1
STRANGERS = {"separate_rooms": False}

BESIDE_GAME = Population(
    [*[Member(PORT, ["game"])] * 3, Member(PORT, ["quiet"]), Member(SYMMETRIC, ["quiet"])],
    arrival_s=1,
    length_s=25,
)
PLAY = """
if (String(sharedKey) === String(await Encryption.createSharedKey('game'))) {
  let moves = 0
  options.sharedKey = sharedKey
  const game = setInterval(() => peer.emit('move', `${core.peerId} ${moves++}`), 50)
  setTimeout(() => clearInterval(game), 10_000)
}"""


@pytest.mark.one_version
def test_a_quiet_room_carries_a_busy_one_only_without_separate_rooms(model):
    shared = model.run(BESIDE_GAME, SEED, habit=PLAY, limits=STRANGERS)
    separate = model.run(BESIDE_GAME, SEED, habit=PLAY)

    first, second = separate.journals[3:]
    assert all(counters["cache_inserted"] > 500 for counters in separate.counters)
    assert ([*first.proxies], [*second.proxies]) == ([second.peer_id], [first.peer_id])
    assert first.received_bytes < shared.journals[3].received_bytes / 10
    assert second.received_bytes < shared.journals[4].received_bytes / 2
    outcome = count([separate])
    assert outcome.publishes > 0
    assert (outcome.lost_messages, outcome.lost_publishes) == (0, 0)


def cut(member, at_s, length_s=20):
    return Disruption("cut", member, at_s, at_s, length_s)


def lost(run, sender, receiver, until_s=math.inf):
    until_ms = run.start_ms + 1000 * until_s
    sent = run.journals[sender].sent
    events = [text for at_ms, way, _, text in sent if way == "publish" and at_ms < until_ms]
    assert len(events) >= 10
    return [text for text in events if text not in run.journals[receiver].received]


def pair(nat):
    """Each member publishes five events in an outage."""
    return Population([Member(nat), Member(SYMMETRIC)], every_s=1, arrival_s=1, length_s=110)


@pytest.mark.parametrize("limits", [{}, STRANGERS], ids=["default", "strangers"])
@pytest.mark.parametrize(
    ("nat", "cut_s"),
    [
        (SYMMETRIC, 35),
        pytest.param(SYMMETRIC, 50, marks=pytest.mark.long),
        pytest.param(PORT, 35, marks=pytest.mark.long),
        (ADDRESS, 50),
    ],
)
def test_a_peer_that_was_cut_off_gets_the_events_of_a_sender_that_has_left(
    model, nat, cut_s, limits
):
    disruptions = [cut(0, cut_s), cut(1, cut_s + 20, length_s=1000)]

    run = model.run(replace(pair(nat), disruptions=disruptions), SEED, limits=limits)

    assert lost(run, sender=1, receiver=0, until_s=cut_s + 19) == []
    assert count([run]).repeats == 0


def test_in_separate_rooms_two_outages_lose_no_event_in_either_direction(model):
    disruptions = [cut(0, 5), cut(0, 50)]
    population = replace(pair(SYMMETRIC), disruptions=disruptions, length_s=180)

    run = model.run(population, SEED)

    assert lost(run, sender=1, receiver=0) == []
    assert lost(run, sender=0, receiver=1) == []
    assert count([run]).repeats == 0
