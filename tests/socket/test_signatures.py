"""Signatures and the encrypted `meta`, with real ciphers and both reference peers."""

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
  signingKeys: await Encryption.createKeyPair('user 1'),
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
peer.on('#send', ({ message }) => JSON.stringify(message).includes('.jpg') && console.log('read'))
const meta = { name: 'x~ray.jpg' }
room.on('#join', member => payloads.forEach(payload => {
  room.emit('event', payload, { meta })
  member.emit('message', payload, { meta })
}))
"""
RECEIVE = """
for (const name of ['event', 'message']) {
  room.on(name, (value, { verified, meta }) => {
    console.log(name, value.length, String(verified), String(meta.name))
  })
}
"""
SIGN = """
for (const vector of VECTORS) {
  const { shared_key: sharedKey, sealed, sig, route, ...fields } = Object.fromEntries(
    Object.entries(vector).map(([key, text]) => [key, Buffer.from(text, 'hex')])
  )
  const { subclusterId } = await peer.subcluster({ sharedKey })
  const [usr3, usr4] = [route.subarray(0, 32), route.subarray(32)]
  const named = { clusterId: fields.cluster_id, subclusterId, usr1: fields.event_id, usr3, usr4 }
  for (const type of [5, 6]) {
    const kind = class extends Packet { static type = type }
    const [packet] = await core._message2packets(kind, sealed, { ...named, sig })
    console.log(packet.sig.toString('hex'))
  }
}
process.exit()
"""
# It hands its peer changed copies of its own event, as if they had come from a member.
FORGE = """
const seal = text => Buffer.from(core.encryption.seal(Buffer.from(text), room.derivedKeys))
const other = await peer.subcluster({ sharedKey: await Encryption.createSharedKey('other') })
const [genuine] = await room.emit('lock', 'pay 100')
const changes = {
  nothing: {},
  payload: { message: seal('pay 900') },
  name: { usr1: Buffer.from(await Encryption.createId('unlock'), 'hex') },
  kind: { type: 6 },
  key: { usr2: Buffer.from((await Encryption.createKeyPair()).publicKey) },
  room: {
    subclusterId: other.subclusterId,
    message: Buffer.from(core.encryption.seal(Buffer.from('pay 100'), other.derivedKeys))
  }
}
let report
peer.on('#packet', packet => report?.(packet))
await new Promise(resolve => setTimeout(resolve, 500))
for (const [name, change] of Object.entries(changes)) {
  const delivery = new Promise(resolve => (report = resolve))
  const fields = { ...change, hops: 16, packetId: Buffer.from(name.padEnd(32)) }
  core._onPublish(Object.assign(Packet.from(genuine).copy(), fields), 9, '127.0.0.1')
  if ((await delivery).verified) console.log(name)
}
process.exit()
"""
CURRENT, OLDER = "./socket-relay.js", f"../tests/reference/{RELEASE}/socket-relay.js"
CLEAR_LEAKS = ["guessed", "read"]


def make_program(version, node, body, setting=False, module=CURRENT):
    settings = json.dumps({"clearSignatures": setting})
    start = substitute(START, {"MODULE": module, "SETTINGS": settings})
    return make_command(version, fill_in_sample(node.ask("info"), start) + body)


@pytest.mark.parametrize(
    ("sending", "receiving", "is_verified", "has_meta", "leaks"),
    [
        pytest.param((False, CURRENT), (False, CURRENT), True, True, [], id="by default"),
        pytest.param((False, CURRENT), (False, OLDER), True, True, [], id="to the last release"),
        pytest.param((False, OLDER), (False, CURRENT), True, True, [], id="from it"),
        pytest.param((True, OLDER), (False, CURRENT), False, True, CLEAR_LEAKS, id="not accepted"),
        pytest.param((True, OLDER), ("accept", CURRENT), True, True, CLEAR_LEAKS, id="accepted"),
        pytest.param(("accept", CURRENT), (True, CURRENT), True, True, [], id="between the steps"),
        pytest.param((True, CURRENT), (True, OLDER), True, True, CLEAR_LEAKS, id="clear"),
    ],
)
def test_every_member_gets_the_payload_and_only_clear_signatures_leak(
    version, node, sending, receiving, is_verified, has_meta, leaks
):
    with (
        talking(make_program(version, node, RECEIVE, *receiving)) as receiver,
        talking(make_program(version, node, SEND, *sending)) as sender,
    ):
        lines = "event 100", "message 100", "event 3000", "message 3000"
        words = [receiver.wait_for(line).split() for line in lines]

        assert [each[-2] == "true" for each in words] == [is_verified] * 4
        assert [each[-1] == "x~ray.jpg" for each in words[2:]] == [has_meta] * 2
        assert [leak for leak in ("guessed", "read") if leak in sender.output] == leaks


def test_no_changed_copy_of_an_event_is_verified(version, node):
    command = make_program(version, node, FORGE)

    output = subprocess.check_output(command, text=True, timeout=DEADLINE_S)

    assert output.split() == ["nothing"]


def test_the_signature_agrees_with_the_vectors(version, node):
    """Only the peer's internals take a payload that is already sealed."""
    vector = VECTORS[1]
    program = SIGN.replace("VECTORS", json.dumps([vector]))
    command = make_program(version, node, program)

    output = subprocess.check_output(command, text=True, timeout=DEADLINE_S)

    assert output.split() == [vector["event_sig"], vector["direct_sig"]]
