"""Measures the events of join(): python -m bench.join [PART ...]

It needs root, for a network namespace in which all traffic is its own. Traffic is the bytes of all
IP packets in both directions, with a server's default settings. Speed counts the CPU time of the
Python client and of the server together, for events of 200 bytes.
"""

import argparse
import asyncio
import os
import subprocess
import sys
import tempfile
import time
import tracemalloc
from collections import defaultdict
from collections.abc import Awaitable
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

from bench.support.history_systems import NAME
from bench.support.join_systems import JetStream, Join, LowerLayer, Mosquitto, repeat
from bench.support.servers import cpu_s_of
from srpnode import Room, create_secret, join
from tests.support.base.parallel import enter_own_network
from tests.support.base.waiting import eventually_async
from tests.support.servers.site import Site
from tools.node import node, web_dir

SENSORS = 20
READINGS = 30  # of each sensor, one a second
STAY_S = 10
EVENTS = 3000
WINDOW = 128
RUNS = 3
# Each uploads a file and downloads it again, and prints its peak memory before and after.
MOVE_IN_PYTHON = """
import re, sys
from srpnode.sync import create_secret, join
url, name, path = sys.argv[1:]
peak = lambda: print(re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1])
with join(url, name, create_secret()) as room:
    peak()
    room.download(room.upload(path), to=f"{path}.copy")
    peak()
"""
MOVE_IN_NODEJS = """
import fs from 'node:fs'
import { createSecret, join } from 'srpnode'
const [url, name, path] = process.argv.slice(1)
const peak = () => console.log(/VmHWM:\\s*(\\d+)/.exec(fs.readFileSync('/proc/self/status'))[1])
const room = await join(url, name, createSecret())
peak()
const reference = await room.upload(fs.createReadStream(path))
await room.download(reference, { to: fs.createWriteStream(`${path}.copy`) })
peak()
await room.close()
"""


def count_bytes() -> int:
    (line,) = (each for each in Path("/proc/net/dev").read_text().splitlines() if " lo:" in each)
    return int(line.partition(":")[2].split()[0])


async def measure_sensors(url: str) -> float:
    """Bytes for each reading. The sensors are spread over the second, so they share no page."""
    secret = create_secret()
    readings: list[object] = []

    async def sense(number: int, room: Room) -> None:
        await asyncio.sleep(number / SENSORS)
        for _ in range(READINGS):
            sending = room.send("reading", {"sensor": number, "celsius": 21.5})
            await asyncio.gather(sending, asyncio.sleep(1))

    async with AsyncExitStack() as stack:
        collector, *sensors = [
            await stack.enter_async_context(await join(url, NAME, secret))
            for _ in range(1 + SENSORS)
        ]
        collector.on("reading", readings.append)
        commands: list[object] = []
        for room in sensors:
            room.on("command", commands.append)
        await collector.send("command", "start")
        await eventually_async(lambda: len(commands) == SENSORS)
        before = count_bytes()
        await asyncio.gather(*map(sense, range(SENSORS), sensors))
        await eventually_async(lambda: len(readings) == SENSORS * READINGS)
        return (count_bytes() - before) / len(readings)


async def measure_script(url: str, events: int) -> int:
    secret = create_secret()
    async with await join(url, NAME, secret) as writer:
        await repeat(lambda: writer.send("said", "an earlier line"), events, WINDOW)
    before = count_bytes()
    async with await join(url, NAME, secret) as room:
        await room.send("said", "one more line")
        await asyncio.sleep(STAY_S)
    return count_bytes() - before


async def traffic() -> None:
    application = f'[[application]]\nname = "{NAME}"\nhistory = "7d"'
    with Site(application, gateway=False) as site:
        size = await measure_sensors(site.url)
        print(f"{SENSORS} sensors and a collector: {size / 1000:.2f} kB for each reading")
    for events in (0, EVENTS):
        with Site(application, gateway=False) as site:
            size = await measure_script(site.url, events)
            print(f"one event into a room of {events}, and {STAY_S} s there: {size / 1000:.1f} kB")


async def measure_cpu_s(pids: list[int], work: Awaitable[None]) -> float:
    before_s = time.process_time() + sum(map(cpu_s_of, pids))
    await work
    return time.process_time() + sum(map(cpu_s_of, pids)) - before_s


async def speed() -> None:
    """The systems take turns, and each figure is a median."""
    systems = Join(), LowerLayer(), JetStream(), Mosquitto()
    rates: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    async with AsyncExitStack() as stack:
        for system in systems:
            await stack.enter_async_context(system)
            await system.start()
        for system in systems * RUNS:
            name = create_secret()
            rows = {
                f"sent, {WINDOW} in flight": system.write(name, EVENTS, WINDOW),
                "sent one by one": system.write(create_secret(), EVENTS, 1),
                "read": system.read(name, EVENTS),
            }
            for row, work in rows.items():
                rates[row][system.title].append(EVENTS / await measure_cpu_s(system.pids, work))
    print(f"| events per CPU second | {' | '.join(system.title for system in systems)} |")
    print("|---" + "|---:" * len(systems) + "|")
    for row, cells in rates.items():
        print(f"| {row} | {' | '.join(f'{median(runs):.0f}' for runs in cells.values())} |")


async def growth() -> None:
    async with Join() as system:
        await system.start()
        await system.write(create_secret(), 1, 1)  # loads the modules
        for count in (EVENTS, 10 * EVENTS):
            name = create_secret()
            send_s = await measure_cpu_s(system.pids, system.write(name, count, WINDOW))
            consume_s = await measure_cpu_s(system.pids, system.read(name, count))
            tracemalloc.start()
            await system.read(name, count)
            _, peak = tracemalloc.get_traced_memory()
            tracemalloc.stop()
            print(
                f"{count} events: send {send_s:.2f} CPU s, consume {consume_s:.2f} CPU s "
                f"with at most {peak / 1e6:.1f} MB of Python objects"
            )


async def files() -> None:
    programs = {
        "Python": [sys.executable, "-c", MOVE_IN_PYTHON],
        "Node.js": [node(), "--input-type=module", "-e", MOVE_IN_NODEJS],
    }
    for title, program in programs.items():
        async with Join() as system:
            await system.start()
            path = Path(system.enter_context(tempfile.TemporaryDirectory()), "file")
            for size_mb in (3, 100):
                path.write_bytes(os.urandom(size_mb * 1_000_000))
                before = count_bytes()
                peaks = subprocess.check_output(
                    [*program, system.site.url, NAME, path], cwd=web_dir()
                )
                idle_kib, busy_kib = map(int, peaks.split())
                print(
                    f"{title}, a file of {size_mb} MB: {(count_bytes() - before) / 2e6:.1f} MB for "
                    f"each transfer, {(busy_kib - idle_kib) * 1024 / 1e6:.0f} MB more memory"
                )


async def javascript() -> None:
    subprocess.run([sys.executable, "-m", "bench.join_javascript"], check=True)


def main() -> None:
    parts = {part.__name__: part for part in (traffic, speed, growth, files, javascript)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", default=list(parts), help=", ".join(parts))
    names = parser.parse_args().parts
    if not parts.keys() >= set(names):
        parser.error(f"the parts are {', '.join(parts)}")
    enter_own_network()
    for name in names:
        asyncio.run(parts[name]())


if __name__ == "__main__":
    main()
