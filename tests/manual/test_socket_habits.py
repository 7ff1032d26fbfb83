"""The advice of socket-runtime.md, for unmodified 0.5.4 peers in virtual time."""

import dataclasses

import pytest

from tests.support.clients.manual import blocks
from tests.support.clients.socket_runtime import PAGE, WATCH_MEMBERS
from tests.support.lab.model.outcome import count, describe
from tests.support.lab.model.populations import POPULATIONS
from tests.support.lab.model.runner import Model

pytestmark = pytest.mark.full

WITHOUT_SAMPLE = "return { publish: (event, value) => room.emit(event, value) }"
WITH_SAMPLE = f"""{WATCH_MEMBERS}
const members = watchMembers(room)
peer.membersOfFirstRoom ??= members
return {{
  send: (event, value) => peer.membersOfFirstRoom.forEach(member => member.emit(event, value)),
  publish: (event, value) => room.emit(event, value)
}}"""
(RETRY,) = blocks(PAGE, "js", "A start that hangs")
# The peer asks its `firewall` about each packet. The NAT discovery needs two of these pongs.
LOSE_ONE_PONG = """
let pongs = 0
peer.peer.firewall = packet => !packet.message.reflectionId || ++pongs !== 2
"""


def run(name, habit):
    with Model("0.5.4") as model:
        return model.run(dataclasses.replace(POPULATIONS[name], length_s=240), seed=1, habit=habit)


@pytest.mark.parametrize("name", ["forgetful", "phone", "rooms"])
def test_the_sample_saves_the_events_and_nearly_all_direct_messages(name):
    plain, advised = run(name, WITHOUT_SAMPLE), run(name, WITH_SAMPLE)

    before, after = count([plain]), count([advised])

    assert before.lost_publishes > before.publishes / 2
    assert after.lost_publishes == 0
    assert after.lost_percent < min(5, before.lost_percent / 2), "\n".join(describe(advised))


@pytest.mark.parametrize(
    ("remedy", "lost_percent"), [("", 100), (RETRY, 0)], ids=["plain", "retry"]
)
def test_a_start_that_loses_a_pong_needs_the_retry(remedy, lost_percent):
    population = dataclasses.replace(POPULATIONS["homes"], length_s=60)

    with Model("0.5.4") as model:
        outcome = count([model.run(population, seed=1, habit=LOSE_ONE_PONG + remedy)])

    assert outcome.lost_percent == lost_percent
