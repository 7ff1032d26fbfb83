"""A known member can be reached in a crowded room, from both clients."""

import asyncio
import json

import pytest

from srpnode import ClosedError, KeyLengthError, UnreachableError
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tools.node import node as nodejs
from tools.node import web_dir

KEY = bytes(32)
# Each joiner meets one member of a room of four or more, and renews only after the test.
CROWDED = "[limits]\nintroductions = 1"
LARGE = bytes(range(256)) * 100
SEEKER = """
import { network, Encryption } from 'srpnode'
const [peers, key] = JSON.parse(process.argv[1])
const clusterId = await Encryption.createClusterId('test')
const net = await network({ clusterId, peers, keepAliveMs: '10min' })
const room = await net.subcluster({ sharedKey: new Uint8Array(32) })
room.on('echo', message => console.log(message.length))
const peer = await room.find(Uint8Array.from(key))
await peer.emit('key', net.publicKey)

"""


async def join(node):
    net = await node.network(keep_alive_s=600)
    return net, await net.subcluster(KEY)


@asynchronous
async def test_each_newcomer_finds_the_service_by_its_key_or_peer_id():
    async with private_node(CROWDED) as node:
        service, _ = await join(node)
        for number in range(10):
            _, room = await join(node)
            peer = await room.find(service.public_key if number % 2 else service.peer_id.upper())

            assert (peer.peer_id, peer.public_key) == (service.peer_id, service.public_key)
            assert room.peers[peer.peer_id] is peer


@asynchronous
async def test_node_js_and_python_find_each_other_by_key():
    async with private_node(CROWDED) as node:
        (service, room), *_, (_, last) = [await join(node) for _ in range(8)]
        keys = room.events("key")
        words = ("--input-type=module", "-e", SEEKER)
        arguments = json.dumps([node.peers, list(service.public_key)])
        seeker = await asyncio.create_subprocess_exec(
            nodejs(), *words, arguments, cwd=web_dir(), stdout=asyncio.subprocess.PIPE
        )
        try:
            peer = await last.find(bytes(await anext(keys)))
            await peer.emit("echo", LARGE, reliable=False)
            assert int(await seeker.stdout.readline()) == len(LARGE)
        finally:
            seeker.kill()
            await seeker.wait()


@asynchronous
async def test_find_says_why_it_fails():
    async with private_node() as node:
        outsider, (_, room) = await node.network(), await join(node)
        await outsider.subcluster(b"x" * 32)

        with pytest.raises(UnreachableError, match=r"is in this room.*bytes\.fromhex"):
            await room.find(outsider.peer_id, "500ms")
        with pytest.raises(ValueError, match="peer ID"):
            await room.find("alice")
        with pytest.raises(KeyLengthError):
            await room.find(b"alice")
        waiting = asyncio.create_task(room.find(KEY))
        await asyncio.sleep(0)
        room.leave()
        with pytest.raises(ClosedError):
            await waiting
