"""A real node beside NATS JetStream with `sync_interval: always`: python -m bench.jetstream

Both get a full store with the lines and photos of bench/layout.py, and a control group with the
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
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

from nats.errors import ConnectionClosedError

from bench.layout import ROOMS, make_datagrams
from bench.support.relay_systems import JetStream, Srpnode, System
from bench.support.socket_crowd import make_event
from tests.support.base.cgroups import limit_memory, remove_group
from tests.support.base.waiting import eventually_async

SYSTEMS: dict[str, type[Srpnode | JetStream]] = {"srpnode": Srpnode, "jetstream": JetStream}
SEED = 1
DATAGRAM_BYTES = 1057  # in the store, on average
LIVE_ROOMS = 100
RECEIVERS = 5  # in each, besides the sender
SETTLING_S = 3
RATES = 170, 800  # events a second
REPLAYED_ROOMS = 20  # one after the other
READERS = 50  # at once

Rows = AsyncIterator[tuple[str, float]]


def list_rooms() -> list[bytes]:
    """Those of make_datagrams()."""
    chance = random.Random(SEED)
    return [chance.randbytes(32) for _ in range(ROOMS)]


async def send_events(system: System, rate: int, seconds: int) -> tuple[float, float]:
    """Returns the CPU time for each, and the rate that the clients have reached.

    The events come at random times, from random members.
    """
    received: list[None] = []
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
                publishes.create_task(publish(make_event(room)))
            reached = count / (time.monotonic() - began_s)
        await eventually_async(lambda: len(received) == RECEIVERS * count, "all copies")
        return (system.read_cpu_s() - before_s) / count, reached


async def events(system: System, seconds: int) -> Rows:
    for rate in RATES:
        system.start()
        cpu_s, reached = await send_events(system, rate, seconds)
        yield f"µs for a confirmed event, {rate} a second", 1e6 * cpu_s
        yield f"the rate reached, of {rate}", reached
        system.kill()


async def restart(system: System, _: int) -> Rows:
    system.start()
    await send_events(system, RATES[0], 1)
    system.kill()
    system.chill()
    system.start()
    yield "CPU ms from a kill until the store is open", 1000 * system.read_cpu_s()
    async with AsyncExitStack() as clients:
        room = os.urandom(32)
        publish = await system.join(clients, room, lambda: None)
        await publish(make_event(room))
    await asyncio.sleep(SETTLING_S)
    yield f"and until {SETTLING_S} s after the first confirmation", 1000 * system.read_cpu_s()
    system.kill()


async def replay(system: System, _: int) -> Rows:
    rooms = iter(list_rooms())
    system.start()
    await asyncio.sleep(SETTLING_S)
    async with AsyncExitStack() as clients:
        cpu_s, count = 0.0, 0
        for room in itertools.islice(rooms, REPLAYED_ROOMS):
            system.chill()
            before_s = system.read_cpu_s()
            count += await system.replay(clients, room)
            cpu_s += system.read_cpu_s() - before_s
        yield "packets in a replayed room", count / REPLAYED_ROOMS
        yield "µs for each packet of a cold replay", 1e6 * cpu_s / count
        system.chill()
        readers = (system.replay(clients, room) for room in itertools.islice(rooms, READERS))
        try:
            await asyncio.gather(*readers)
            peak_mb = system.read_peak_bytes() / 1e6
        except ConnectionClosedError:  # the kernel has killed JetStream at the limit
            peak_mb = math.inf
        yield f"peak MB with {READERS} cold readers at once", peak_mb
    system.kill()


SCENARIOS = {"replay": replay, "restart": restart, "events": events}


async def measure(system: System, options: argparse.Namespace) -> Rows:
    try:
        if not system.folder.exists():
            count = options.megabytes * 10**6 // DATAGRAM_BYTES
            await system.fill(make_datagrams(random.Random(SEED)), count)
        for name in options.rows:
            system.chill()  # or else the page cache of the filling would not count
            async for row in SCENARIOS[name](system, options.seconds):
                yield row
    finally:
        system.kill()


async def run(options: argparse.Namespace, stores: Path) -> None:
    memory_bytes = options.memory * 10**6
    table: dict[str, list[str]] = {}
    names = options.system or list(SYSTEMS)
    group = limit_memory(f"srpnode-jetstream-{os.getpid()}", memory_bytes)
    try:
        for name in names:
            system = SYSTEMS[name](stores / f"{name}-{options.megabytes}", group, memory_bytes)
            async for title, value in measure(system, options):
                table.setdefault(title, []).append(
                    "killed" if value == math.inf else f"{value:.0f}"
                )
    finally:
        remove_group(group)
        print(f"| | {' | '.join(SYSTEMS[name].title for name in names)} |")
        print("|---" + "|---:" * len(names) + "|")
        for title, cells in table.items():
            print(f"| {title} | {' | '.join(cells)} |")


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
