"""The advice of socket-runtime.md, for unmodified 0.5.4 peers in virtual time."""

import dataclasses

import pytest

from tests.manual import earlier_socket_samples as earlier
from tests.support.lab.model.habits import WATCH_MEMBERS
from tests.support.lab.model.outcome import count, describe
from tests.support.lab.model.populations import POPULATIONS
from tests.support.lab.model.runner import Model

pytestmark = pytest.mark.full

WITHOUT_SAMPLE = "return { publish: (event, value) => room.emit(event, value) }"
EARLIER = {"habit": earlier.WATCH_MEMBERS + WATCH_MEMBERS}
MODULE = {"habit": WATCH_MEMBERS, "module": True}
# The peer asks its `firewall` about each packet. The NAT discovery needs two of these pongs.
LOSE_ONE_PONG = """
let pongs = 0
peer.peer.firewall = packet => !packet.message.reflectionId || ++pongs !== 2
"""


def run(name, seeds, **program):
    population = dataclasses.replace(POPULATIONS[name], length_s=240)
    with Model("0.5.4") as model:
        return [model.run(population, seed, **program) for seed in seeds]


@pytest.mark.parametrize(
    ("name", "advice", "seeds"),
    [
        ("phone", MODULE, [1]),
        ("rooms", MODULE, [1]),
        # It sends few messages, so the losses of one seed vary by more than the margin.
        pytest.param("forgetful", MODULE, [1, 2, 3], marks=pytest.mark.long),
        ("forgetful", EARLIER, [1]),
        pytest.param("phone", EARLIER, [1], marks=pytest.mark.long),
        pytest.param("rooms", EARLIER, [1], marks=pytest.mark.long),
    ],
)
def test_the_sample_saves_the_events_and_nearly_all_direct_messages(name, advice, seeds):
    plain, advised = run(name, seeds, habit=WITHOUT_SAMPLE), run(name, seeds, **advice)

    before, after = count(plain), count(advised)

    assert before.lost_publishes > before.publishes / 2
    assert after.lost_publishes == 0
    assert after.lost_percent < min(5, before.lost_percent / 2), "\n".join(describe(advised[0]))


@pytest.mark.parametrize(
    ("module", "remedy", "lost_percent"),
    [(False, "", 100), (False, earlier.RETRY, 0), (True, "", 0)],
    ids=["plain", "earlier", "module"],
)
def test_a_start_that_loses_a_pong_needs_the_retry(module, remedy, lost_percent):
    population = dataclasses.replace(POPULATIONS["homes"], length_s=60)

    with Model("0.5.4") as model:
        outcome = count(
            [model.run(population, seed=1, habit=LOSE_ONE_PONG + remedy, module=module)]
        )

    assert outcome.lost_percent == lost_percent
