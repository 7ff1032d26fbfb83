"""A year of history in virtual time, with the accidents that a year brings."""

import shutil
import sqlite3
from contextlib import closing
from types import SimpleNamespace
from unittest import mock

import pytest

from tests.history.machines import DAY_S, clock, machine, new_machine
from tests.history.stage import refusal, staged

pytestmark = pytest.mark.full

__all__ = ["clock", "machine", "new_machine"]

SETTINGS = {"history": "30d", "history_snapshots": True}
RETENTION_DAYS, LATE_DAYS = 30, 2
EVENT_BYTES, EMPTY_BYTES = 8_000, 100_000


class Users:
    """A chat whose events expire, and a document that is compacted every week."""

    def __init__(self, clock):
        self.clock, self.day = clock, 0
        self.said, self.document = [], []

    async def connect(self, machine):
        self.machine, self.chat = machine, machine.opened
        self.editor = await self.chat.client.open("document")

    async def live_until(self, last_day):
        while self.day < last_day:
            await self.write()
            await self.sleep()
            if self.day % 30 == 0:
                await self.machine.command("export", self.machine.directory / "backup")
                await self.check()
        await self.check()

    async def write(self):
        await self.chat.append(line := self.chat.make(EVENT_BYTES))
        self.said.append((self.day, line))
        edit = self.editor.make(EVENT_BYTES)
        if self.day % 7:
            await self.editor.append(edit)
            self.document.append(edit)
        else:
            cursor = (await self.editor.page("back", limit=0))["cursor"]
            await self.editor.ask("snapshot", edit, replaces=cursor)
            self.document = [edit]

    async def sleep(self):
        self.day += 1
        self.clock.passed_s += DAY_S
        await self.machine.expire()

    def said_within(self, days):
        return [line for day, line in self.said if self.day - day < days]

    async def check(self):
        """Nothing within its retention is lost, and nothing else takes space for long."""
        found, due = await self.chat.read_all(), self.said_within(RETENTION_DAYS)
        allowed = self.said_within(RETENTION_DAYS + LATE_DAYS)
        assert len(found) >= len(due), f"day {self.day}"
        assert found == allowed[-len(found) :], f"day {self.day}"
        assert await self.editor.read_all() == self.document
        live_bytes = sum(map(len, found + self.document))
        assert disk_bytes(self.machine) < 1.5 * live_bytes + EMPTY_BYTES, f"day {self.day}"


def disk_bytes(machine):
    if machine.history:
        return machine.nats.report(0, "jsz")["bytes"]
    with closing(sqlite3.connect(machine.directory / "history.sqlite")) as database:
        query = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
        return database.execute(query).fetchone()[0]


async def mistype_the_retention(users, machine):
    await machine.change(**SETTINGS | {"history": "30"})
    await users.connect(machine)
    await users.live_until(users.day + 3)
    assert "history is now 30 s" in machine.conditions()["history_expiring"]
    await machine.change(**SETTINGS)
    await users.connect(machine)


async def start_with_a_wrong_clock(users, machine):
    users.clock.error_s = 365 * DAY_S
    await machine.restart()
    await users.connect(machine)
    await users.live_until(users.day + 1)
    assert "the clock has jumped" in machine.conditions()["history_expiring"]
    users.clock.error_s = 0


async def fill_the_disk(users, machine):
    with mock.patch.object(shutil, "disk_usage", return_value=SimpleNamespace(free=1_000_000)):
        assert await refusal(users.write()) == "unavailable"
        assert "is full" in machine.conditions()["history_down"]
        await users.sleep()
        await users.check()


@pytest.mark.parametrize(
    "new_machine", ["sqlite", pytest.param("nats", marks=pytest.mark.long)], indirect=True
)
@staged
async def test_a_year_loses_nothing_within_its_retention(machine, new_machine, clock):
    users = Users(clock)
    machine.configure(**SETTINGS)
    await machine.join()
    await users.connect(machine)
    accidents = {70: mistype_the_retention, 130: start_with_a_wrong_clock, 190: fill_the_disk}
    for day, accident in accidents.items():
        await users.live_until(day)
        assert not machine.conditions()
        await accident(users, machine)
    await users.live_until(270)
    position = (await users.chat.page("back", limit=0))["cursor"]
    await machine.aclose()

    async with new_machine() as new:
        new.configure(**SETTINGS)
        await new.command("import", machine.directory / "backup")
        assert await (await new.join()).read_all(position) == []
        await users.connect(new)
        for day in 270, 285, 365:
            await users.live_until(day)
        assert not new.conditions()
