"""Recovery times of Python peers behind kernel NATs: python -m tests.lab --recovery

Each disruption yields rows of a table: what happened, and the seconds that it cost.
"""

import asyncio
import statistics
from time import monotonic

from tests.support.lab.nat import LAN, NatKind
from tests.support.lab.scene import Scene, outage_s
from tests.support.lab.world import LAN_ROUTER

DAY_S = 86_400


async def blocked_path(scene):
    scene.name(await scene.server())
    sites = scene.site(), scene.site()
    talkers = await scene.talkers(sites, "direct")
    since = monotonic()
    scene.world.part(*sites)
    yield "The direct path is blocked | messages flow again", await outage_s(talkers, since)
    since = monotonic()
    scene.world.mend()
    direct = [await talker.wait("path", "direct", since) for talker in talkers]
    yield "The direct path returns | both peers use it", max(direct) - since


async def dead_relay(scene):
    first, second = await scene.server(), await scene.server()
    scene.name(first, second)
    talkers = await scene.talkers([scene.site(NatKind.SYMMETRIC) for _ in "ab"], "relay")
    await asyncio.sleep(2)  # each node that introduces the two becomes their relay
    before = {site: _received_datagrams(site) for site in (first, second)}
    await asyncio.sleep(0.5)
    relay = max(before, key=lambda site: _received_datagrams(site) - before[site])
    since = monotonic()
    relay.node.process.kill()
    yield (
        "The relaying one of two servers dies | messages flow again",
        await outage_s(talkers, since),
    )


def _received_datagrams(site):
    lines = site.edge.run("cat", "/proc/net/snmp").splitlines()
    return int([line for line in lines if line.startswith("Udp:")][1].split()[1])


async def new_network(scene):
    scene.name(await scene.server())
    home, other, cafe = scene.site(), scene.site(), scene.site(hosts=0)
    laptop = home.hosts[0].namespace
    scene.world.namespaces.link(laptop, "wifi", cafe.edge, "guest")
    cafe.edge.ip("link set guest master lan")
    talkers = await scene.talkers([home, other], "direct")
    since = monotonic()
    address = LAN.replace(".0/", ".77/")
    laptop.ip("link del lan", f"addr add {address} dev wifi", f"route add default via {LAN_ROUTER}")
    yield "A laptop changes network | messages flow again", await outage_s(talkers, since)
    await asyncio.sleep(3)
    since = monotonic()
    cafe.change_address()
    yield "Its router gets a new address | messages flow again", await outage_s(talkers, since)


async def wrong_clocks(scene):
    scene.name(await scene.server(skew_s=-DAY_S))
    first = await scene.talker(scene.site().hosts[0])
    yield "The server's clock is a day behind | ready", await _startup_s(first, "ready")
    second = await scene.talker(scene.site().hosts[0], skew_s=DAY_S)
    yield "A member's clock is also a day ahead | `#join`", await _startup_s(second, "path")
    await first.wait("tick")


async def _startup_s(talker, event):
    return await talker.wait(event) - await talker.wait("start")


async def bad_names(scene):
    server, host = await scene.server(), scene.site().hosts[0]
    late = await scene.talker(host)
    await late.wait("start")
    plain = await scene.talker(host, server.address)
    yield "Nothing is wrong | ready", await _startup_s(plain, "ready")
    mixed = await scene.talker(host, ["gone.test", scene.world.allocate(), server.address])
    yield "One name does not resolve, one server is dead | ready", await _startup_s(mixed, "ready")
    since = monotonic()
    scene.name(server)
    yield "Names begin to resolve after the start | ready", await late.wait("ready") - since


async def lost_server(scene):
    scene.name(server := await scene.server())
    talker, _ = await scene.talkers([scene.site(NatKind.SYMMETRIC) for _ in "ab"], "relay")
    since = monotonic()
    server.change_address()
    offline = await talker.wait("offline")
    yield "The only server is gone | `#offline`", offline - since
    scene.name(server)
    await talker.wait("ready", after=offline)


async def moved_server(scene):
    """A peer may find the new address before its second node is down, and then stays online."""
    scene.name(server := await scene.server())
    talkers = await scene.talkers([scene.site(NatKind.SYMMETRIC) for _ in "ab"], "relay")
    since = monotonic()
    server.change_address()
    scene.name(server)
    yield (
        "The server moves and its name follows | messages flow again",
        await outage_s(talkers, since),
    )


async def lost_uplink(scene):
    scene.name(await scene.server())
    home = scene.site(hosts=2)
    talkers = await scene.talkers([home], "local")
    since = monotonic()
    home.edge.ip("link set wan down")
    yield "Two peers on one LAN lose the uplink | the next message", await outage_s(talkers, since)


ALL = (
    blocked_path,
    dead_relay,
    new_network,
    lost_uplink,
    lost_server,
    moved_server,
    bad_names,
    wrong_clocks,
)


async def measure(disruption):
    async with Scene() as scene:
        return {row: seconds async for row, seconds in disruption(scene)}


def print_table(runs):
    print("| disruption | time until | median | worst |\n|---|---|---:|---:|")
    for disruption in ALL:
        results = [asyncio.run(measure(disruption)) for _ in range(runs)]
        for row in results[0]:
            times = [result[row] for result in results]
            print(f"| {row} | {statistics.median(times):.1f} s | {max(times):.1f} s |", flush=True)
