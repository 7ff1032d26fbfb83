"""Measures values from Python: python -m bench.values [PART ...] [--changes N ...]

sqlite, nats  Whether a value ages. A client changes a to-do list of 50 items, and at each age,
              changes and events of that size take turns. CPU time is that of the client and all
              servers. Then many members change one value at once.
distant       A slider and a shared board, on a line with delay.

It needs root, for network namespaces.
"""

import argparse
import asyncio
import gc
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from statistics import median
from typing import Any

from bench.join import count_bytes, measure_cpu_s
from bench.support.distant_values import measure_distant
from srpnode import Room, create_secret, join
from tests.support.base.parallel import enter_own_network
from tests.support.servers.cluster import Cluster
from tests.support.servers.site import Site

APPLICATION = '[[application]]\nname = "list"\nhistory = "7d"'
ITEMS = [{"id": f"{at:032x}", "text": "x" * 40, "done": False} for at in range(50)]
ROUNDS = 5
CALLS = 40  # of each kind in a round
CROWDS = (10, 30), (200, 1)  # members, and the updates of each
PARTS = ["sqlite", "nats", "distant"]

Call = Callable[[], Awaitable[object]]


def toggle(items: Any) -> object:
    items[0]["done"] = not items[0]["done"]
    return items


async def time_calls(call: Call, count: int, times_s: list[float]) -> None:
    for _ in range(count):
        start_s = time.perf_counter()
        await call()
        times_s.append(time.perf_counter() - start_s)


async def compare(room: Room, pids: list[int]) -> None:
    calls: dict[str, Call] = {
        "send": lambda: room.send("items", ITEMS),
        "set_value": lambda: room.set_value("items", ITEMS),
        "update_value": lambda: room.update_value("items", toggle),
        "get_value": lambda: room.get_value("items"),
    }
    times_s: dict[str, list[float]] = {name: [] for name in calls}
    cpu_s = dict.fromkeys(calls, 0.0)
    for name in [*calls] * ROUNDS:
        cpu_s[name] += await measure_cpu_s(pids, time_calls(calls[name], CALLS, times_s[name]))
    for name in calls:
        cpu_ms = 1000 * cpu_s[name] / (ROUNDS * CALLS)
        print(f"  {name}: median {1000 * median(times_s[name]):.2f} ms, {cpu_ms:.2f} CPU ms")


async def open_list(url: str, secret: str) -> None:
    before = count_bytes()
    async with await join(url, "list", secret) as room:
        await room.get_value("items")
    print(f"  joining, reading and closing: {(count_bytes() - before) / 1000:.1f} kB")


async def contend(url: str, members: int, updates: int) -> None:
    secret = create_secret()
    times_s: list[float] = []

    async def count(room: Room) -> None:
        call = lambda: room.update_value("count", lambda old: (old or 0) + 1)  # noqa: E731
        await time_calls(call, updates, times_s)

    rooms = [await join(url, "list", secret) for _ in range(members)]
    start_s = time.perf_counter()
    errors = await asyncio.gather(*map(count, rooms), return_exceptions=True)
    rate = len(times_s) / (time.perf_counter() - start_s)
    print(
        f"{members} members at once: {rate:.0f} updates a second, slowest {max(times_s):.1f} s, "
        f"{sum(map(bool, errors))} failed"
    )
    await asyncio.gather(*(room.close() for room in rooms))


async def measure(engine: str, ages: list[int]) -> None:
    async with AsyncExitStack() as stack:
        nats = stack.enter_context(Cluster()) if engine == "nats" else None
        lines = ["[history]", f'engine = "{nats.url}"'] if nats else []
        site = stack.enter_context(Site(APPLICATION, *lines, gateway=False))
        pids = [
            each.pid for each in (site.service.process, *(nats.processes.values() if nats else ()))
        ]
        secret = create_secret()
        room = await stack.enter_async_context(await join(site.url, "list", secret))
        await room.set_value("items", ITEMS)
        done = 1
        for age in ages:
            await time_calls(lambda: room.update_value("items", toggle), age - done, [])
            gc.collect()
            print(f"{engine} after {age} changes: {len(gc.get_objects())} objects in the client")
            if not nats:  # whose own traffic would count too
                await open_list(site.url, secret)
            await compare(room, pids)
            done = age + 2 * ROUNDS * CALLS
        for members, updates in CROWDS:
            await contend(site.url, members, updates)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", default=PARTS)
    parser.add_argument("--changes", nargs="+", type=int, default=[1000, 10_000])
    arguments = parser.parse_args()
    if not {*arguments.parts} <= {*PARTS}:
        parser.error(f"the parts are {', '.join(PARTS)}")
    enter_own_network()
    for part in arguments.parts:
        if part == "distant":
            measure_distant()
        else:
            asyncio.run(measure(part, arguments.changes))


if __name__ == "__main__":
    main()
