"""The guides to requests and several servers."""

import asyncio
import json
import re
import shutil
from pathlib import Path

import pytest

from srpnode import Encryption, StreamRefusedError, network
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.manual import blocks, define, shell
from tools.node import node as nodejs
from tools.node import web_dir

pytestmark = pytest.mark.full

REQUESTS = "Request and response"
KEY = Encryption.create_shared_key("room")
CALLER = """
import { network, Encryption } from 'srpnode'
const [peers, key] = JSON.parse(process.argv[1])
const net = await network({ clusterId: await Encryption.createClusterId('test'), peers })
const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey('room') })
serve(room, 'product', (_, [first, second]) => first * second)
console.log(await call(await room.find(Uint8Array.from(key)), 'sum', [20, 22]))
process.stdin.resume().on('end', () => net.close())
"""


async def add(_peer, numbers):
    return sum(numbers)


@asynchronous
async def test_a_request_gets_its_response_or_the_documented_error():
    guide = define("docs/guide/streams.md", REQUESTS)
    async with private_node() as node:
        guide["serve"](await (await node.network()).subcluster(KEY), "sum", add)
        server = await (await (await node.network()).subcluster(KEY)).once("#join")

        calls = (guide["call"](server, "sum", [number, 1]) for number in range(20))
        assert await asyncio.gather(*calls) == list(range(1, 21))
        with pytest.raises(ConnectionResetError):
            await guide["call"](server, "sum", ["no number"])
        with pytest.raises(StreamRefusedError):
            await guide["call"](server, "product", [])


@asynchronous
async def test_node_js_and_python_call_each_other():
    guide = define("docs/guide/streams.md", REQUESTS)
    (sample,) = blocks("docs/guide/streams.md", "js", REQUESTS)
    async with private_node() as node:
        service = await node.network()
        guide["serve"](room := await service.subcluster(KEY), "sum", add)
        arguments = json.dumps([node.peers, list(service.public_key)])
        words = ("--input-type=module", "-e", CALLER + sample, arguments)
        pipes = dict.fromkeys(("stdin", "stdout"), asyncio.subprocess.PIPE)
        caller = await asyncio.create_subprocess_exec(nodejs(), *words, cwd=web_dir(), **pipes)
        try:
            assert await caller.stdout.readline() == b"42\n"
            (peer,) = room.peers.values()
            assert await guide["call"](peer, "product", [6, 7]) == 42
        finally:
            caller.stdin.close()
            await caller.wait()


def federate(nodes, secret):
    """Steps 2 and 3 of the guide. Returns a token of the first server."""
    secret.touch(0o600)
    secret.write_text("5e" * 32)
    ports = iter(node.ports[0] for node in nodes)
    (text,) = blocks("docs/server/federation.md", "toml")
    text = re.sub(r'"node\d?\.example\.org"', lambda _: f'"127.0.0.1"\nport = {next(ports)}', text)
    for node in nodes:
        node.write("[access]", "require_token = true")
        Path(f"{node.file}.d").mkdir()
        Path(f"{node.file}.d/peers.toml").write_text(re.sub(r'/etc/[^"]+', str(secret), text))
        if node is not nodes[0]:
            (node.directory / "state").mkdir(0o700)
            shutil.copy(nodes[0].directory / "state/node.secret", node.directory / "state")
        node.start()
    return shell("srpnode token alice", nodes[0]).strip()


@asynchronous
async def test_one_token_and_one_room_span_three_servers(make_node, tmp_path):
    nodes = [make_node() for _ in range(3)]
    options = {"cluster_id": bytes(32), "token": federate(nodes, tmp_path / "secret")}
    _, second, third = ([f"127.0.0.1:{port}" for port in node.ports[:2]] for node in nodes)
    await eventually(lambda: all("peer_" not in at.http("/readyz")[1] for at in nodes), "servers")

    async with (
        await network(peers=second, **options) as alice,
        await network(peers=third, **options) as bob,
    ):
        news = (await bob.subcluster(KEY)).events("news")
        await (await alice.subcluster(KEY)).emit("news", "hello")
        assert await anext(news) == b"hello"
