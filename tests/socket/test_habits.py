"""The advice of socket-runtime.md, for unmodified 0.5.4 peers in virtual time."""

import dataclasses

import pytest

from tests.support.lab.model.outcome import count, describe
from tests.support.lab.model.populations import POPULATIONS
from tests.support.lab.model.runner import Model

pytestmark = pytest.mark.full

WITHOUT_SAMPLE = "return { publish: (event, value) => room.emit(event, value) }"
# The peer asks its `firewall` about each packet. The NAT discovery needs two of these pongs.
LOSE_ONE_PONG = """
let pongs = 0
peer.peer.firewall = packet => !packet.message.reflectionId || ++pongs !== 2
"""


def run(name, seeds, **program):
    population = dataclasses.replace(POPULATIONS[name], length_s=240)
    model = Model("0.5.4")
    return [model.run(population, seed, **program) for seed in seeds]


@pytest.mark.parametrize(
    ("name", "seeds"),
    [
        ("phone", [1]),
        # It sends few messages, so the losses of one seed vary by more than the margin.
        pytest.param("forgetful", [1, 2, 3], marks=pytest.mark.long),
    ],
)
def test_the_module_saves_the_events_and_nearly_all_direct_messages(name, seeds):
    plain, advised = run(name, seeds, habit=WITHOUT_SAMPLE), run(name, seeds, module=True)

    before, after = count(plain), count(advised)

    assert before.lost_publishes > before.publishes / 2
    assert after.lost_publishes == 0
    assert after.lost_percent < min(5, before.lost_percent / 2), "\n".join(describe(advised[0]))


@pytest.mark.parametrize(
    ("name", "servers"),
    [("lobby", 2), ("rooms", 1), pytest.param("rooms", 2, marks=pytest.mark.long)],
)
def test_members_meet_in_each_room(name, servers):
    population = dataclasses.replace(POPULATIONS[name], length_s=120, servers=servers)

    model = Model("0.5.4")
    result = model.run(population, seed=1, module=True)

    outcome = count([result])
    assert (outcome.lost_publishes, result.errors) == (0, [])
    assert outcome.lost_percent < 2, "\n".join(describe(result))


@pytest.mark.parametrize(
    ("module", "lost_percent"), [(False, 100), (True, 0)], ids=["plain", "module"]
)
def test_a_start_that_loses_a_pong_needs_the_retry(module, lost_percent):
    population = dataclasses.replace(POPULATIONS["homes"], length_s=60)

    model = Model("0.5.4")
    outcome = count([model.run(population, seed=1, habit=LOSE_ONE_PONG, module=module)])

    assert outcome.lost_percent == lost_percent
