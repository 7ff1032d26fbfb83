"""All users of a real node return at once, and catch up: python -m bench.returning

Each user is in three rooms of five members. Their events wait in an archive on a cold disk. The
users are those of bench/support/socket_crowd.py, and arrive within three seconds. The node has its
default limits, and a control group with 512 MB. This needs root.
"""

import argparse
import asyncio
import itertools
import os
import random
import resource
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

from bench.support.relay_systems import Srpnode
from bench.support.socket_crowd import User, make_event
from tests.support.base.cgroups import limit_memory, remove_group

MEMORY_BYTES = 512_000_000
ROOMS = 3  # of each user
MEMBERS = 5  # of each room
ARRIVAL_S = 3
SETTLING_S = 3


def assign_rooms(users: int) -> list[list[bytes]]:
    rooms: list[list[bytes]] = [[] for _ in range(users)]
    for _ in range(ROOMS):
        for position, own in enumerate(random.sample(rooms, users)):
            if position % MEMBERS == 0:
                room = os.urandom(32)
            own.append(room)
    return rooms


async def catch_up(user: User, rooms: list[bytes]) -> float:
    """Returns the time at which it has all packets."""
    await asyncio.sleep(random.uniform(0, ARRIVAL_S))
    await user.connect(rooms)
    await asyncio.gather(*map(user.walk, rooms))
    return time.monotonic()


async def measure(system: Srpnode, users: int, packets: int) -> None:
    rooms = assign_rooms(users)
    numbered = enumerate(set(itertools.chain(*rooms)), 1)
    events = ((payer, make_event(room)) for payer, room in itertools.cycle(numbered))
    await system.fill(events, packets // MEMBERS)
    system.start(is_full=False)
    await asyncio.sleep(SETTLING_S)
    system.chill()
    received: list[None] = []
    async with AsyncExitStack() as clients:
        crowd = [system.make_user(clients, lambda: received.append(None)) for _ in rooms]
        before_s, began_s = system.read_cpu_s(), time.monotonic()
        ends_s = await asyncio.gather(*map(catch_up, crowd, rooms))
        cpu_s = system.read_cpu_s() - before_s
    print(f"{users} users got {len(received)} of {packets} packets.")
    print(f"Half were done after {median(ends_s) - began_s:.0f} s,", end=" ")
    print(f"and all after {max(ends_s) - began_s:.0f} s.")
    print(f"The node took {cpu_s:.1f} CPU s, and {system.read_peak_bytes() / 1e6:.0f} MB.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--users", type=int, default=10_000)
    parser.add_argument("--packets", type=int, default=445_000, help="that wait for all together")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    group = limit_memory(f"srpnode-returning-{os.getpid()}", MEMORY_BYTES)
    with tempfile.TemporaryDirectory() as name:
        system = Srpnode(Path(name, "state"), group, MEMORY_BYTES)
        try:
            asyncio.run(measure(system, options.users, options.packets))
        finally:
            system.kill()
            remove_group(group)


if __name__ == "__main__":
    main()
