"""The signature under the room's key, with real ciphers and both versions of the reference peer."""

import json
import subprocess

import pytest

from tests.support.base.needs import ROOT
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.manual import substitute, talking
from tests.support.clients.socket_runtime import fill_in_sample, make_command
from tests.support.lab.model.runner import RELEASE
from tests.support.wire.reference import VERSIONS

pytestmark = [pytest.mark.full, pytest.mark.parametrize("version", VERSIONS)]

VECTORS = json.loads((ROOT / "tests/vectors/sealed.json").read_text())["vectors"]
START = """
import { Encryption, Packet } from 'socket:network'
import { connect } from 'MODULE'
let core
const peer = await connect({
  peerId: await Encryption.createId(),
  clusterId: await Encryption.createClusterId('TEST'),
  signingKeys: await Encryption.createKeyPair(),
  onListening() { core = this }
}, NODES, SETTINGS)
const room = await peer.subcluster({ sharedKey: await Encryption.createSharedKey(SECRET) })
"""
# It tests the right guess on each packet that it sends, as an observer could.
SEND = """
const payloads = [100, 3000].map(size => Buffer.alloc(size, 'x'))
peer.on('#send', ({ type, sig, usr2 }) => {
  const isGuessed = payload => Encryption.verify(payload, sig, usr2)
  if ([5, 6].includes(type) && payloads.some(isGuessed)) console.log('guessed')
})
room.on('#join', member => payloads.forEach(payload => {
  room.emit('event', payload)
  member.emit('message', payload)
}))
"""
RECEIVE = """
for (const name of ['event', 'message']) {
  room.on(name, (value, { verified }) => console.log(name, value.length, String(verified)))
}
"""
MASK = """
for (const vector of VECTORS) {
  const [sharedKey, sealed, sig] = ['shared_key', 'sealed', 'sig'].map(key => {
    return Buffer.from(vector[key], 'hex')
  })
  const { subclusterId } = await peer.subcluster({ sharedKey })
  const [packet] = await core._message2packets(Packet, sealed, { subclusterId, sig })
  console.log(packet.sig.toString('hex'))
}
process.exit()
"""


def make_program(version, node, body, settings="{}", module="./socket-relay.js"):
    start = substitute(START, {"MODULE": module, "SETTINGS": settings})
    return make_command(version, fill_in_sample(node.ask("info"), start) + body)


@pytest.mark.parametrize(
    ("is_clear", "is_older", "verified"),
    [(False, False, "true"), (False, True, "undefined"), (True, True, "true")],
    ids=["masked", "masked for an older module", "clear for an older module"],
)
def test_only_a_clear_signature_confirms_a_guess(version, node, is_clear, is_older, verified):
    module = f"../tests/reference/{RELEASE}/socket-relay.js" if is_older else "./socket-relay.js"
    settings = json.dumps({"clearSignatures": is_clear})

    with (
        talking(make_program(version, node, RECEIVE, module=module)) as receiver,
        talking(make_program(version, node, SEND, settings)) as sender,
    ):
        for line in "event 100", "event 3000", "message 100", "message 3000":
            assert receiver.wait_for(line).split()[-1] == verified

        assert ("guessed" in sender.output) == is_clear


def test_the_mask_agrees_with_the_vectors(version, node):
    """Only the peer's internals take a payload that is already sealed."""
    command = make_program(version, node, MASK.replace("VECTORS", json.dumps(VECTORS)))

    output = subprocess.check_output(command, text=True, timeout=DEADLINE_S)

    assert output.split() == [vector["masked_sig"] for vector in VECTORS]
