"""Two daemons follow "Survive the loss of a server", for peers behind symmetric kernel NATs.

The test prints how long each step takes. tests/socket/test_failover.py checks these times.
"""

import asyncio
import itertools
import json
import re
import shutil
import textwrap
import time

import pytest

from tests.lab.talking import start_talker
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async
from tests.support.clients.manual import blocks, talking
from tests.support.clients.socket_runtime import (
    fill_in_sample,
    make_command,
    needs_runtime,
    running,
)
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import STEADY_TICKS, Scene
from tests.support.lab.world import INTERNET
from tests.support.wire.reference import STABLE, VERSIONS

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("reference_peers")]

(LINK,) = blocks("docs/server/relay.md", "toml", "Survive the loss of a server")
RETURN_S = 30
TICKS = """
setInterval(() => room.peers.forEach(member => member.emit('said', `tick ${Date.now()}`)), 500)
"""


async def start_servers(scene):
    """Returns the servers, and the entries of both."""
    servers = [scene.site(NatKind.NONE) for _ in range(2)]
    names = [f"{each.address} node{n}.example.org\n" for n, each in enumerate(servers, start=1)]
    scene.hosts.write_text("".join(names))
    for server in servers:
        await scene.server(server, textwrap.dedent(LINK))
    return servers, await wait_for_entries(scene, servers[1])


async def wait_for_entries(scene, server):
    status, text = await scene.command(server, "info", "--json", "--linked", "-c", server.config)
    assert status == 0
    return sorted(json.loads(text), key=lambda entry: entry["address"])


async def lose(scene, server, loses_keys):
    server.node.process.kill()
    await server.node.process.wait()
    if loses_keys:
        shutil.rmtree(scene.folder / server.name)


async def bring_back(scene, server):
    (scene.folder / f"{server.name}.sock").unlink()
    await scene.server(server, textwrap.dedent(LINK))
    await wait_for_entries(scene, server)
    await asyncio.sleep(RETURN_S)
    _, status = await scene.command(server, "status", "--json", "-c", server.config)
    assert json.loads(status)["conditions"] == []


class Applications:
    """Runs the manual's first program, each time behind a new NAT."""

    def __init__(self, scene, entries):
        self._scene = scene
        # Failover must not need this call.
        self._sample = fill_in_sample(entries).replace("watchMembers(room)", "null")
        self._numbers = itertools.count()

    def _add_home(self):
        """Its line loses nothing, because the reference peer does not retransmit."""
        site = self._scene.world.site(f"home{next(self._numbers)}", NatKind.SYMMETRIC)
        return site.hosts[0].namespace

    def run(self, version, room, more=""):
        source = self._sample.replace("lobby", room) + more
        return talking(self._add_home().enter(make_command(version, source, INTERNET)))

    def start_ticking(self, version, room):
        """Returns a function that reads the output."""
        terminal = self._scene.enter_context(self.run(version, room, TICKS))
        return lambda: "\n".join(terminal.lines)

    def start_ticking_in_runtime(self, folder):
        desktop = self._scene.enter_context(running(self._add_home(), folder, self._sample + TICKS))
        return lambda: desktop.output


async def start_talkers(scene, entries):
    return [
        await start_talker(scene, client, scene.site(NatKind.SYMMETRIC).hosts[0], peers=entries)
        for client in ("python", "nodejs")
    ]


async def wait_for_ticks(outputs):
    """Waits until each member has got a direct message that was sent after this call."""
    since_ms = 1000 * time.time()

    def list_delays_s(output):
        times_ms = map(int, re.findall(r"tick (\d+)", output()))
        return [round(ms - since_ms) / 1000 for ms in times_ms if ms > since_ms]

    await eventually_async(lambda: all(map(list_delays_s, outputs)), "direct messages")
    print("seconds until direct messages arrive:", [list_delays_s(each)[0] for each in outputs])


async def wait_for_talkers(talkers):
    since = time.monotonic()
    for talker in talkers:
        await talker.wait("tick", after=since, count=STEADY_TICKS)
    print(f"our clients talk after {time.monotonic() - since:.1f} s")


async def wait_for_newcomer(applications, version):
    since = time.monotonic()
    with applications.run(version, "archive") as newcomer:
        await eventually_async(lambda: newcomer.find("an older event"), "the older event")
    print(f"a newcomer of {version} has the older event after {time.monotonic() - since:.1f} s")


async def wait_for_new_pair(applications, version, room):
    since = time.monotonic()
    with applications.run(version, room, TICKS) as a, applications.run(version, room, TICKS) as b:
        await eventually_async(lambda: a.find("hello") and b.find("hello"), "their greetings")
        print(f"two newcomers of {version} are ready after {time.monotonic() - since:.1f} s")
        await eventually_async(lambda: a.find("tick") and b.find("tick"), "direct messages")
        print(f"they talk after {time.monotonic() - since:.1f} s")


async def lose_in_turn(scene, servers, loses_keys=False):
    """Yields while only the second server runs, and again while only the first runs."""
    for server in servers:
        await lose(scene, server, loses_keys)
        yield
        if server is servers[0]:
            await bring_back(scene, server)


@asynchronous
async def test_all_kinds_of_peer_outlive_each_server():
    async with Scene() as scene:
        servers, entries = await start_servers(scene)
        applications = Applications(scene, entries)
        publish = "peer.on('#ready', () => room.emit('said', 'an older event'))"
        with applications.run(STABLE, "archive", publish):
            await wait_for_newcomer(applications, STABLE)
        outputs = [applications.start_ticking(each, room=each) for each in VERSIONS * 2]
        talkers = await start_talkers(scene, entries)
        await asyncio.gather(wait_for_ticks(outputs), wait_for_talkers(talkers))

        async for _ in lose_in_turn(scene, servers):
            newcomers = [wait_for_newcomer(applications, version) for version in VERSIONS]
            await asyncio.gather(wait_for_ticks(outputs), wait_for_talkers(talkers), *newcomers)


@asynchronous
async def test_socket_peers_use_a_server_that_returns_with_new_keys():
    """Our own clients refuse another ID than their entry's, so they need the second server."""
    async with Scene() as scene:
        (first, second), entries = await start_servers(scene)
        applications = Applications(scene, entries)
        outputs = [applications.start_ticking(each, room=each) for each in VERSIONS * 2]
        await wait_for_ticks(outputs)

        await lose(scene, first, loses_keys=True)
        await bring_back(scene, first)
        for version in VERSIONS:
            await wait_for_new_pair(applications, version, f"{version} with both")
        await wait_for_talkers(await start_talkers(scene, entries))

        await lose(scene, second, loses_keys=True)
        await wait_for_ticks(outputs)
        for version in VERSIONS:
            await wait_for_new_pair(applications, version, f"{version} with the first")


@needs_runtime
@asynchronous
async def test_the_real_runtime_outlives_each_server(tmp_path):
    async with Scene() as scene:
        servers, entries = await start_servers(scene)
        applications = Applications(scene, entries)
        outputs = [
            applications.start_ticking_in_runtime(tmp_path),
            applications.start_ticking(STABLE, "lobby"),
        ]
        await wait_for_ticks(outputs)

        async for _ in lose_in_turn(scene, servers, loses_keys=True):
            await wait_for_ticks(outputs)
