"""Photos in the real Socket runtime: one that outlasts its program, a page's, and a gallery."""

import os
import re
from pathlib import Path

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.clients.desktop import list_descendants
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
import { caughtUp, connect, download, sent, unsent } from './socket-relay.js'

const photo = new Uint8Array(5_000_000).map((_, at) => at % 251)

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
EMIT = """await room.emit('photo', photo)
  console.log('is stored')"""
UPLOAD = """console.log(`finds ${(await unsent(peer)).own} waiting`)
  await sent(peer)
  console.log(`is confirmed, and leaves ${(await unsent(peer)).own} waiting`)"""
LISTEN = """room.on('photo', value => {
    const isWhole = value.length === photo.length && photo.every((byte, at) => byte === value[at])
    console.log(isWhole ? 'got the photo' : 'has failed: the photo is damaged')
  })"""

EMIT_FILES = """const canvas = document.createElement('canvas')
  canvas.getContext('2d').fillRect(0, 0, 20, 20)
  const picture = await new Promise(resolve => canvas.toBlob(resolve))
  room.emit('file', new File([photo.subarray(0, 100_000)], 'photo.jpg'))
  room.emit('file', picture)
  room.emit('file', 'caption')
  await room.emit('file', new Map()).catch(error => console.log(`refuses: ${error}`))
  await sent(peer)
  console.log('is confirmed')"""
LIST_FILES = """const files = []
  room.on('file', value => {
    const isPhoto = value.length === 100_000 && value.every((byte, at) => byte === photo[at])
    files.push(isPhoto ? 'photo' : String.fromCharCode(...value.subarray(1, 4)))
    if (files.length === 3) console.log(`got the files ${files.sort()}`)
  })"""

EMIT_ALBUM = """for (let n = 0; n < 200; n++) {
    const meta = { preview: 'p'.repeat(600) }
    const result = await room.emit('photo', photo.subarray(0, n < 199 ? 66_000 : 2e6), { meta })
    if (n % 20 === 19) await sent(result)
  }
  await sent(room.emit('line', 'newest'))
  console.log('is confirmed')"""
GALLERY = """const tiles = JSON.parse(localStorage.getItem('tiles') ?? '[]')
  let packets = 0
  peer.on('#data', ({ type }) => (packets += type === 5))
  room.on('line', async () => console.log(`has the line after ${tiles.length} tiles`))
  room.on('photo', async (bytes, { id, size, verified }) => {
    if (verified && !bytes) tiles.push(id)
    if (size > 1e6) localStorage.setItem('large', id)
    localStorage.setItem('tiles', JSON.stringify(tiles))
  }, { onDemand: true })
  const describe = bytes => bytes.every((byte, at) => byte === photo[at]) && bytes.length
  await caughtUp(room)
  """
BROWSE = """console.log(`has caught up with ${packets} packets`)
  console.log(`has downloaded ${describe(await download(room, tiles[0]))}`)
  const controller = new AbortController()
  const cancel = { signal: controller.signal, onProgress: () => controller.abort() }
  await download(room, tiles[1], cancel).catch(error => console.log(`ends with ${error.name}`))
  // The line goes down for what is left, so that the last tick has stored the fragments.
  await download(room, localStorage.getItem('large'), { onProgress: share => {
    if (share < 0.5 || peer.peer.firewall) return
    peer.peer.firewall = () => false
    setTimeout(() => console.log('has half of it'), 3000)
  } })"""
CONTINUE = """const size = describe(await download(room, localStorage.getItem('large')))
  console.log(`has downloaded ${size} with ${packets} packets, and ends`)"""


async def run_until(device, server, action, line):
    """Kills the program after that line. Prints its CPU time, which `pytest -s` shows."""
    device.run(RUNTIME, substitute(PROGRAM, {"SERVER": server.address, "ACTION": action}))
    await device.wait_for(line)
    print(f"CPU seconds until it says '{line}': {measure_runtime_s():.1f}")
    output = device.output
    device.stop()
    return output


def measure_runtime_s():
    names = "hello", "WebKit"
    pids = [pid for pid, name in list_descendants(os.getpid()) if name.startswith(names)]
    stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(each[11]) + int(each[12]) for each in stats) / os.sysconf("SC_CLK_TCK")


@asynchronous
async def test_a_photo_that_is_emitted_offline_reaches_a_member_a_day_later(laboratory):
    async with Scene() as scene:
        server = await scene.server()
        server.node.process.kill()
        await server.node.process.wait()
        ann = Device(scene)
        await run_until(ann, server, EMIT, "is stored")

        server = await scene.server(server)
        output = await run_until(ann, server, UPLOAD, "is confirmed, and leaves 0 waiting")
        assert "finds 1 waiting" in output
        server.node.process.kill()
        await server.node.process.wait()

        await scene.server(server, skew_s=DAY_S, command=("env", f"BOOT_SKEW_S={DAY_S}", SRPNODE))
        await run_until(Device(scene), server, LISTEN, "got the photo")


@asynchronous
async def test_a_blob_and_a_file_of_a_page_arrive_as_their_bytes(laboratory):
    async with Scene() as scene:
        server = await scene.server()

        anns_output = await run_until(Device(scene), server, EMIT_FILES, "is confirmed")
        bobs_output = await run_until(Device(scene), server, LIST_FILES, "got the files")

    assert "refuses: TypeError: The Map would arrive as {}" in anns_output
    assert "got the files PNG,apt,photo" in bobs_output


@asynchronous
async def test_a_newcomer_to_200_photos_downloads_one_cancels_one_and_continues_one(laboratory):
    async with Scene() as scene:
        server = await scene.server()
        ann, bob = Device(scene), Device(scene)
        album = substitute(PROGRAM, {"SERVER": server.address, "ACTION": EMIT_ALBUM})
        await ann.run("0.5.4", album).wait_for("is confirmed")
        ann.stop()

        first = await run_until(bob, server, GALLERY + BROWSE, "has half of it")
        second = await run_until(bob, server, GALLERY + CONTINUE, "and ends")

    assert "has the line after 200 tiles" in first
    assert int(re.search(r"caught up with (\d+) packets", first)[1]) < 500
    assert "has downloaded 66000" in first
    assert "ends with AbortError" in first
    assert int(re.search(r"has downloaded 2000000 with (\d+) packets", second)[1]) < 1100  # of 1955
