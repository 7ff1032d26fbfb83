"""The installed node relays for unmodified reference peers behind the kernel's symmetric NATs."""

import asyncio
import json
import subprocess

import pytest

from tests.packaging import server
from tests.packaging.booting import MAIN, booted
from tests.support.lab.clients import Known
from tests.support.lab.nat import NatKind
from tests.support.lab.population import Habits, Population, count
from tests.support.lab.world import INTERNET, World

pytestmark = pytest.mark.long

KEEP_ALIVE_S = 30
TEN_MINUTES = Habits(20, message_every=0.5 / KEEP_ALIVE_S, publish_every=1)


def attach(machine, world):
    """Gives the machine a public address in the world, and a default route."""
    lines = [
        f"link add wan type veth peer name machine netns {world.internet.keeper.pid}",
        f"address add {world.allocate()}/{INTERNET.prefixlen} dev wan",
        "link set wan up",
        "route add default dev wan",
    ]
    subprocess.run(
        machine.network("ip", "-batch", "-"), input="\n".join(lines), text=True, check=True
    )
    world.internet.ip("link set machine up master internet")


async def talk(world, entries):
    async with Population(world, KEEP_ALIVE_S, seed=1) as population:
        for _ in range(2):
            population.add(NatKind.SYMMETRIC, "room", entries)
        await population.talk(TEN_MINUTES, is_patient=True)
        return count(population.list_pairs())


def test_reference_peers_lose_nothing_in_ten_minutes():
    with booted(MAIN) as machine, World() as world:
        attach(machine, world)
        server.install(machine, server.package())
        info = json.loads(machine.run("srpnode", "info", "--json").stdout)
        entries = [Known(entry["address"], entry["port"], entry["peerId"]) for entry in info]

        outcome = asyncio.run(talk(world, entries))

        status = json.loads(machine.run("srpnode", "status", "--json").stdout)
    assert (outcome.messages, outcome.publishes) == (2400, 40)
    assert (outcome.lost_messages, outcome.lost_publishes, outcome.forgotten) == (0, 0, 0)
    assert sum(each["counters"]["out_stream"] for each in status["identities"]) == 2400
