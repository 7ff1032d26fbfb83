"""Only the sender speaks for the sender: copies that a stranger has changed, with real ciphers."""

import json
import lzma
from dataclasses import replace

import pytest

from tests.socket.record_memory import FOLDER
from tests.socket.scenes import DRAW_ID, SENDER, disrupt, list_notes, play
from tests.socket.visits import CONNECT
from tests.support.lab.model.populations import PORT, Member
from tests.support.lab.model.runner import RELEASE, Model
from tests.support.wire.reference import VERSIONS

pytestmark = pytest.mark.full

HOME = Member(PORT)
CLEAR = replace(HOME, start="return connect(options, entries, { clearSignatures: true })")
ACCEPTING = replace(HOME, start="return connect(options, entries, { clearSignatures: 'accept' })")
STRANGER = replace(HOME, module=False)
# The third member sends what it has seen again. It uses no key for that.
COPY = """
const { Packet } = await import('socket:network')
const isStranger = device.address === '198.18.102.100'
const seen = []
peer.on('#packet', packet => packet.message.length && seen.push(packet))
async function makeCopy(type, changes, hasHead) {
  const { clusterId, subclusterId, usr1, usr2, sig, meta, message } = seen[0]
  const sealed = Buffer.from(message)
  if (hasHead) Object.defineProperty(sealed, 'byteLength', { value: 2000 })
  const kind = class extends Packet { constructor(fields) { super({ ...fields, type }) } }
  const fields = { clusterId, subclusterId, usr1, usr2, sig, meta, ...changes }
  const packets = await core._message2packets(kind, sealed, fields)
  const newId = await sha256(String(Math.random()), { bytes: true })
  if (packets.length === 1) packets[0].packetId = newId
  return packets
}
async function sendCopy(changes, hasHead) {
  for (const packet of await makeCopy(5, changes, hasHead)) await core.mcast(packet)
}
const steal = action => isStranger && setTimeout(action, 15_000)
"""
# The stranger copies the position, which the receiver has not noted because it has no handler.
POSE = """
at(9, () => room.emit('position', 'here', { ttl: 900 }))
at(10, () => room.emit('lock', 'door'))
for (const name of ['lock', 'unlock']) room.on(name, () => note(`room ${name}`))
room.on('#join', member => {
  for (const name of ['lock', 'unlock']) member.on(name, () => note(`member ${name}`))
})
const usr1 = await sha256('unlock', { bytes: true })
"""
AS_EVENT = "steal(() => sendCopy({ usr1 }))"
AS_MESSAGE = """
steal(async () => {
  const [sender, receiver] = ['198.18.100.', '198.18.101.'].map(network =>
    core.peers.find(each => each.address.startsWith(network))
  )
  const [usr3, usr4] = [receiver, sender].map(each => Buffer.from(each.peerId, 'hex'))
  const [packet] = await makeCopy(6, { usr1, usr3, usr4 })
  core.send(await Packet.encode(packet), receiver.port, receiver.address)
})"""
PHOTO = """
at(10, () => room.emit('photo', 'x'.repeat(size), { meta }))
room.on('photo', (_, { verified, meta: { ts, srpNonce, ...rest } }) => verified && note(rest))
"""
# The tenth character is the first one of the name.
SHIFT = "{ srp: seen[0].meta.srp.replace(/(?<=^.{9})./, old => (old === 'a' ? 'b' : 'a')) }"
CHANGES = {
    "replaced": "{ name: 'forged' }",
    "extended": "{ ...seen[0].meta, caption: 'forged' }",
    "shifted": SHIFT,
    "removed": "{}",
}
GENUINE = {"name": "cat"}


@pytest.fixture(scope="module", params=VERSIONS)
def model(request):
    return Model(request.param, ciphers="real")


def hear(model, habit, sender=HOME, receiver=HOME, **scene):
    members = [sender, receiver, STRANGER]
    run = play(model, SENDER + COPY + habit, members=members, is_idle=True, length_s=25, **scene)
    return list_notes(run.journals[1])


@pytest.mark.parametrize("forgery", [AS_EVENT, AS_MESSAGE], ids=["event", "direct message"])
@pytest.mark.parametrize(
    ("sender", "receiver"),
    [(HOME, HOME), (HOME, ACCEPTING), (replace(HOME, module=RELEASE), HOME)],
    ids=["by default", "accepting", "from the release"],
)
def test_a_changed_copy_does_not_reach_the_listener_of_a_member(model, sender, receiver, forgery):
    notes = hear(model, POSE + forgery, sender, receiver)

    assert notes == ["room lock", "member lock", "room unlock"]


@pytest.mark.one_version
def test_a_member_is_known_to_sign_before_its_first_message(model):
    """The receiver restarts, and the genuine event has expired by then."""
    habit = """
    const usr1 = await sha256('unlock', { bytes: true })
    at(7, () => room.emit('lock', 'door', { ttl: 2000 }))
    room.on('unlock', () => note('room'))
    room.on('#join', member => member.on('unlock', () => note('member')))
    steal(() => sendCopy({ usr1 }))"""

    notes = hear(model, habit, disruptions=[disrupt("restart", 1, 9, member=1)])

    assert notes == ["room"]


@pytest.mark.parametrize("receiver", [HOME, CLEAR], ids=["by default", "clear"])
def test_a_sender_with_clear_signatures_reaches_the_listener_of_its_member(model, receiver):
    assert hear(model, POSE, CLEAR, receiver) == ["room lock", "member lock"]


@pytest.mark.one_version
def test_a_member_that_has_stopped_signing_is_heard_after_its_old_event(model):
    """The receiver gets the signed event of the sender's first start when the two have met."""
    start = """
    options.signingKeys = device.keys ??= options.signingKeys
    device.starts = (device.starts ?? 0) + 1
    return connect(options, entries, { clearSignatures: device.starts > 1 })"""
    habit = """
    at(2, () => room.emit('lock', 'signed'))
    if (isSender && !isFirstStart) setTimeout(() => room.emit('lock', 'clear'), 17_000)
    room.on('#join', member => member.on('lock', value => note(String(value))))
    if (!isSender) device.drops = data => [5, 7].includes(data[4]) && device.clock.ms < heldUntilMs
    const heldUntilMs = device.clock.ms + 11_000"""

    notes = hear(model, habit, replace(HOME, start=start), disruptions=[disrupt("restart", 4)])

    assert notes == ["signed", "clear"]


@pytest.mark.one_version
def test_a_member_that_claims_the_key_of_a_signer_does_not_get_its_events(model):
    """The claim is a direct message that does not open, so anybody can send it in that name."""
    habit = """
    if (isSender) Object.assign(device.world, { key: device.key, senderId: core.peerId })
    if (isSender && !isFirstStart) setTimeout(() => room.emit('lock', 'door'), 17_000)
    room.on('#join', member => {
      member.on('lock', () => note(member.peerId === device.world.senderId ? 'sender' : 'other'))
    })
    steal(async () => {
      const receiver = core.peers.find(each => each.address.startsWith('198.18.101.'))
      const [usr3, usr4] = [receiver, core].map(each => Buffer.from(each.peerId, 'hex'))
      const { clusterId } = core
      const fields = { clusterId, subclusterId: room.subclusterId, usr2: device.world.key }
      const packet = new Packet({ type: 6, ...fields, usr3, usr4, message: Buffer.alloc(200) })
      core.send(await Packet.encode(packet), receiver.port, receiver.address)
    })"""
    start = DRAW_ID + "device.key = options.signingKeys.publicKey\n" + CONNECT

    notes = hear(model, habit, replace(HOME, start=start), disruptions=[disrupt("restart", 3)])

    assert notes == ["sender"]


@pytest.mark.parametrize("size", [100, 3000])
@pytest.mark.parametrize("change", CHANGES)
def test_a_verified_event_has_only_the_meta_of_its_sender(model, change, size):
    habit = f"""
    const [size, meta] = [{size}, {GENUINE}]
    {PHOTO}
    steal(() => sendCopy({{ meta: {CHANGES[change]} }}, true))"""

    notes = hear(model, habit)

    assert notes in ([GENUINE], [GENUINE] * 2)


@pytest.mark.parametrize("size", [100, 3000])
@pytest.mark.parametrize("sender", [True, RELEASE])
def test_a_stranger_adds_no_meta_to_a_verified_event(model, sender, size):
    habit = f"""
    const [size, meta] = [{size}, undefined]
    {PHOTO}
    steal(() => sendCopy({{ meta: {CHANGES["replaced"]} }}, true))"""

    notes = hear(model, habit, replace(HOME, module=sender))

    assert notes in ([{}], [{}] * 2)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_stranger_adds_no_meta_to_a_stored_event_that_commits_to_none(version):
    """Such events of 0.20.0 stay in archives and outboxes. The receiver gets only the copy."""
    recording = json.loads(lzma.decompress((FOLDER / f"0.20.0_{version}.photos.xz").read_bytes()))
    habit = f"""
    room.on('photo', (_, {{ verified, meta: {{ ts, ...rest }} }}) => note([verified, rest]))
    steal(() => {{
      const datagrams = {recording["received"]}
      const packets = datagrams.map(text => Packet.decode(Buffer.from(text, 'base64')))
      const head = packets.find(each => each.index === 0)
      const fragments = packets.filter(each => !Buffer.compare(each.previousId, head.packetId))
      fragments.sort((one, other) => one.index - other.index)
      seen[0] = {{ ...head, message: Buffer.concat(fragments.map(each => each.message)) }}
      return sendCopy({{ meta: {CHANGES["replaced"]} }})
    }})"""

    assert hear(Model(version), habit) == [[True, {}]]


@pytest.mark.parametrize(
    ("sender", "receiver"),
    [(HOME, HOME), (HOME, replace(HOME, module=RELEASE)), (CLEAR, CLEAR)],
    ids=["by default", "to the release", "clear"],
)
def test_a_payload_of_any_size_keeps_its_meta(model, sender, receiver):
    sizes = 0, 1, 864, 865
    habit = f"""
    for (const name of ['event', 'message']) {{
      room.on(name, (data, {{ verified, meta }}) => note([name, data.length, verified, meta.name]))
    }}
    at(10, async () => {{
      for (const size of {list(sizes)}) {{
        const [payload, meta] = [Buffer.alloc(size), {{ name: 'Müller' }}]
        await room.emit('event', payload, {{ meta }})
        for (const member of room.peers.values()) await member.emit('message', payload, {{ meta }})
      }}
    }})"""

    run = play(model, SENDER + habit, members=[sender, receiver], is_idle=True, length_s=15)

    expected = [[name, size, True, "Müller"] for name in ("event", "message") for size in sizes]
    assert sorted(list_notes(run.journals[1])) == expected
