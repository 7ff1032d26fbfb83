"""Measures history beside plain JetStream clients: python -m bench.history [ROW ...]

Everything runs on loopback, with all clients in this process. Events have 200 bytes, and NATS has
three servers. `missed`, `latest`, `bulk` and `crowd` use the Python client, and `node` repeats
`bulk` in Node.js. `process` and `servers` measure the service with bare protocol clients.
"""

import argparse
import asyncio
import os
import re
import resource
import struct
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import mean, median

import aiohttp

from bench.support.history_systems import EVENT_BYTES, NAME, Join, Nats, Plain, Sqlite, SyncedNats
from tests.support.servers.cluster import Cluster
from tests.support.servers.stage import Stage, until
from tests.support.wire.log_client import Client, OpenRoom
from tools.node import node, web_dir

SYSTEMS = {"sqlite": Sqlite, "nats": Nats, "synced": SyncedNats, "plain": Plain}
EVENTS = IDLE_CLIENTS = 10_000
MEMBERS = 300
LATEST = 50

Rows = AsyncIterator[tuple[str, str]]
System = Sqlite | Plain


def make_events(count: int) -> list[bytes]:
    return [os.urandom(EVENT_BYTES) for _ in range(count)]


async def time_reading(join: Join, name: str, count: int) -> float:
    times: list[float] = []
    start_s = time.monotonic()
    await join(name, lambda _: times.append(time.monotonic()))
    await until(lambda: len(times) == count)
    return times[-1] - start_s


async def missed(system: System, clients: AsyncExitStack) -> Rows:
    """The median of five rooms, whose events are spread among those of all other rooms."""
    rooms = 0
    for total in (100_000, 1_000_000) if type(system) is Sqlite else (100_000,):
        names = [f"missed-{total}-{number}" for number in range(5)]
        async with AsyncExitStack() as writer:
            join = await system.connect(writer)
            senders = [await join(name, None) for name in names]
            for _ in range(20):
                await asyncio.gather(*(send(make_events(1)) for send in senders))
                await system.add_rooms((total - rooms) // 20)
        rooms, join = total, await system.connect(clients)
        taken_s = median([await time_reading(join, name, 20) for name in names])
        yield f"20 missed events among {total} rooms", f"{taken_s:.3f} s"


async def latest(system: System, _: AsyncExitStack) -> Rows:
    """The median of newcomers that alternate between the two rooms, each with its own client."""
    if isinstance(system, Plain):
        return
    times: dict[int, list[float]] = {1_000: [], 1_000_000: []}
    async with AsyncExitStack() as writer:
        join = await system.connect(writer, latest=0)
        for count in times:
            await system.add_records([f"latest-{count}"], count - LATEST)
            await (await join(f"latest-{count}", None))(make_events(LATEST))
    for count in [*times] * 15:
        async with AsyncExitStack() as newcomer:
            join = await system.connect(newcomer, latest=LATEST)
            times[count].append(await time_reading(join, f"latest-{count}", LATEST))
    for count, taken_s in times.items():
        yield f"the latest {LATEST} of {count} events in a room", f"{median(taken_s):.3f} s"


async def bulk(system: System, clients: AsyncExitStack) -> Rows:
    async with AsyncExitStack() as writer:
        send = await (await system.connect(writer))("bulk", None)
        start_s = time.monotonic()
        await send(make_events(EVENTS))
        rate = EVENTS / (time.monotonic() - start_s)
    yield "confirmed events a second, one client", f"{rate:.0f}"
    taken_s = await time_reading(await system.connect(clients), "bulk", EVENTS)
    yield f"catch up on {EVENTS} events", f"{taken_s:.2f} s"


async def bulk_in_node(system: System, _: AsyncExitStack) -> Rows:
    if isinstance(system, Plain):
        return
    program = node(), Path(__file__).parent / "support/history.mjs", web_dir() / "src/node.js"
    argv = [*map(str, (*program, system.site.url, NAME, EVENTS, EVENT_BYTES))]
    write_s, read_s = map(float, (await asyncio.to_thread(subprocess.check_output, argv)).split())
    yield "Node.js: confirmed events a second, one client", f"{EVENTS / write_s:.0f}"
    yield f"Node.js: catch up on {EVENTS} events", f"{read_s:.2f} s"


async def crowd(system: System, clients: AsyncExitStack) -> Rows:
    delays: list[float] = []

    def receive(event: bytes) -> None:
        delays.append(time.monotonic() - struct.unpack_from("d", event)[0])

    for _ in range(MEMBERS // 10):
        joins = await asyncio.gather(*(system.connect(clients) for _ in range(10)))
        await asyncio.gather(*(join("crowd", receive) for join in joins))
    send = await (await system.connect(clients))("crowd", None)
    await asyncio.sleep(2)
    for _ in range(20):
        await send([struct.pack("d", time.monotonic()).ljust(EVENT_BYTES)])
        await asyncio.sleep(0.5)
    await until(lambda: len(delays) == 20 * MEMBERS)
    yield f"room of {MEMBERS}, p99", f"{sorted(delays)[len(delays) * 99 // 100]:.3f} s"


async def deliver(members: list[OpenRoom], count: int) -> None:
    """Members take turns to append. Each event reaches all of them before the next is sent."""
    followers = [await member.follow() for member in members]
    for number in range(count):
        await members[number % len(members)].fill(1)
        for pages in followers:
            await pages.take()


async def process(system: System, clients: AsyncExitStack) -> Rows:
    """Each idle client follows a room of its own."""
    if isinstance(system, Plain):
        return
    session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))
    await clients.enter_async_context(session)

    async def join(number: int, name: str) -> OpenRoom:
        headers = {"X-Forwarded-For": f"10.{number // 256}.{number % 256}.1"}
        client = await Client.connect(session, system.site.url, NAME, headers=headers)
        return await client.open(name)

    for start in range(0, IDLE_CLIENTS, 100):
        for room in await asyncio.gather(*(join(n, str(n)) for n in range(start, start + 100))):
            await room.follow()
    await asyncio.sleep(1)
    assert system.site.status()["history"]["connections"] >= IDLE_CLIENTS
    pages = int(Path(f"/proc/{system.site.service.process.pid}/statm").read_text().split()[1])
    resident_mb = pages * resource.getpagesize() / 1e6
    yield f"memory of the service with {IDLE_CLIENTS} idle clients", f"{resident_mb:.0f} MB"


def count_tcp_bytes(stages: list[Stage], nats: Cluster | None) -> list[int]:
    """Each server's TCP payload with clients and other servers, in both directions."""
    lines = subprocess.check_output(["ss", "-tinpOH"], text=True).splitlines()
    totals = [0] * len(stages)
    for index, stage in enumerate(stages):
        for line in lines:
            local = line.split()[3]
            is_nats = nats and f"pid={nats.processes[index].pid}," in line
            if stage.service.url.endswith(local) or (is_nats and local not in nats.urls[index]):
                totals[index] += sum(map(int, re.findall(r"bytes_(?:sent|received):(\d+)", line)))
    return totals


async def measure_traffic(count: int) -> dict[int, list[int]]:
    """By room size. In this worst case, a room's members use as many servers as possible."""
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        nats = stack.enter_context(Cluster(count)) if count > 1 else None
        stages, traffic = [], {}
        for url in nats.urls if nats else ["sqlite"]:
            stages.append(await stack.enter_async_context(Stage(directory, engine=url)))
            await stages[-1].serve()
        clients = [await stages[number % count].connect() for number in range(MEMBERS)]
        for size in (5, 30):
            rooms = [
                [await clients[(n * size + k) % MEMBERS].open(f"{size}-{n}") for k in range(size)]
                for n in range(30)
            ]
            before = count_tcp_bytes(stages, nats)
            await asyncio.gather(*(deliver(members, 12) for members in rooms))
            after = count_tcp_bytes(stages, nats)
            traffic[size] = [new - old for new, old in zip(after, before, strict=True)]
            for members in rooms:
                await asyncio.gather(*(member.ask("close") for member in members))
        return traffic


async def servers() -> Rows:
    """Ten services, each with its own NATS server, against one service with SQLite."""
    one, ten = await measure_traffic(1), await measure_traffic(10)
    for size, (alone,) in one.items():
        shares = f"{mean(ten[size]) / alone:.2f}, busiest {max(ten[size]) / alone:.2f}"
        yield f"traffic of each of ten servers relative to one, rooms of {size}", shares


SCENARIOS = {
    "bulk": bulk,
    "node": bulk_in_node,
    "crowd": crowd,
    "process": process,
    "missed": missed,
    "latest": latest,
}


async def run(rows: list[str], systems: list[str]) -> None:
    table: dict[str, dict[str, str]] = {}
    try:
        for name, row in ((name, row) for name in systems for row in rows if row in SCENARIOS):
            async with SYSTEMS[name]() as system, AsyncExitStack() as clients:
                await system.start()
                async for title, value in SCENARIOS[row](system, clients):
                    table.setdefault(title, {})[name] = value
        if "servers" in rows and "nats" in systems:
            table |= {title: {"nats": value} async for title, value in servers()}
    finally:
        print(f"| | {' | '.join(SYSTEMS[name].title for name in systems)} |")
        print("|---" + "|---:" * len(systems) + "|")
        for title, values in table.items():
            print(f"| {title} | {' | '.join(values.get(name, '') for name in systems)} |")


if __name__ == "__main__":
    names = [*SCENARIOS, "servers"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", default=names, help=", ".join(names))
    parser.add_argument("--system", action="append", choices=SYSTEMS)
    options = parser.parse_args()
    if not {*options.rows} <= {*names}:
        parser.error(f"the rows are {', '.join(names)}")
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    asyncio.run(run(options.rows, options.system or list(SYSTEMS)))
