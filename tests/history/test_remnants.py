"""No stale copy of a purged event stays in the file of SQLite."""

import asyncio
import random
import re
import subprocess
import time

from srpnode import remnants
from srpnode.history.engine import UNLIMITED, Append, Record, Room
from srpnode.history.engines import sqlite
from srpnode.history.engines.sqlite import SqliteEngine
from srpnode.history.purge import Purge

CLUSTER = b"c" * 32
ROOMS = [Room(CLUSTER, bytes([number]) * 32) for number in range(4)]


def find_events(folder, rooms):
    """Those of the first fill.

    Another process reads the files, because closing them would release SQLite's locks.
    """
    data = subprocess.run(["cat", *folder.iterdir()], capture_output=True, check=True).stdout
    return set(re.findall(rb"<[%s]:0\d{4}>" % rooms, data))


async def fill(engine, numbers):
    def append(number):
        chance = random.Random(number)
        room = chance.randrange(len(ROOMS))
        data = b"<%d:%05d>" % (room, number) * chance.randrange(30, 110)
        record = Record(0, chance.randbytes(16), int(1000 * time.time()), len(data), b"", data)
        return engine.append(ROOMS[room], [Append(record)])

    await asyncio.gather(*map(append, numbers))


def test_the_service_overwrites_what_a_purge_beside_it_has_left(tmp_path, monkeypatch):
    """It drives the engines, because only thousands of events leave a copy behind."""
    monkeypatch.setattr(remnants, "STEP_BYTES", 1 << 18)

    async def play():
        service, command = (SqliteEngine(tmp_path / "history.sqlite") for _ in range(2))
        await service.prepare([CLUSTER])
        await fill(service, range(8000))
        kept = find_events(tmp_path, b"3")
        await command.prepare([])
        for room in ROOMS[:3]:
            await Purge(command, UNLIMITED).drop_room(room)
        await command.close()
        assert find_events(tmp_path, b"012")

        service._pass_due_s -= sqlite.FIRST_PASS_S
        for step in range(16):
            await service.prepare([CLUSTER])
            await fill(service, [10_000 + step])

        assert find_events(tmp_path, b"012") == set()
        assert kept <= find_events(tmp_path, b"3")
        await service.audit()
        await service.close()

    asyncio.run(play())
