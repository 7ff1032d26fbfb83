"""In the real Socket runtime, the sockets for hole punching receive."""

import json

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async
from tests.support.clients.socket_runtime import fill_in_sample, needs_runtime, running
from tests.support.lab.fixtures import laboratory
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import Scene

__all__ = ["laboratory"]
pytestmark = [pytest.mark.long, needs_runtime]

# A real punch can miss, so the program introduces itself to a socket that answers every attempt.
PUNCH = """
import dgram from 'socket:dgram'
import { Buffer } from 'socket:buffer'

peer.once('#ready', () => {
  const [core, partnerId, id] = [peer.peer, 'ab'.repeat(32), Buffer.alloc(32)]
  const [symmetric, portRestricted] = [5, 7]
  const partner = dgram.createSocket('udp4')
  partner.on('message', (_data, { port, address }) => partner.send('hello', port, address))
  partner.bind(0, () => {
    const place = { address: '127.0.0.1', port: partner.address().port }
    const message = { requesterPeerId: partnerId, natType: portRestricted, ...place }
    core.natType = symmetric
    core._onIntro({ packetId: id, clusterId: id, subclusterId: id, usr1: id, message })
  })
  setInterval(() => core.getPeer(partnerId)?.socket && console.log('punched'), 500)
})
"""


@asynchronous
async def test_the_peer_hears_the_reply_to_a_punch(laboratory, tmp_path):
    async with Scene() as scene:
        server = await scene.server()
        _, entries = await scene.command(server, "info", "--json", "-c", server.config)
        source = fill_in_sample(json.loads(entries)) + PUNCH
        (phone,) = scene.world.site("phone", NatKind.SYMMETRIC).hosts

        application = scene.enter_context(running(phone.namespace, tmp_path, source))

        await eventually_async(lambda: "punched" in application.output, "the reply")
