"""Runs tests/policy/api.json, the table of API cases that srpnode.js also passes."""

import inspect
import json
import os
import subprocess
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from srpnode import Message, Peer, Undelivered
from tests.peer.members import pair
from tests.support.base import parallel
from tests.support.base.coroutines import asynchronous, collect
from tests.support.base.waiting import eventually_async as eventually

pytestmark = pytest.mark.full

POLICY = Path(__file__).parents[1] / "policy"
CASES = json.loads((POLICY / "api.json").read_text())["cases"]
WITH_UNIT = {"ttl": "ttl_s", "timeout": "timeout_s"}


def shown(value):
    match value:
        case Message():
            return value.decode()
        case Peer():
            return "<peer>"
        case Undelivered():
            return value.event
        case list():
            return [shown(each) for each in value]
    return value


class Steps:
    """Has a method for each kind of step, which the step's first key names."""

    def __init__(self, world, stack, objects):
        self.world, self.stack, self.objects = world, stack, objects
        self.received = {}

    async def run(self, step):
        step = step | step.get("python", {})
        kind = next(iter(step))
        try:
            result = await getattr(self, kind)(step[kind], step)
        except Exception as error:
            if step.get("raises") not in [kind.__name__ for kind in type(error).__mro__]:
                error.add_note(f"in {step}")
                raise
        else:
            assert "raises" not in step
            assert "returns" not in step or shown(result) == step["returns"], step

    async def call(self, target, step):
        name, method = target.split(".")
        args = [b"x" * arg["bytes"] if type(arg) is dict else arg for arg in step.get("args", [])]
        options = {WITH_UNIT.get(key, key): value for key, value in step.get("options", {}).items()}
        result = getattr(self.objects[name], method)(*args, **options)
        return await result if inspect.isawaitable(result) else result

    async def listen(self, source, _):
        self.received[tuple(source)] = collect(self.objects[source[0]], source[1])

    async def iterate(self, source, _):
        self.received[tuple(source)] = self.objects[source[0]].events(source[1])

    async def heard(self, source, step):
        values = self.received[tuple(source)]
        if isinstance(values, list):
            await eventually(lambda: len(values) >= len(step["values"]), str(step))
        elif step.get("ends"):
            values = [value async for value in values]
        else:
            values = [await anext(values) for _ in step["values"]]
        assert shown(values) == step["values"]

    async def start(self, options, _):
        await self.world.peer(**options)

    async def join(self, count, _):
        for _ in range(count):
            await self.objects["net"].subcluster(os.urandom(32))

    async def block(self, *_):
        if not parallel.has_own_network():
            pytest.skip("blocking a path needs root and `pytest -n`")
        ends = ", ".join(self.objects[name].address for name in ("peer", "other_peer"))
        rule = (
            f"type filter hook input priority 0; ip saddr {{ {ends} }} ip daddr {{ {ends} }} drop"
        )
        subprocess.run(["nft", f"table ip cases {{ chain block {{ {rule}; }}; }}"], check=True)
        self.stack.callback(subprocess.run, ["nft", "delete table ip cases"], check=True)


@pytest.mark.parametrize("name", CASES)
@asynchronous
async def test_the_python_client_passes(new_world, name):
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        room, other_room, peer = await pair(world)
        (other_peer,) = other_room.peers.values()
        await eventually(lambda: peer.direct and other_peer.direct, "a direct path")
        ours = {"net": room.net, "room": room, "peer": peer}
        theirs = {"other_net": other_room.net, "other_room": other_room, "other_peer": other_peer}
        steps = Steps(world, stack, ours | theirs)
        for step in CASES[name]:
            await steps.run(step)
