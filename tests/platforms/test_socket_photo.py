"""Photos in the real Socket runtime: one that outlasts its program, and those of a page."""

import os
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
import { connect, sent, unsent } from './socket-relay.js'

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
