"""A writer that emits at once and closes reaches a released listener that reads no history."""

import json
import os
import subprocess
import sys

import pytest

from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.site import Site
from tools.node import node

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("short writer")]

COUNT = 850  # more than gossip's burst of 720
LISTENER = """
import asyncio, json, sys
from srpnode import Encryption, network

async def main(peers, key, count):
    cluster_id = Encryption.create_cluster_id("chat")
    async with await network(cluster_id=cluster_id, peers=json.loads(peers)) as net:
        room, heard = await net.subcluster(bytes.fromhex(key)), set()
        room.on("news", lambda message: heard.add(bytes(message)))
        await net.ready()
        print("ready", flush=True)
        while len(heard) < int(count):
            await asyncio.sleep(0.1)
        print(len(heard), flush=True)

asyncio.run(main(*sys.argv[1:]))
"""
PYTHON = """
import asyncio, sys
from srpnode import Encryption, network

async def main(url, key, count, ending):
    net = await network(cluster_id=Encryption.create_cluster_id("chat"), peers=url)
    room = await net.subcluster(bytes.fromhex(key))
    for number in range(int(count)):
        await room.emit("news", str(number))
    if ending == "flush":
        await room.flush()
    await net.close(0 if ending == "flush" else 30)

asyncio.run(main(*sys.argv[1:]))
"""
JAVASCRIPT = """
const [source, peers, key, count, ending] = process.argv.slice(1)
const { Encryption, network } = await import(source)
const net = await network({ clusterId: await Encryption.createClusterId('chat'), peers })
const room = await net.subcluster({ sharedKey: Buffer.from(key, 'hex') })
for (let number = 0; number < count; number++) {
  await room.emit('news', String(number))
  await new Promise(setImmediate) // on a busy machine, one long turn uses up the census's patience
}
if (ending === 'flush') await room.flush()
await net.close(ending === 'flush' ? 0 : 30_000)
"""
WRITERS = {
    "python": [sys.executable, "-c", PYTHON],
    "javascript": [node(), "--input-type=module", "-e", JAVASCRIPT, TODAY.web / "src/node.js"],
}


@pytest.fixture(scope="module")
def site():
    with Site("[[application]]", 'name = "chat"', 'history = "1d"', gateway=False) as running:
        yield running


@pytest.mark.parametrize("language", ["python", pytest.param("javascript", marks=pytest.mark.long)])
@pytest.mark.parametrize("ending", ["flush", pytest.param("close", marks=pytest.mark.long)])
def test_a_present_member_gets_every_confirmed_event(site, language, ending):
    RELEASED.require()
    key = os.urandom(32).hex()
    entries = json.loads(site.get("/srp/peers").body)["peers"]
    command = [*RELEASED.python, "-c", LISTENER, json.dumps(entries), key, str(COUNT)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as listener:
        try:
            assert listener.stdout.readline() == "ready\n"

            writer = [*WRITERS[language], site.url, key, str(COUNT), ending]
            subprocess.run(writer, check=True, timeout=DEADLINE_S)

            assert listener.communicate(timeout=DEADLINE_S)[0] == f"{COUNT}\n"
        finally:
            listener.kill()
