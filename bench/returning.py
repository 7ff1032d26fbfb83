"""All users of a real node return at once, and catch up: python -m bench.returning

Each user is in three rooms of five members. Their events wait in an archive on a cold disk. The
users are those of bench/support/socket_crowd.py, and return within two seconds. The node still
knows them, as after a short outage, so its limit on newcomers does not spread them out. Meanwhile
each one sends an event a minute, and has its heartbeats. The node has its default limits, and
control groups with 512 MB and a share of a core. This needs root.
"""

import argparse
import asyncio
import gc
import itertools
import os
import pickle
import random
import resource
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import AsyncExitStack, ExitStack, suppress
from pathlib import Path
from statistics import quantiles

from bench.support.relay_systems import Datagrams, Srpnode
from bench.support.socket_crowd import HEARTBEAT_S, ID_BYTES, OldUser, User, make_event
from srpnode.archive.packets import read_packet_id
from tests.support.base.cgroups import enter_groups, limit_cpu, limit_memory, remove_group

MEMORY_BYTES = 512_000_000
ROOMS = 3  # of each user
MEMBERS = 5  # of each room
ARRIVAL_S = 2
NEWCOMERS_PER_S = 900
EVENT_S = 60  # between two events of a user, on average
FILL = """
import asyncio, pathlib, pickle, sys
from bench.support.relay_systems import Srpnode
folder, datagrams = pickle.load(sys.stdin.buffer)
asyncio.run(Srpnode(folder, pathlib.Path(), 0).fill(iter(datagrams), len(datagrams)))
"""


class Built(Srpnode):
    """The node of a built clone. That clone also fills the archive, in its own format."""

    def __init__(self, folder: Path, groups: list[Path], clone: Path) -> None:
        super().__init__(folder, groups[0], MEMORY_BYTES)
        self._clone = clone.absolute()
        self._through = [*enter_groups(*groups), "env", f"PYTHONPATH={self._clone}"]

    async def fill(self, datagrams: Datagrams, count: int) -> None:
        task = pickle.dumps((self.folder, list(itertools.islice(datagrams, count))))
        command = [sys.executable, "-c", FILL]
        await asyncio.to_thread(subprocess.run, command, cwd=self._clone, input=task, check=True)

    def count(self) -> Counter[str]:
        assert self.node
        identities = self.node.query("status")["identities"]
        return sum((Counter(each["counters"]) for each in identities), Counter())


class Crowd:
    """What the users do, and how long they wait."""

    def __init__(self, tasks: asyncio.TaskGroup) -> None:
        self._tasks = tasks
        self.began_s = time.monotonic()
        self.caught_up_s: list[float] = []
        self.confirmed_s: list[float] = []  # for each event, also if it still waits at the end

    async def catch_up(self, user: User, rooms: list[bytes]) -> None:
        await asyncio.sleep(random.uniform(0, ARRIVAL_S))
        user.join(rooms)
        self._tasks.create_task(self._chat(user, rooms))
        walks = {room: self._tasks.create_task(user.walk(room)) for room in rooms}
        self._tasks.create_task(self._keep_alive(user, dict(walks)))
        await asyncio.wait(walks.values())
        self.caught_up_s.append(time.monotonic() - self.began_s)

    async def _keep_alive(self, user: User, walks: dict[bytes, asyncio.Task[None]]) -> None:
        """Each join begins a walk."""
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            user.keep_alive(list(walks))
            for room in [room for room, walk in walks.items() if walk.done()]:
                walks[room] = self._tasks.create_task(user.walk(room))

    async def _chat(self, user: User, rooms: list[bytes]) -> None:
        while True:
            await asyncio.sleep(random.expovariate(1 / EVENT_S))
            self._tasks.create_task(self._publish(user, random.choice(rooms)))

    async def _publish(self, user: User, room: bytes) -> None:
        sent_s = time.monotonic()
        try:
            await user.publish(make_event(room))
        finally:
            self.confirmed_s.append(time.monotonic() - sent_s)


def assign_rooms(users: int) -> list[list[bytes]]:
    rooms: list[list[bytes]] = [[] for _ in range(users)]
    for _ in range(ROOMS):
        for position, own in enumerate(random.sample(rooms, users)):
            if position % MEMBERS == 0:
                room = os.urandom(32)
            own.append(room)
    return rooms


async def introduce(position: int, user: User) -> None:
    await asyncio.sleep(position / NEWCOMERS_PER_S)
    await user.connect([])


async def run_crowd(users: list[User], rooms: list[list[bytes]], limit_s: int) -> Crowd:
    with suppress(TimeoutError):
        async with asyncio.timeout(limit_s) as end, asyncio.TaskGroup() as tasks:
            crowd = Crowd(tasks)
            await asyncio.gather(*map(crowd.catch_up, users, rooms))
            end.reschedule(0)
    return crowd


async def measure(system: Built, options: argparse.Namespace, group: Path) -> None:
    rooms = assign_rooms(options.users)
    numbered = itertools.cycle(enumerate(set(itertools.chain(*rooms)), 1))
    count = options.packets // MEMBERS
    events = [(payer, make_event(room)) for payer, room in itertools.islice(numbered, count)]
    await system.fill(iter(events), count)
    system.start(is_full=False)
    async with AsyncExitStack() as clients:
        kind = OldUser if options.old_module else User
        users = [system.make_user(clients, lambda: None, kind) for _ in rooms]
        await asyncio.gather(*map(introduce, itertools.count(), users))
        system.chill()
        limit_cpu(group.name, options.core)
        gc.disable()  # a collection would make all users time out
        before_s = system.read_cpu_s()
        crowd = await run_crowd(users, rooms, options.seconds)
        cpu_s, took_s = system.read_cpu_s() - before_s, time.monotonic() - crowd.began_s
    limit_cpu(group.name, 1)
    stored = {read_packet_id(data)[:ID_BYTES] for _, data in events}
    received = sum(len(user.known & stored) for user in users) / (MEMBERS * count)
    print(f"After {took_s:.0f} s, the users had {received:.1%} of their packets.")
    report(crowd, len(users))
    counters = system.count()
    print(f"The node took {cpu_s:.1f} CPU s, and {system.read_peak_bytes() / 1e6:.0f} MB.", end=" ")
    print(f"It sent {counters['sync_pages']} pages, and refused {counters['drop_archive_busy']}.")


def report(crowd: Crowd, users: int) -> None:
    for percent in (50, 99, 100):
        ends_s = crowd.caught_up_s[(users * percent - 1) // 100 :]
        print(
            f"{percent} % had caught up", f"after {ends_s[0]:.0f} s." if ends_s else "at no time."
        )
    if len(crowd.confirmed_s) > 1:
        waits_s = quantiles(crowd.confirmed_s, n=100, method="inclusive")
        print(f"Of {len(crowd.confirmed_s)} events, half were confirmed within", end=" ")
        print(f"{waits_s[49]:.1f} s, and 99 % within {waits_s[98]:.1f} s.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--users", type=int, default=10_000)
    parser.add_argument("--packets", type=int, default=447_000, help="that wait for all together")
    parser.add_argument("--core", type=float, default=1, help="the node's share of one")
    parser.add_argument("--seconds", type=int, default=180, help="after which it ends in any case")
    parser.add_argument("--old-module", action="store_true", help="that of the last release")
    parser.add_argument("--clone", type=Path, default=Path(), help="a built one, as of a release")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    name = f"srpnode-returning-{os.getpid()}"
    with ExitStack() as stack:
        groups = [limit_memory(name, MEMORY_BYTES), limit_cpu(name, 1)]
        for group in groups:
            stack.callback(remove_group, group)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()), "state")
        system = Built(folder, groups, options.clone)
        stack.callback(system.kill)
        asyncio.run(measure(system, options, groups[1]))


if __name__ == "__main__":
    main()
