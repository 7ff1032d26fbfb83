"""The samples of the guide to presence and calls, in all three forms, beside a second member."""

import ast
import asyncio
import contextlib
import re
import sys
import textwrap

import pytest

import srpnode
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.manual import blocks
from tests.support.servers.site import Site
from tools.node import node as nodejs
from tools.node import web_dir

pytestmark = pytest.mark.full

PAGE = "docs/guide/calls.md"
HELLO = '[[application]]\nname = "hello"\nhistory = "1d"'
IN_NODEJS = """
import { join } from 'srpnode'
const [secret, shop, ...server] = process.argv.slice(1)
const room = await join(server, 'test', secret)
"""
IN_PYTHON = """
import asyncio, signal, sys, srpnode.sync
secret, shop, *server = sys.argv[1:]
"""
ASYNCIO = """
async def main():
    room = await srpnode.join(server, "test", secret)
{}
    await asyncio.Future()
asyncio.run(main())
"""
# Blocking callbacks run in several threads, and the built-in print() writes its words one by one.
BLOCKING = """
def print(*words):
    sys.stdout.write(" ".join(map(str, words)) + "\\n")
room = srpnode.sync.join(server, "test", secret)
{}
signal.pause()
"""


def read_samples(language):
    """tests/browser/test_answers.py runs the samples of a streamed answer, which need history."""
    sections = "Show who is there", "Broadcast", "Call a member"
    return "".join(block for section in sections for block in blocks(PAGE, language, section))


def command_of(form):
    if form == "node":
        return nodejs(), "--input-type=module", "-e", IN_NODEJS + read_samples("js")
    code = read_samples("python")
    if form == "asyncio":
        return sys.executable, "-uc", IN_PYTHON + ASYNCIO.format(textwrap.indent(code, "    "))
    return sys.executable, "-uc", IN_PYTHON + BLOCKING.format(re.sub("await |async ", "", code))


@pytest.mark.parametrize("form", ["node", "asyncio", "blocking"])
@asynchronous
async def test_the_samples_work_without_history(form):
    secret, reactions = srpnode.create_secret(), asyncio.Queue()
    async with private_node() as node, await srpnode.join(node.peers, "test", secret) as shop:
        shop.set_presence({"name": "Grace"})
        shop.on_broadcast("reaction", reactions.put)
        shop.handle("price", lambda _: {"cents": 99})
        assert await shop.broadcast("open") == 0
        words = *command_of(form), secret, shop.client.id, *node.peers
        sample = await asyncio.create_subprocess_exec(
            *words, cwd=web_dir(), stdout=asyncio.subprocess.PIPE
        )
        try:
            ada = (await reactions.get()).member
            await shop.broadcast("reaction", "thanks")
            lines = {await sample.stdout.readline() for _ in range(3)}

            unspaced = {line.replace(b" ", b"") for line in lines}  # Node.js pads its brackets
            assert unspaced == {b"here:['Grace']\n", b"['Grace','thanks']\n", b"99\n"}
            assert ada.presence == {"name": "Ada", "typing": False}
            assert await shop.call(ada, "price", {"item": "tea"}) == {"cents": 250}
            with pytest.raises(srpnode.CallError, match="we only sell tea"):
                await shop.call(ada, "price", {"item": "coffee"})
        finally:
            sample.kill()
            await sample.wait()


async def start_transfers(room, secret):
    """Runs the sample. Returns its names, with its output as `lines`."""
    (code,) = blocks(PAGE, "python", "Transfer a file")
    lines = []
    names = {"room": room, "secret": secret, "lines": lines}
    names["print"] = lambda *words: lines.append(" ".join(map(str, words)))
    room.set_presence("here")
    await eval(compile(code, "sample", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
    return names


@asynchronous
async def test_a_member_sends_two_others_more_than_a_call_can_carry():
    secret, data = srpnode.create_secret(), bytes(5_000_000)
    async with contextlib.AsyncExitStack() as stack:
        site = stack.enter_context(Site(HELLO, gateway=False))
        joins = (srpnode.join(site.url, "hello", secret) for _ in range(3))
        rooms = [await stack.enter_async_context(join) for join in joins]
        sender, *receivers = [await start_transfers(room, secret) for room in rooms]
        lists = []
        rooms[0].on_members(lists.append)
        await eventually(lambda: lists and len(lists[-1]) == 2, "both other members")

        for member in await rooms[0].members():
            await sender["send_to"](member, data)

        await eventually(lambda: all(each["lines"] for each in receivers), "both files")
        assert [each["lines"] for each in receivers] == [["5000000 bytes"]] * 2
        assert sender["lines"] == ["direct"] * 2
        with pytest.raises(srpnode.TooLargeError, match="byte stream"):
            await rooms[0].call(member, "file", data)
