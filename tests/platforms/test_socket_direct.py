"""In the real Socket runtime, direct messages arrive once and in order on a lossy line.

Ann runs a minified bundle there. Her partner Bob runs in Node.js.
"""

import itertools
import re

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.clients.devices import RUNTIME, Device, fetch_entries
from tests.support.clients.socket_runtime import needs_runtime
from tests.support.lab.fixtures import laboratory
from tests.support.lab.link import Link
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import Scene
from tests.support.wire.reference import STABLE

__all__ = ["laboratory"]
pytestmark = [pytest.mark.long, needs_runtime]

LINE = Link(delay_ms=10, loss=0.03, mbit=20)
MESSAGES = 1000
SLOW_PACE_MS = 60_000  # of the messages and events that each Device sends by itself
EXCHANGE = f"""
const numbers = []
room.on('number', value => numbers.push(String(value)))
room.on('picture', async (value, packet) => {{
  console.log(`has the numbers ${{numbers.filter((each, at) => each === `${{at}}`).length}}`)
  console.log(`has the picture ${{await sha256(value)}} ${{packet.meta.name}} ${{packet.verified}}`)
  console.log(`has ${{numbers.length}} messages`)
}})
room.on('#join', async member => {{
  const startMs = Date.now()
  const picture = Uint8Array.from({{ length: 500_000 }}, () => 256 * Math.random())
  console.log(`sends the picture ${{await sha256(picture)}}`)
  for (let number = 0; number < {MESSAGES}; number++) await member.emit('number', `${{number}}`)
  await relay.sent(member.emit('picture', picture, {{ meta: {{ name: 'cat.jpg' }} }}))
  console.log(`is confirmed after ${{Date.now() - startMs}} ms`)
}})
"""
FAREWELL = """
room.on('#join', async member => {
  await relay.sent(member.emit('greeting', 'hello'))
  for (let number = 0; number < 200; number++) await member.emit('number', `${number}`)
  await peer.peer.close() // 0.5.4 has this method only in its core
  console.log('has closed')
})
"""
# Each page counts its loads. Only the first one sends, and then reloads.
RELOAD = """
const loads = (sessionStorage.loads = Number(sessionStorage.loads ?? 0) + 1)
if (loads > 1) setTimeout(() => console.log('has reloaded'), 3000)
else room.on('#join', async member => {
  await relay.sent(member.emit('greeting', 'hello'))
  await new Promise(resolve => setTimeout(resolve, 3000))
  for (let number = 0; number < 40; number++) await member.emit('number', `${number}`.padEnd(200))
  setTimeout(() => location.reload(), 100)
})
"""
COUNT = """
let count = 0
room.on('number', () => console.log(`has ${++count} messages`))
"""


@pytest.mark.parametrize(
    "nat", [NatKind.PORT_RESTRICTED, NatKind.SYMMETRIC], ids=["direct", "relayed"]
)
@asynchronous
async def test_two_programs_exchange_a_thousand_messages_and_a_picture(laboratory, nat):
    async with Scene() as scene:
        entries = await fetch_entries(scene, await scene.server())
        pair = [Device(scene, user, kind=nat, link=LINE) for user in ("ann", "bob")]

        for device, version in zip(pair, (RUNTIME, STABLE), strict=True):
            device.start(version, entries, after=EXCHANGE, pause_ms=SLOW_PACE_MS)

        for sender, receiver in itertools.permutations(pair):
            await sender.wait_for("is confirmed after")
            await receiver.wait_for(f"has {MESSAGES} messages")
            print(sender.user, *re.findall(r"is confirmed after \d+ ms", sender.output))
            (digest,) = re.findall(r"sends the picture (\w+)", sender.output)
            assert f"has the numbers {MESSAGES}" in receiver.output
            assert receiver.output.count(f"has the picture {digest} cat.jpg true") == 1
            assert "undelivered" not in sender.output


@asynchronous
async def test_a_reload_amid_direct_messages_loses_none(laboratory):
    async with Scene() as scene:
        lossless = scene.world.site("server", NatKind.NONE)
        entries = await fetch_entries(scene, await scene.server(lossless))
        home = {"kind": NatKind.PORT_RESTRICTED, "link": LINE.but(loss=0)}
        ann, bob = (Device(scene, user, **home) for user in ("ann", "bob"))

        bob.start(STABLE, entries, after=COUNT, pause_ms=SLOW_PACE_MS)
        ann.start(RUNTIME, entries, after=RELOAD, pause_ms=SLOW_PACE_MS)

        await ann.wait_for("has reloaded")
        await bob.wait_for("has 40 messages")


@asynchronous
async def test_awaited_messages_leave_before_the_peer_closes(laboratory):
    async with Scene() as scene:
        lossless = scene.world.site("server", NatKind.NONE)
        entries = await fetch_entries(scene, await scene.server(lossless))
        home = {"kind": NatKind.PORT_RESTRICTED, "link": LINE.but(loss=0)}
        ann, bob = (Device(scene, user, **home) for user in ("ann", "bob"))

        bob.start(STABLE, entries, after=COUNT, pause_ms=SLOW_PACE_MS)
        ann.start(RUNTIME, entries, after=FAREWELL, pause_ms=SLOW_PACE_MS)

        await ann.wait_for("has closed")
        await bob.wait_for("has 200 messages")
