"""Measures the history service beside JetStream: python -m bench.service [PART ...]

Bare protocol clients in this process follow rooms on loopback. One follower of each room writes
events of 200 bytes, each when the last is confirmed and has reached every follower.
Only the CPU time of the servers counts. They take turns, and each figure is a median.

small     200 rooms of two, at full speed and at 200 events a second
many      2000 rooms of two
crowd     one room of 300
restart   5000 clients come back after a restart
export    10 000 rooms are exported
"""

import argparse
import asyncio
import gc
import os
import random
import resource
import subprocess
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Iterable
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

from bench.support.history_systems import Nats, Sqlite
from bench.support.servers import cpu_s_of
from bench.support.service_systems import Consumers, Service, Synced
from tests.support.clients.release import Version

SYSTEMS = {
    "sqlite": lambda _: Service("SQLite", Sqlite()),
    "old-sqlite": lambda old: Service("old, SQLite", Sqlite(old)),
    "nats": lambda _: Service("NATS engine", Nats(1)),
    "old-nats": lambda old: Service("old, NATS engine", Nats(1, old)),
    "synced": lambda _: Synced(),
    "consumers": lambda _: Consumers(),
}
EVENTS = 4_000  # in one run at full speed
CROWD_EVENTS = 110  # one refill lasts about as long
STEADY_PER_SECOND = 200
STEADY_S = 2
EXPORTED_ROOMS = 10_000
CONNECTS_AT_ONCE = 500

System = Service | Consumers
Figures = AsyncIterator[tuple[str, float]]


class Room:
    """The followers of one room. The last one writes."""

    def __init__(self, name: str, size: int) -> None:
        self.name = name
        self.size = size
        self._missing = 0
        self._has_arrived = asyncio.Event()

    async def join(self, system: System) -> None:
        """Returns when a first event has reached everybody."""
        for _ in range(self.size):
            self._write = await system.follow(self.name, self._receive)
        await self.deliver(1)

    async def deliver(self, count: int) -> None:
        for _ in range(count):
            self._missing = self.size
            self._has_arrived.clear()
            await self._write()
            await self._has_arrived.wait()

    def _receive(self) -> None:
        self._missing -= 1
        if not self._missing:
            self._has_arrived.set()


async def join_all(system: System, rooms: list[Room]) -> None:
    for start in range(0, len(rooms), CONNECTS_AT_ONCE):
        await asyncio.gather(*(room.join(system) for room in rooms[start:][:CONNECTS_AT_ONCE]))


async def measure(system: System, work: Iterable[Awaitable[object]]) -> tuple[float, float]:
    """The CPU time of the server, and the time by the wall clock."""
    cpu_s = sum(map(cpu_s_of, system.pids))
    start_s = time.monotonic()
    await asyncio.gather(*work)
    return sum(map(cpu_s_of, system.pids)) - cpu_s, time.monotonic() - start_s


async def flood(system: System, rooms: list[Room]) -> Figures:
    cpu_s, wall_s = await measure(system, (room.deliver(EVENTS // len(rooms)) for room in rooms))
    yield f"{len(rooms)} rooms: events per CPU second", EVENTS / cpu_s
    yield f"{len(rooms)} rooms: events a second", EVENTS / wall_s


async def steady(system: System, rooms: list[Room]) -> Figures:
    """Events are due at random times, and their latency counts from then."""
    delays_s = []
    dice = random.Random(0)
    start_s = time.monotonic()

    async def write(room: Room) -> None:
        count = STEADY_PER_SECOND * STEADY_S // len(rooms)
        for due_s in sorted(start_s + dice.uniform(0, STEADY_S) for _ in range(count)):
            await asyncio.sleep(due_s - time.monotonic())
            await room.deliver(1)
            delays_s.append(time.monotonic() - due_s)

    cpu_s, wall_s = await measure(system, map(write, rooms))
    title = f"{STEADY_PER_SECOND} events a second"
    yield f"{title}: % of a core", 100 * cpu_s / wall_s
    yield f"{title}: p99 latency in ms", 1000 * sorted(delays_s)[len(delays_s) * 99 // 100]


async def fan_out(system: System, rooms: list[Room]) -> Figures:
    (room,) = rooms
    cpu_s, _ = await measure(system, [room.deliver(CROWD_EVENTS)])
    yield f"room of {room.size}: deliveries per CPU second", CROWD_EVENTS * room.size / cpu_s


async def restart(system: System, rooms: list[Room]) -> Figures:
    """From the end of the old process until each client has received a new event."""
    if isinstance(system, Service):
        ended_s = await asyncio.to_thread(system.restart)
        cpu_s, _ = await measure(system, [join_all(system, rooms)])
        title = f"restart with {sum(room.size for room in rooms)} clients"
        yield f"{title}: seconds until all are served", time.monotonic() - ended_s
        yield f"{title}: CPU seconds", cpu_s


async def export(system: System, rooms: list[Room]) -> Figures:
    if isinstance(system, Service):
        node = system.server.site.node
        command = node.command("history", "export", f"{node.directory}/export", "-c", node.file)
        before = os.times()
        cpu_s, wall_s = await measure(system, [asyncio.to_thread(subprocess.check_output, command)])
        after = os.times()
        cpu_s += after.children_user - before.children_user
        cpu_s += after.children_system - before.children_system
        yield f"export of {len(rooms)} rooms: seconds", wall_s
        yield f"export of {len(rooms)} rooms: CPU seconds, with the command's", cpu_s


# The number of rooms, the followers of each, and what is measured.
PARTS = {
    "small": (200, 2, [flood, steady]),
    "many": (2_000, 2, [flood]),
    "crowd": (1, 300, [fan_out]),
    "restart": (2_500, 2, [restart]),
    "export": (EXPORTED_ROOMS, 0, [export]),
}


async def run(part: str, systems: list[System], runs: int) -> None:
    count, size, scenarios = PARTS[part]
    names = [f"room-{number}" for number in range(count)]
    rooms = {system: [Room(name, size) for name in names] for system in systems}
    table: dict[str, dict[System, list[float]]] = defaultdict(lambda: defaultdict(list))
    async with AsyncExitStack() as stack:
        for system in systems:
            await stack.enter_async_context(system)
            await system.start(names)
            if size:
                await join_all(system, rooms[system])
        gc.freeze()  # a full collection in the clients would count as the server's latency
        for scenario in scenarios:
            for system in systems * runs:
                async for title, value in scenario(system, rooms[system]):
                    table[title][system].append(value)
    for title, row in table.items():
        print(f"| {title} | {' | '.join(format_cell(row[each]) for each in systems)} |", flush=True)


def format_cell(values: list[float]) -> str:
    if not values:
        return ""
    value = median(values)
    return f"{value:.1f}" if value < 100 else f"{value:.0f}"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", default=list(PARTS))
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS)
    parser.add_argument("--against", type=Path, help="a built checkout, for the old systems")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    if not PARTS.keys() >= set(options.parts):
        parser.error(f"the parts are {', '.join(PARTS)}")
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    old = options.against and Version(
        options.against, [f"{options.against}/.venv/bin/python", "-P"]
    )
    possible = [name for name in SYSTEMS if old or not name.startswith("old")]
    names = options.systems or possible
    if not set(names) <= set(possible):
        parser.error("the old systems need --against")
    print(f"| | {' | '.join(SYSTEMS[name](old).title for name in names)} |")
    print("|---" + "|---:" * len(names) + "|")
    for part in options.parts:
        asyncio.run(run(part, [SYSTEMS[name](old) for name in names], options.runs))


if __name__ == "__main__":
    main()
