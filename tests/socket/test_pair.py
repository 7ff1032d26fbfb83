"""The module's main job, cheap enough for `make test`."""

import pytest

from tests.support.lab.model.outcome import count, describe
from tests.support.lab.model.populations import SYMMETRIC, Member, Population
from tests.support.lab.model.runner import Model
from tests.support.wire.reference import VERSIONS


@pytest.mark.parametrize("version", VERSIONS)
def test_a_relayed_pair_exchanges_events_and_direct_messages(version):
    population = Population([Member(SYMMETRIC)] * 2, arrival_s=1, length_s=40)

    model = Model(version)
    run = model.run(population, seed=1, module=True)

    outcome = count([run])
    assert min(outcome.messages, outcome.publishes) > 0
    assert (outcome.lost_messages, outcome.lost_publishes) == (0, 0), "\n".join(describe(run))
    assert (outcome.repeats, run.errors) == (0, [])
