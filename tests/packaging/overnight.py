"""Two programs with socket-relay.js, and a server that loses its power between their visits."""

import json
import shutil

from tests.packaging import server
from tests.support.base.c_files import built

DAY_S = 86_400
PROGRAM = """
import { Encryption } from 'socket:network'
import { connect, sent } from './socket-relay.js'

const today = Date.now
Date.now = () => today() + LATER_MS

async function main() {
  const peer = await connect({
    peerId: await Encryption.createId(),
    clusterId: await Encryption.createClusterId('TEST'),
    signingKeys: await Encryption.createKeyPair()
  }, NODES)
  const room = await peer.subcluster({ sharedKey: await Encryption.createSharedKey('lobby') })
  ACTION
}
main()
"""
EMIT = "await room.emit('said', 'good night'); await sent(peer); console.log('confirmed')"
LISTEN = "room.on('said', value => console.log(`heard ${value}`))"


def write_program(machine, action):
    """The listener runs a day later, like its server."""
    entries = json.loads(machine.run("srpnode", "info", "--json").stdout)
    source = PROGRAM.replace("LATER_MS", str(1000 * DAY_S if action == LISTEN else 0))
    return source.replace("NODES", json.dumps(entries)).replace("ACTION", action)


def reboot_a_day_later(machine):
    """A container has no clock of its own, so a library shifts that of the node."""
    shutil.copy(built("skew.so"), machine.path("/usr/lib/skew.so"))
    server.override(machine, "srpnode", f"Environment=LD_PRELOAD=/usr/lib/skew.so SKEW_S={DAY_S}")
    machine.cut_power_and_boot()
    assert "skew.so" in machine.run("cat", f"/proc/{server.wait_active(machine)}/maps").stdout
