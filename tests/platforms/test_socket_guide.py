"""Programs that follow Socket's guide in the real runtime, with nothing but connect() changed."""

import itertools
import re

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.clients.devices import RUNTIME, Device, fetch_entries
from tests.support.clients.manual import blocks
from tests.support.clients.socket_runtime import (
    FIRST_PROGRAM,
    HELLO,
    PAGE,
    fill_in_sample,
    needs_runtime,
)
from tests.support.lab.fixtures import laboratory
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import Scene
from tests.support.wire.reference import STABLE, VERSIONS

__all__ = ["laboratory"]
pytestmark = [pytest.mark.long, needs_runtime]

# Each pair of the lobby opens a private room, and sends a picture and a whisper there.
CHAT = """
import { Encryption, sha256 } from 'socket:network'
import { connect } from './socket-relay.js'

async function main() {
  const me = 'USER'
  const socket = await connect({
    peerId: await Encryption.createId(me),
    clusterId: await sha256('chat', { bytes: true }), // createClusterId() differs by version
    signingKeys: await Encryption.createKeyPair()
  }, NODES)
  const open = async name => {
    return socket.subcluster({ sharedKey: await Encryption.createSharedKey(name) })
  }
  const picture = Uint8Array.from({ length: 30_000 }, (_, at) => at % 251)

  async function talkWith(name) {
    const room = await open([me, name].sort().join())
    room.on('picture', (value, { meta, verified }) => {
      const isWhole = picture.every((byte, at) => byte === value[at])
      if (meta.by !== me) console.log(`got ${meta.file} of ${meta.by}: ${isWhole} ${verified}`)
    })
    room.on('#join', peer => {
      peer.on('whisper', value => console.log(`got a whisper of ${value}`))
      peer.emit('whisper', me)
      room.emit('picture', picture, { meta: { by: me, file: 'café.png' } })
    })
  }

  const lobby = await open(SECRET)
  lobby.on('online', value => String(value) !== me && console.log(`got the news of ${value}`))
  socket.on('#ready', () => lobby.emit('online', me))
  lobby.on('#join', peer => {
    peer.on('name', value => talkWith(String(value)))
    peer.emit('name', me)
  })
  lobby.on('#leave', () => console.log(`the lobby has ${lobby.peers.size} left`))
}

main().catch(error => console.log(`has failed: ${error}`))
"""


async def start_server(scene):
    server = scene.site(NatKind.NONE)
    await scene.server(server)
    return await fetch_entries(scene, server)


@asynchronous
async def test_the_first_program_greets_its_copy(laboratory):
    async with Scene() as scene:
        source = fill_in_sample(await start_server(scene), FIRST_PROGRAM)

        devices = [Device(scene).run(version, source) for version in (RUNTIME, STABLE)]

        for device in devices:
            await device.wait_for('the room heard {"food":true}')
            await device.wait_for("a member said hello")
        assert [each.output.count("a member said hello") for each in devices] == [1, 1]


@asynchronous
async def test_a_chat_has_a_lobby_private_rooms_and_pictures(laboratory):
    async with Scene() as scene:
        source = fill_in_sample(await start_server(scene), CHAT)
        versions = dict(zip(("ann", "bob", "cy"), (RUNTIME, *VERSIONS), strict=True))

        ann, bob, cy = devices = [
            Device(scene, user).run(version, source.replace("USER", user))
            for user, version in versions.items()
        ]

        for device, other in itertools.permutations(devices, 2):
            await device.wait_for(f"got the news of {other.user}")
            await device.wait_for(f"got a whisper of {other.user}")
            await device.wait_for(f"png of {other.user}: true true")
        cy.stop()
        await ann.wait_for("the lobby has 1 left")
        for device in ann, bob:
            assert len(re.findall("got (the news|a whisper|caf)", device.output)) == 6


@asynchronous
async def test_a_user_with_lasting_keys_gets_a_command_and_a_title(laboratory):
    headings = "Two users on one device", "Commands", "The latest value"
    log_in, command, title = (blocks(PAGE, "js", heading)[0] for heading in headings)
    door = f"""
    import {{ Buffer }} from 'socket:buffer'
    import {{ Encryption, sha256 }} from 'socket:network'
    import {{ connect }} from './socket-relay.js'
    const clusterId = await sha256('hello', {{ bytes: true }})
    const OWNER = Buffer.from((await Encryption.createKeyPair('owner')).publicKey).toString('hex')
    const unlock = door => console.log(`unlocks ${{door}}`)
    const isStoreEmpty = async () => !localStorage.getItem('title')
    {log_in}
    const peer = await logIn('ann')
    const room = await peer.subcluster({{ sharedKey: await Encryption.createSharedKey(SECRET) }})
    {command}{title}
    room.on('title', () => console.log(`shows ${{title.text}}`))"""
    owner = HELLO.replace("createKeyPair()", "createKeyPair('owner')")
    owner += """
    peer.on('#ready', () => {
      room.emit('open', { door: 'front', end: Date.now() + 600_000 })
      room.emit('title', { text: 'news', time: 1 })
    })"""

    async with Scene() as scene:
        entries = await start_server(scene)
        Device(scene).run(STABLE, fill_in_sample(entries, owner))
        device = Device(scene).run(RUNTIME, fill_in_sample(entries, door))

        await device.wait_for("unlocks front")
        await device.wait_for("shows news")
