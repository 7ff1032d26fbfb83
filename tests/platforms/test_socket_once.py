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
  for (const name of ['reload', 'quit', 'kill']) await room.emit(name, 'now', { ttl: 600_000 })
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

NAMES = [f"{number}" for number in range(20)]
EMIT_EDITS = f"""
  for (const name of {NAMES}) {{
    await room.emit(`create ${{name}}`, 'created')
    await room.emit(`edit ${{name}}`, 'edited')
  }}
  for (const text of ['first', 'second', 'third']) await room.emit('line', text)
  await sent(peer)
  console.log('is confirmed')"""
OPEN_VIEWS = f"""
  const stale = () => console.log('got a line in a closed view')
  await room.on('line', stale)
  room.off('line', stale)
  room.addListener('line', stale)
  room.removeListener('line', stale)
  room.prependListener('line', stale)
  room.removeAllListeners('line')
  await caughtUp(room)
  for (const name of {NAMES}) {{
    for (const [view, verb] of ['edit', 'edit', 'create'].entries()) {{
      const show = value => console.log(`got ${{name}} ${{value}} ${{view}}`)
      await room.on(`${{verb}} ${{name}}`, show)
    }}
    await sleep(50)
  }}
  console.log(`got ${{await new Promise(resolve => room.once('line', resolve))}} once`)
  await sleep(50)
  room.prependListener('line', value => console.log(`got ${{value}}`))
  await sleep(500)
  console.log('has opened all views')"""


def list_events(device):
    return [line[line.index("got ") :] for line in device.output.splitlines() if "got " in line]


async def run(server, device, action, last_words, version=RUNTIME):
    source = substitute(PROGRAM, {"SERVER": server.address, "ACTION": action})
    if version != RUNTIME:
        source = source.replace("import application from 'socket:application'", "")
    await device.run(version, source).wait_for(last_words)
    device.stop()
    return list_events(device)


@asynchronous
async def test_lines_wait_for_their_handler_and_each_command_runs_once(laboratory):
    async with Scene() as scene:
        server = await scene.server()
        await run(server, Device(scene), EMIT, "is confirmed", "0.5.4")
        bob = Device(scene)

        first = await run(server, bob, RELOAD_AND_QUIT, "Exiting Window")
        second = await run(server, bob, AWAIT_KILL, "got kill")
        third = await run(server, bob, LISTEN_TO_ALL, "has caught up")

    assert first == [f"got line {number}" for number in range(10)]
    assert (second, third) == (["got kill"], [])


@asynchronous
async def test_a_removed_handler_gets_nothing_and_those_of_a_late_view_get_all(laboratory):
    async with Scene() as scene:
        server = await scene.server()
        await run(server, Device(scene), EMIT_EDITS, "is confirmed", "0.5.4")

        events = await run(server, Device(scene), OPEN_VIEWS, "has opened all views")

    views = [
        f"got {name} {text}" for name in NAMES for text in ("created 2", "edited 0", "edited 1")
    ]
    assert events == [*views, "got first once", "got second", "got third"]
