"""Two daemons follow "Survive the loss of a server", for peers behind symmetric kernel NATs.

The test prints how long each step takes. tests/socket/test_failover.py checks these times.
"""

import asyncio
import shutil
import time

import pytest

from tests.lab.talking import start_talker
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async
from tests.support.clients.devices import (
    LINK,
    RUNTIME,
    Device,
    fetch_entries,
    list_duplicates,
    list_gaps_s,
    now_ms,
    start_linked_servers,
    wait_for_all,
    wait_for_messages,
)
from tests.support.clients.socket_runtime import fill_in_sample, needs_runtime
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import STEADY_TICKS, Scene
from tests.support.servers.command import query
from tests.support.wire.reference import STABLE, VERSIONS

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("reference_peers")]

TICKS = """
setInterval(() => room.peers.forEach(member => member.emit('said', `tick ${Date.now()}`)), 500)
"""


async def start_servers(scene):
    """Returns the servers, and the entries of both."""
    servers = [scene.site(NatKind.NONE) for _ in range(2)]
    await start_linked_servers(scene, servers)
    return servers, await fetch_entries(scene, servers[1])


async def lose(scene, server, loses_keys):
    server.node.process.kill()
    await server.node.process.wait()
    if loses_keys:
        shutil.rmtree(scene.folder / server.name)


async def bring_back(scene, server):
    (scene.folder / f"{server.name}.sock").unlink()
    await scene.server(server, LINK)
    await fetch_entries(scene, server)

    def list_conditions():
        return query(server.config, "status")["conditions"]

    await eventually_async(lambda: not list_conditions(), list_conditions)


class Applications:
    """Runs a program, each time behind a new NAT."""

    def __init__(self, scene, entries):
        self._scene = scene
        self._sample = fill_in_sample(entries)

    def start(self, version, room, more=TICKS):
        return Device(self._scene).run(version, self._sample.replace("lobby", room) + more)


async def start_talkers(scene, entries):
    return [
        await start_talker(scene, client, scene.site(NatKind.SYMMETRIC).hosts[0], peers=entries)
        for client in ("python", "nodejs")
    ]


async def wait_for_ticks(members):
    """Waits until each member has got a direct message that was sent after this call."""
    since_ms = now_ms()

    def list_delays_s(member):
        return [(ms - since_ms) / 1000 for ms in member.list_times_ms("tick", since_ms)]

    await eventually_async(lambda: all(map(list_delays_s, members)), "direct messages")
    print("seconds until direct messages arrive:", [list_delays_s(each)[0] for each in members])


async def wait_for_talkers(talkers):
    since = time.monotonic()
    for talker in talkers:
        await talker.wait("tick", after=since, count=STEADY_TICKS)
    print(f"our clients talk after {time.monotonic() - since:.1f} s")


async def wait_for_newcomer(applications, version):
    since = time.monotonic()
    newcomer = applications.start(version, "archive", more="")
    await newcomer.wait_for("an older event")
    newcomer.stop()
    print(f"a newcomer of {version} has the older event after {time.monotonic() - since:.1f} s")


async def wait_for_new_pair(applications, version, room):
    since = time.monotonic()
    a, b = applications.start(version, room), applications.start(version, room)
    await asyncio.gather(a.wait_for("hello"), b.wait_for("hello"))
    print(f"two newcomers of {version} are ready after {time.monotonic() - since:.1f} s")
    await asyncio.gather(a.wait_for("tick"), b.wait_for("tick"))
    print(f"they talk after {time.monotonic() - since:.1f} s")
    a.stop()
    b.stop()


async def lose_in_turn(scene, servers, loses_keys=False):
    """Yields while only the second server runs, and again while only the first runs."""
    for server in servers:
        await lose(scene, server, loses_keys)
        yield
        if server is servers[0]:
            await bring_back(scene, server)


def count_relayed(server):
    identities = query(server.config, "status")["identities"]
    return sum(each["counters"]["out_stream"] for each in identities)


@pytest.mark.parametrize("version", VERSIONS)
@asynchronous
async def test_a_pair_that_loses_its_relay_misses_no_event_and_gets_nothing_twice(version):
    async with Scene() as scene:
        servers = [scene.world.site(name, NatKind.NONE) for name in ("one", "two")]
        await start_linked_servers(scene, servers)
        entries = await fetch_entries(scene, servers[1])
        pair = [Device(scene, user).start(version, entries) for user in ("ann", "bob")]
        await wait_for_messages(pair)
        relay, since_ms = max(servers, key=count_relayed), now_ms()

        await lose(scene, relay, loses_keys=False)

        await wait_for_messages(pair)
        await wait_for_all("event", pair, since_ms)
        assert list_duplicates(pair) == []
        print("seconds without direct messages:", list_gaps_s(pair, since_ms))


@asynchronous
async def test_all_kinds_of_peer_outlive_each_server():
    async with Scene() as scene:
        servers, entries = await start_servers(scene)
        applications = Applications(scene, entries)
        publish = "peer.on('#ready', () => room.emit('said', 'an older event'))"
        publisher = applications.start(STABLE, "archive", publish)
        await wait_for_newcomer(applications, STABLE)
        publisher.stop()
        members = [applications.start(each, room=each) for each in VERSIONS * 2]
        talkers = await start_talkers(scene, entries)
        await asyncio.gather(wait_for_ticks(members), wait_for_talkers(talkers))

        async for _ in lose_in_turn(scene, servers):
            newcomers = [wait_for_newcomer(applications, version) for version in VERSIONS]
            await asyncio.gather(wait_for_ticks(members), wait_for_talkers(talkers), *newcomers)


@asynchronous
async def test_socket_peers_use_a_server_that_returns_with_new_keys():
    """Our own clients refuse another ID than their entry's, so they need the second server."""
    async with Scene() as scene:
        (first, second), entries = await start_servers(scene)
        applications = Applications(scene, entries)
        members = [applications.start(each, room=each) for each in VERSIONS * 2]
        await wait_for_ticks(members)

        await lose(scene, first, loses_keys=True)
        await bring_back(scene, first)
        for version in VERSIONS:
            await wait_for_new_pair(applications, version, f"{version} with both")
        await wait_for_talkers(await start_talkers(scene, entries))

        await lose(scene, second, loses_keys=True)
        await wait_for_ticks(members)
        for version in VERSIONS:
            await wait_for_new_pair(applications, version, f"{version} with the first")


@needs_runtime
@asynchronous
async def test_the_real_runtime_outlives_each_server():
    async with Scene() as scene:
        servers, entries = await start_servers(scene)
        applications = Applications(scene, entries)
        members = [applications.start(each, "lobby") for each in (RUNTIME, STABLE)]
        await wait_for_ticks(members)

        async for _ in lose_in_turn(scene, servers, loses_keys=True):
            await wait_for_ticks(members)
