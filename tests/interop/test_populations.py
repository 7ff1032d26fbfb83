"""A short form of bench/reference.py: what populations of reference peers lose, in virtual time.

The seed is fixed, because the losses of a single run vary by more than the tolerance.
"""

import dataclasses
import itertools

import pytest

from tests.interop.watched import Watched
from tests.support.lab.model.outcome import count, describe
from tests.support.lab.model.populations import POPULATIONS
from tests.support.lab.model.runner import SERVERS
from tests.support.wire.reference import STABLE

pytestmark = pytest.mark.full

SEED = 1
TOLERANCE_PERCENT = 1
# Quiet members need at least two turns, so that their paths are idle in between.
LENGTHS_S = dict.fromkeys(POPULATIONS, 200) | {"phones": 60, "quiet": 300}
SHORT = {
    name: dataclasses.replace(population, length_s=LENGTHS_S[name])
    for name, population in POPULATIONS.items()
    if not population.outages  # these need the module: see tests/socket/test_failover.py
}
# The most direct messages that a population may lose, in percent.
GOALS = dict.fromkeys(POPULATIONS, 1) | {"homes": 0, "pairs": 0.7}
# In pairs, 0.5.4 now and then forgets its partner, which costs 4 % with this seed.
STABLE_GOALS = GOALS | {"pairs": 5}
# Here 0.5.4 loses messages on any server, unless its application follows socket-runtime.md.
WITHOUT_GOAL = {(STABLE, name) for name in ("forgetful", "phone", "rooms", "lobby", "quiet")}
# In the gate, "forgetful" stands for those without a goal, and "restarts" for "reboot".
LONG = {"phone", "rooms", "lobby", "quiet", "reboot"}


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.long if name in LONG else ()) for name in SHORT]
)
def test_a_population_meets_its_goal_and_loses_no_more_than_on_its_own_introducers(model, name):
    node = Watched()

    run = model.run(SHORT[name], SEED, cores=node)

    print(*describe(run), sep="\n")
    assert node.journal == []
    lost_percent = count([run]).lost_percent
    if (model.version, name) not in WITHOUT_GOAL:
        assert lost_percent <= (STABLE_GOALS if model.version == STABLE else GOALS)[name]
    if lost_percent > TOLERANCE_PERCENT:  # otherwise no result of the introducers could be better
        on_introducers = count([model.run(SHORT[name], SEED, "reference")])
        assert lost_percent <= on_introducers.lost_percent + TOLERANCE_PERCENT


def test_a_seed_repeats_a_run_exactly(model):
    population = dataclasses.replace(POPULATIONS["pairs"], length_s=10, arrival_s=1)

    first, other, again = (model.run(population, seed) for seed in (1, 2, 1))

    assert again == first
    assert other != first


def list_pauses_s(run):
    times_ms = [at_ms for at_ms, way, *_ in run.journals[0].sent if way == "send"]
    return [round(later - earlier) / 1000 for earlier, later in itertools.pairwise(times_ms)]


def test_irregular_pauses_keep_their_bounds_and_are_the_same_on_both_servers(model):
    population = dataclasses.replace(POPULATIONS["homes"], every_s=1, longest_turn_s=5, length_s=20)

    ours, theirs = (list_pauses_s(model.run(population, SEED, server)) for server in SERVERS)

    assert ours == theirs
    assert 1 <= min(ours) < max(ours) <= 5


def test_a_message_that_a_habit_spoils_counts_as_lost(model):
    habit = "return { publish: (event, value) => room.emit(event, `${value}?`) }"

    outcome = count([model.run(POPULATIONS["homes"], SEED, habit=habit)])

    assert outcome.lost_publishes == outcome.publishes > 0
    assert outcome.lost_messages == 0
