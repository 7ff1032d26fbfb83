"""The vectors for when an event is finished, which web/tests/finishing.test.js checks too."""

import asyncio

import pytest

from srpnode import Encryption
from tests.support.clients.finishing import CASES, compare_warnings, expected_outcome
from tests.support.clients.programs import DatabaseError, Programs, parse_numbers
from tests.support.clients.simulated import simulated

OWNER = Encryption.create_key_pair("owner")


class KilledError(BaseException):
    pass


class Stage:
    def __init__(self, world, case):
        self.world, self.case = world, case
        self.count = 0
        self.writer = self.net = None
        self.handled = []

    async def join(self, state=None, owner=OWNER, **how):
        options = {key: self.case[key] for key in self.case.keys() & {"memory_bytes"}}
        if not self.case.get("inbox"):
            room = await self.world.join(state, options=options, **how)
            return room.net, room
        net = (await self.world.join(state)).net
        return net, await net.inbox(owner, **how)

    def note(self, number):
        self.handled.append(number)

    async def publish(self, count):
        if not self.writer:
            _, self.writer = await self.join(owner=OWNER.public_key)
        for number in range(self.count, self.count + count):
            is_odd = number in parse_numbers(self.case.get("odd", ""))
            text = str(number).ljust(self.case.get("size", 0))
            await self.writer.emit("odd" if is_odd else "news", text)
        self.count += count
        await self.writer.flush()

    async def kill(self):
        await self.net.crash()
        raise KilledError

    async def perform(self, run):
        """Returns the outcome in the terms of the vectors."""
        await self.publish(run.get("publishes", 0))
        self.handled = []
        state = "reader" if run.get("state", True) else None
        self.net, room = await self.join(state, ordered=self.case.get("ordered", False))
        programs = Programs(self.net, room, run, self)
        outcome = {"crashes": False, "result": None}
        try:
            outcome["result"] = await asyncio.create_task(programs.perform())
        except (DatabaseError, KilledError):
            outcome["crashes"] = True
        for task in vars(programs).values():  # the process has ended
            if isinstance(task, asyncio.Task):
                task.cancel()
        return {**outcome, "handled": sorted(self.handled)}


@pytest.mark.parametrize(
    "case",
    [
        pytest.param(case, id=name, marks=[pytest.mark.full] * ("[full]" in name))
        for name, case in CASES.items()
        if case.get("only") != "javascript"
    ],
)
@simulated
async def test_the_client_follows_the_shared_rule(world, case, caplog):
    world.loss = 1  # only the log delivers, so every event has its cursor
    stage, loop = Stage(world, case), asyncio.get_running_loop()
    await stage.publish(case["events"])

    for run in case["runs"]:
        for _ in range(run.get("times", 1)):
            await asyncio.sleep(1)
            caplog.clear()
            started_s = loop.time()

            assert await stage.perform(run) == expected_outcome(run), run
            assert compare_warnings(run, caplog.messages) == ([], []), run
            assert loop.time() - started_s <= run.get("within_s", 100), run
