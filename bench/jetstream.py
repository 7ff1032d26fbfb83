"""A real node beside NATS JetStream with `sync_interval: always`: python -m bench.jetstream

JetStream runs with one stream and with many, and each row compares the node with the better one.
All get a full store with the lines and photos of support/filling.py, and a control group with the
same memory, which includes the page cache. docs/internals/performance.md describes the rows.
This needs root, and with the default size it writes over ten gigabytes.
"""

import argparse
import asyncio
import itertools
import math
import os
import random
import resource
import statistics
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import NamedTuple

from nats.errors import ConnectionClosedError

from bench.support.filling import make_datagrams, name_room
from bench.support.relay_systems import (
    LISTED_AFTER_S,
    JetStream,
    Publish,
    ShardedJetStream,
    Srpnode,
    System,
)
from bench.support.socket_crowd import make_event
from tests.support.base.cgroups import limit_memory, remove_group
from tests.support.base.waiting import eventually_async

SYSTEMS: dict[str, type[Srpnode | JetStream]] = {
    "srpnode": Srpnode,
    "jetstream": JetStream,
    "sharded": ShardedJetStream,
}
SEED = 1
ROOMS = 5000
DATAGRAM_BYTES = 1057  # in the store, on average
LIVE_ROOMS = 100
RECEIVERS = 5  # in each, besides the sender
SETTLING_S = 3
RATES = 5, 170, 800  # events a second
REPLAYED_ROOMS = 20  # one after the other
READERS = 50  # at once


class Row(NamedTuple):
    title: str
    value: float
    is_cost: bool = True  # less is better; other rows only describe the run


Rows = AsyncIterator[Row]


async def time_confirmation(publish: Publish, event: bytes) -> float:
    began_s = time.monotonic()
    await publish(event)
    return time.monotonic() - began_s


async def send_events(system: System, rate: int, seconds: int) -> tuple[float, float, float]:
    """Returns the CPU time for each, the median wait for its confirmation, and the rate reached.

    The events come at random times, from random members.
    """
    received: list[None] = []
    waits: list[asyncio.Task[float]] = []
    async with AsyncExitStack() as clients:
        members = [
            (room, await system.join(clients, room, lambda: received.append(None)))
            for room in (os.urandom(32) for _ in range(LIVE_ROOMS))
            for _ in range(1 + RECEIVERS)
        ]
        await asyncio.sleep(SETTLING_S)
        before_s, count = system.read_cpu_s(), rate * seconds
        began_s = due_s = time.monotonic()
        async with asyncio.TaskGroup() as publishes:
            for room, publish in random.choices(members, k=count):
                due_s += random.expovariate(rate)
                await asyncio.sleep(due_s - time.monotonic())
                waits.append(publishes.create_task(time_confirmation(publish, make_event(room))))
            reached = count / (time.monotonic() - began_s)
        await eventually_async(lambda: len(received) == RECEIVERS * count, "all copies")
        await asyncio.sleep(LISTED_AFTER_S)
        cpu_s = (system.read_cpu_s() - before_s) / count
        return cpu_s, statistics.median(wait.result() for wait in waits), reached


async def events(system: System, seconds: int) -> Rows:
    for rate in RATES:
        system.start()
        cpu_s, wait_s, reached = await send_events(system, rate, seconds)
        yield Row(f"µs for a confirmed event, {rate} a second", 1e6 * cpu_s)
        yield Row(f"median ms until its confirmation, {rate} a second", 1000 * wait_s)
        yield Row(f"the rate reached, of {rate}", reached, is_cost=False)
        system.kill()


async def restart(system: System, _: int) -> Rows:
    system.start()
    await send_events(system, RATES[1], 1)
    system.kill()
    system.chill()
    system.start()
    yield Row("CPU ms from a kill until the store is open", 1000 * system.read_cpu_s())
    async with AsyncExitStack() as clients:
        room = os.urandom(32)
        publish = await system.join(clients, room, lambda: None)
        await publish(make_event(room))
    await asyncio.sleep(SETTLING_S)
    yield Row(f"and until {SETTLING_S} s after the first confirmation", 1000 * system.read_cpu_s())
    system.kill()


async def replay(system: System, _: int) -> Rows:
    rooms = map(name_room, range(ROOMS))
    system.start()
    await asyncio.sleep(SETTLING_S)
    async with AsyncExitStack() as clients:
        cpu_s, count = 0.0, 0
        for room in itertools.islice(rooms, REPLAYED_ROOMS):
            system.chill()
            before_s = system.read_cpu_s()
            count += await system.replay(clients, room)
            cpu_s += system.read_cpu_s() - before_s
        yield Row("packets in a replayed room", count / REPLAYED_ROOMS, is_cost=False)
        yield Row("µs for each packet of a cold replay", 1e6 * cpu_s / count)
        system.chill()
        readers = (system.replay(clients, room) for room in itertools.islice(rooms, READERS))
        try:
            await asyncio.gather(*readers)
            peak_mb = system.read_peak_bytes() / 1e6
        except ConnectionClosedError:  # the kernel has killed JetStream at the limit
            peak_mb = math.inf
        yield Row(f"peak MB with {READERS} cold readers at once", peak_mb)
    system.kill()


SCENARIOS = {"replay": replay, "restart": restart, "events": events}


async def measure(system: System, options: argparse.Namespace) -> Rows:
    try:
        if not system.folder.exists():
            count = options.megabytes * 10**6 // DATAGRAM_BYTES
            await system.fill(make_datagrams(random.Random(SEED), "both", ROOMS), count)
        for name in options.rows:
            system.chill()  # or else the page cache of the filling would not count
            async for row in SCENARIOS[name](system, options.seconds):
                yield row
    finally:
        system.kill()


def compare(rows: dict[str, Row]) -> str:
    """The node's cost, as a multiple of that of the better JetStream."""
    own = rows.get("srpnode")
    others = [row.value for name, row in rows.items() if name != "srpnode"]
    return f"{own.value / min(others):.2f}" if own and own.is_cost and others else ""


def print_table(names: list[str], table: dict[str, dict[str, Row]]) -> None:
    print(f"| | {' | '.join(SYSTEMS[name].title for name in names)} | srpnode ÷ the better |")
    print("|---" + "|---:" * (len(names) + 1) + "|")
    for title, rows in table.items():
        cells = ["killed" if row.value == math.inf else f"{row.value:.0f}" for row in rows.values()]
        print(f"| {title} | {' | '.join(cells)} | {compare(rows)} |")


async def run(options: argparse.Namespace, stores: Path) -> None:
    memory_bytes = options.memory * 10**6
    table: dict[str, dict[str, Row]] = {}
    names = options.system or list(SYSTEMS)
    group = limit_memory(f"srpnode-jetstream-{os.getpid()}", memory_bytes)
    try:
        for name in names:
            system = SYSTEMS[name](stores / f"{name}-{options.megabytes}", group, memory_bytes)
            async for row in measure(system, options):
                table.setdefault(row.title, {})[name] = row
    finally:
        remove_group(group)
        print_table(names, table)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", nargs="*", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--system", action="append", choices=SYSTEMS)
    parser.add_argument("--megabytes", type=int, default=2000, help="of stored datagrams")
    parser.add_argument("--memory", type=int, default=512, metavar="MB")
    parser.add_argument("--seconds", type=int, default=30, help="of each rate of events")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keeps the stores for later runs")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    with tempfile.TemporaryDirectory() as name:
        asyncio.run(run(options, options.keep or Path(name)))


if __name__ == "__main__":
    main()
