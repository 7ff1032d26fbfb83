"""An event waits for a program in the real Socket runtime, through a reboot of the server."""

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.clients.devices import RUNTIME, Device
from tests.support.clients.manual import substitute
from tests.support.clients.socket_runtime import needs_runtime
from tests.support.lab.fixtures import laboratory
from tests.support.lab.scene import SRPNODE, Scene

__all__ = ["laboratory"]
pytestmark = [pytest.mark.long, needs_runtime]

DAY_S = 86_400
PROGRAM = """
import { Encryption, sha256 } from 'socket:network'
import { connect, sent } from './socket-relay.js'

async function main() {
  const peer = await connect({
    peerId: await Encryption.createId(),
    clusterId: await sha256('hello', { bytes: true }),
    signingKeys: await Encryption.createKeyPair()
  }, 'SERVER')
  const room = await peer.subcluster({ sharedKey: await Encryption.createSharedKey('lobby') })
  ACTION
}

main().catch(error => console.log(`has failed: ${error}`))
"""
EMIT = """peer.once('#ready', async () => {
    await room.emit('said', 'good night')
    await room.emit('said', 'x'.repeat(100_000))
    await sent(peer)
    console.log('is confirmed')
  })"""
LISTEN = """room.on('said', value => console.log(`got ${value.length} bytes`))
  const hasVisit = () => Object.keys(localStorage).some(key => key.startsWith('srpVisits '))
  setInterval(() => hasVisit() && console.log('has noted its visit'), 500)"""


def open_program(scene, server, action):
    source = substitute(PROGRAM, {"SERVER": server.address, "ACTION": action})
    return Device(scene).run(RUNTIME, source)


@asynchronous
async def test_an_event_arrives_a_day_after_its_sender_has_quit_and_the_server_has_died(laboratory):
    async with Scene() as scene:
        server = await scene.server()
        ann = open_program(scene, server, EMIT)
        await ann.wait_for("is confirmed")
        ann.stop()
        server.node.process.kill()
        await server.node.process.wait()

        await scene.server(server, skew_s=DAY_S, command=("env", f"BOOT_SKEW_S={DAY_S}", SRPNODE))
        bob = open_program(scene, server, LISTEN)

        await bob.wait_for("got 10 bytes")
        await bob.wait_for("got 100000 bytes")
        await bob.wait_for("has noted its visit")
