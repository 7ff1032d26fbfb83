"""The installed node relays for unmodified reference peers behind the kernel's symmetric NATs."""

import asyncio
import json
import subprocess

import pytest

from tests.packaging import server
from tests.packaging.booting import MAIN, booted
from tests.support.lab.clients import Known
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import SYMMETRIC, Member, Population
from tests.support.lab.population import Homes
from tests.support.lab.world import INTERNET, World

pytestmark = pytest.mark.long

TEN_MINUTES = Population([Member(SYMMETRIC)] * 2, every_s=0.5, length_s=600)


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
    async with Homes(world, entries, TEN_MINUTES) as homes:
        return count([await homes.talk(seed=1, is_patient=True)])


def test_reference_peers_lose_nothing_in_ten_minutes():
    with booted(MAIN) as machine, World() as world:
        attach(machine, world)
        server.install(machine, server.package())
        info = json.loads(machine.run("srpnode", "info", "--json").stdout)
        entries = [Known(entry["address"], entry["port"], entry["peerId"]) for entry in info]

        outcome = asyncio.run(talk(world, entries))

        status = json.loads(machine.run("srpnode", "status", "--json").stdout)
    assert outcome.messages > 2300
    assert (outcome.lost_messages, outcome.lost_publishes) == (0, 0)
    assert sum(each["counters"]["out_stream"] for each in status["identities"]) == 2400
