"""Each event comes once in the real Socket runtime, through a reload, a quit and a kill."""

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.clients.devices import RUNTIME, Device
from tests.support.clients.manual import substitute
from tests.support.clients.socket_runtime import needs_runtime
from tests.support.lab.fixtures import laboratory
from tests.support.lab.scene import Scene

__all__ = ["laboratory"]
pytestmark = [pytest.mark.long, needs_runtime]

PROGRAM = """
import application from 'socket:application'
import { Encryption, sha256 } from 'socket:network'
import { caughtUp, connect, sent } from './socket-relay.js'

const sleep = ms => new Promise(resolve => setTimeout(resolve, ms))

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
EMIT = """
  for (let number = 0; number < 10; number++) await room.emit('line', `${number}`)
  for (const name of ['reload', 'quit', 'kill']) await room.emit(name, 'now', { ttl: 3_600_000 })
  await sent(peer)
  console.log('is confirmed')"""
LISTEN_TO_ALL = """
  for (const name of ['line', 'reload', 'quit', 'kill']) {
    room.on(name, value => console.log(`got ${name} ${value}`))
  }
  await caughtUp(room)
  console.log('has caught up')"""
# Only the page after the reload listens to lines, and only once they are all here.
RELOAD_AND_QUIT = """
  const isReloaded = sessionStorage.getItem('reloaded')
  await caughtUp(room)
  await sleep(500)
  room.on('reload', () => {
    if (isReloaded) return console.log('got reload again')
    sessionStorage.setItem('reloaded', 'yes')
    location.reload()
  })
  if (!isReloaded) return
  room.on('line', async value => console.log(`got line ${value}`))
  await caughtUp(room)
  await sleep(500)
  room.on('quit', () => application.exit(0))"""
AWAIT_KILL = """
  room.on('kill', () => console.log('got kill'))"""


def list_events(device):
    return [line[line.index("got ") :] for line in device.output.splitlines() if "got " in line]


@asynchronous
async def test_lines_wait_for_their_handler_and_each_command_runs_once(laboratory):
    async with Scene() as scene:
        server = await scene.server()

        async def run(device, action, last_words, version=RUNTIME):
            source = substitute(PROGRAM, {"SERVER": server.address, "ACTION": action})
            if version != RUNTIME:
                source = source.replace("import application from 'socket:application'", "")
            await device.run(version, source).wait_for(last_words)
            device.stop()
            return list_events(device)

        await run(Device(scene), EMIT, "is confirmed", "0.5.4")
        bob = Device(scene)

        first = await run(bob, RELOAD_AND_QUIT, "Exiting Window")
        second = await run(bob, AWAIT_KILL, "got kill")
        third = await run(bob, LISTEN_TO_ALL, "has caught up")

    assert first == [f"got line {number}" for number in range(10)]
    assert (second, third) == (["got kill"], [])
