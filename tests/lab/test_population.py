"""A short form of bench/reference.py: ten keep-alives of reference peers that need the relay."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from tests.support.lab.introducers import introducers
from tests.support.lab.nat import NatKind
from tests.support.lab.population import Habits, Population, count
from tests.support.lab.world import World

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("reference_peers")]

KEEP_ALIVE_S = 4


async def talk(kinds):
    async with AsyncExitStack() as stack:
        world = stack.enter_context(World())
        node = introducers("srpnode", world, KEEP_ALIVE_S)
        stack.push_async_callback(node.stop)
        entries = await node.fresh()
        population = await stack.enter_async_context(Population(world, KEEP_ALIVE_S, seed=1))
        for kind in kinds:
            population.add(kind, "room", entries)
        await population.talk(Habits(10, message_every=0.25, publish_every=2), is_patient=True)
        return count(population.list_pairs())


def test_peers_behind_symmetric_nats_lose_nothing_in_ten_keep_alives():
    outcome = asyncio.run(talk([NatKind.SYMMETRIC] * 2))

    assert (outcome.messages, outcome.publishes) == (80, 10)
    assert (outcome.lost_messages, outcome.lost_publishes) == (0, 0)
    assert (outcome.forgotten, outcome.repeats) == (0, 0)
