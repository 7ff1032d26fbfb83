"""Servers with an empty engine each, and a clock that tests set."""

import contextlib
import itertools
import tempfile
import time
from pathlib import Path

import pytest

from srpnode.daemon.health import history
from srpnode.daemon.state.histories import KnownHistories
from srpnode.process.journal import Journal
from srpnode.service.keeper import ServiceKeeper
from tests.support.servers.cluster import Cluster
from tests.support.servers.stage import Stage

DAY_S = 86_400
CLOCK_USERS = (
    "srpnode.history.serving.retention",
    "srpnode.history.scan",
    "srpnode.cli.history",
    "srpnode.recovery.store",
)


class Clock:
    """Stands in for the module `time`. `error_s` makes the time of day wrong."""

    def __init__(self):
        self.passed_s = self.error_s = 0

    def time(self):
        return time.time() + self.passed_s + self.error_s

    def monotonic(self):
        return time.monotonic() + self.passed_s


@pytest.fixture
def clock(monkeypatch):
    virtual = Clock()
    for module in CLOCK_USERS:
        monkeypatch.setattr(f"{module}.time", virtual)
    return virtual


class Machine(Stage):
    """A stage whose test decides when records expire."""

    nats = None

    def make_keeper(self):
        return ServiceKeeper(self.config.http, Journal())

    async def join(self):
        """The test's room, at a new service, which has made its first round."""
        self.opened = await self.room()
        await self.expire()
        return self.opened

    async def restart(self):
        await self.aclose()
        return await self.join()

    async def change(self, **application):
        await self.service.reload(self.configure(**application))
        await self.expire()
        self.opened = await (await self.connect()).open(self.room_name)
        return self.opened

    async def expire(self):
        await self.service.trim(self.opened.client.cluster)

    def conditions(self):
        """The texts by name, as the node finds them, except what the release of NATS causes."""
        figures = self.service.status()
        found = history.conditions({"http": {"history": figures}})
        conditions = {name: text for name, text, *_ in found if "NATS" not in text}
        known = KnownHistories(self.config.state_dir, Journal())
        problem = known.judge(figures)
        known.observe(figures)
        if problem:
            conditions["history_missing"] = problem
        return conditions

    def change_store(self):
        """Names a new, empty store, as a failed mount does. Returns a function that undoes it."""
        history, directory, nats = self.history, self.directory, self.nats
        if nats:
            self.nats = self.new_nats()
            self.history = history | {"engine": self.nats.url}
        else:
            self.directory = Path(tempfile.mkdtemp(dir=directory.parent))
        self.configure(**self.application)

        def undo():
            self.history, self.directory, self.nats = history, directory, nats
            self.configure(**self.application)

        return undo


@pytest.fixture(params=["sqlite", pytest.param("nats", marks=pytest.mark.full)])
def new_machine(request, tmp_path):
    """All machines of a test have the same room."""
    numbers = itertools.count()
    with contextlib.ExitStack() as servers:

        def make():
            machine = Machine(tmp_path / f"machine{next(numbers)}")
            if request.param == "nats":
                machine.new_nats = lambda: servers.enter_context(Cluster(1))
                machine.nats = machine.new_nats()
                machine.history |= {"engine": machine.nats.url, "replicas": 1}
                machine.configure()
            machine.room_name = "room"
            return machine

        yield make


@pytest.fixture
def machine(new_machine):
    return new_machine()
