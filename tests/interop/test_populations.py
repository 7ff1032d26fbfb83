"""A short form of bench/reference.py: what populations of reference peers lose, in virtual time.

The seed is fixed, because the losses of a single run vary by more than the tolerance.
"""

import dataclasses

import pytest

from tests.support.lab.model.outcome import count, describe
from tests.support.lab.model.populations import POPULATIONS
from tests.support.lab.model.runner import Model
from tests.support.wire.reference import STABLE, VERSIONS

pytestmark = pytest.mark.full

SEED = 1
TOLERANCE_PERCENT = 1
SHORT = {
    name: dataclasses.replace(population, length_s=60 if name == "phones" else 200)
    for name, population in POPULATIONS.items()
}
# The most direct messages that a population may lose, in percent.
GOALS = dict.fromkeys(POPULATIONS, 1) | {"homes": 0, "pairs": 0.7}
# In pairs, 0.5.4 now and then forgets its partner, which costs 4 % with this seed.
STABLE_GOALS = GOALS | {"pairs": 5}
# Here 0.5.4 loses messages on any server, unless its application follows socket-runtime.md.
WITHOUT_GOAL = {(STABLE, "forgetful"), (STABLE, "phone"), (STABLE, "rooms")}


@pytest.fixture(
    scope="module",
    params=[pytest.param(each, marks=pytest.mark.xdist_group(each)) for each in VERSIONS],
)
def model(request):
    with Model(request.param) as model:
        yield model


@pytest.mark.parametrize("name", SHORT)
def test_a_population_meets_its_goal_and_loses_no_more_than_on_its_own_introducers(model, name):
    run = model.run(SHORT[name], SEED)

    print(*describe(run), sep="\n")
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


def test_a_message_that_a_habit_spoils_counts_as_lost(model):
    habit = "return { publish: (event, value) => room.emit(event, `${value}?`) }"

    outcome = count([model.run(POPULATIONS["homes"], SEED, habit=habit)])

    assert outcome.lost_publishes == outcome.publishes > 0
    assert outcome.lost_messages == 0
