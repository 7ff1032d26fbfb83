"""Unmodified reference peers with examples/socket-relay.js lose a server, in virtual time."""

from dataclasses import replace

import pytest

from tests.support.lab.model.outcome import count, describe
from tests.support.lab.model.populations import MIXED, POPULATIONS, Disruption, Outage
from tests.support.lab.model.runner import Model
from tests.support.wire.reference import VERSIONS

pytestmark = pytest.mark.full

SEED = 1
READY_MS = 15_000
FOUR = replace(POPULATIONS["outage"], recovery_s=60)
PAIR = replace(FOUR, members=FOUR.members[:2], arrival_s=1, length_s=240, outages=[])
IN_TURN = [Outage(0, from_s=20, until_s=90), Outage(1, from_s=120)]
STARTS = {
    "the first is down": {"outages": [Outage(0, from_s=0)]},
    "the second is down": {"outages": [Outage(1, from_s=0)]},
    "lost before the probe": {"outages": [Outage(0, from_s=0.1)]},
    "lost after the probe of 0.5.4": {"outages": [Outage(0, from_s=0.28)]},
    "lost after the probe of rc.8": {"outages": [Outage(0, from_s=0.53)]},
    "a late network": {"offline_s": 5},
    "a late network and one server": {"offline_s": 5, "servers": 1},
    "a lossy line": {"loss": 0.03, "outages": [Outage(0, from_s=0)]},
}
LOSSES = [
    pytest.param(replace(PAIR, outages=IN_TURN), id="both in turn"),
    pytest.param(
        replace(PAIR, outages=[Outage(0, from_s=70)], disruptions=[Disruption("sleep", 1)]),
        id="while a phone sleeps",
    ),
    pytest.param(
        replace(PAIR, servers=1, outages=IN_TURN[:1], recovery_s=130), id="the only one returns"
    ),
    pytest.param(FOUR, id="four", marks=pytest.mark.long),
    pytest.param(replace(FOUR, members=MIXED), id="mixed", marks=pytest.mark.long),
]


@pytest.fixture(scope="module", params=VERSIONS)
def model(request):
    with Model(request.param) as model:
        yield model


@pytest.mark.parametrize("case", STARTS)
def test_peers_start_and_meet_through_any_server_that_responds(model, case):
    run = model.run(replace(PAIR, length_s=10, **STARTS[case]), SEED, module=True)

    assert all(0 < each.ready_ms - each.started_ms < READY_MS for each in run.journals)
    assert all(each.joins for each in run.journals)
    assert run.errors == []


@pytest.mark.parametrize("population", LOSSES)
def test_relayed_peers_talk_again_within_a_minute(model, population):
    run = model.run(population, SEED, module=True)

    assert count([run]).lost_percent < 1, "\n".join(describe(run))
    assert run.errors == []


def test_without_the_module_no_peer_starts_while_the_first_server_is_down(model):
    run = model.run(replace(PAIR, length_s=60, **STARTS["the first is down"]), SEED)

    assert [each.nat_type for each in run.journals] == [None, None]


@pytest.mark.long
def test_a_peer_without_a_network_does_not_try_more_and_more_often(model):
    habit = """
    let attempts = 0
    peer.on('#connecting', () => ++attempts === 100 && console.warn('too many attempts'))"""

    run = model.run(replace(PAIR, offline_s=200), SEED, module=True, habit=habit)

    assert run.errors == []
    assert all(each.joins for each in run.journals)
