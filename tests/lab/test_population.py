"""Ten keep-alives of reference peers that need the relay, in real time behind kernel NATs."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from tests.support.lab.introducers import introducers
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import SYMMETRIC, Member, Population
from tests.support.lab.population import Homes
from tests.support.lab.world import World
from tests.support.wire.reference import CANDIDATE, VERSIONS

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("reference_peers")]

KEEP_ALIVE_S = 4
PAIR = Population([Member(SYMMETRIC)] * 2, every_s=1, length_s=10 * KEEP_ALIVE_S, arrival_s=2)


async def talk():
    async with AsyncExitStack() as stack:
        world = stack.enter_context(World())
        node = introducers("srpnode", world, KEEP_ALIVE_S)
        stack.push_async_callback(node.stop)
        homes = await stack.enter_async_context(
            Homes(world, await node.fresh(), PAIR, KEEP_ALIVE_S)
        )
        return await homes.talk(seed=1, is_patient=True)


@pytest.mark.parametrize("version", VERSIONS)
def test_peers_behind_symmetric_nats_lose_nothing_in_ten_keep_alives(version, monkeypatch):
    monkeypatch.setenv("SRPNODE_REFERENCE", version)

    run = asyncio.run(talk())

    outcome = count([run])
    assert outcome.messages >= 60  # those of the first ten seconds do not count
    assert (outcome.lost_messages, outcome.lost_publishes, outcome.repeats) == (0, 0, 0)
    if version == CANDIDATE:  # 0.5.4 gets no reminders, so it forgets a silent partner
        assert [journal.forgotten for journal in run.journals] == [[], []]
