"""Somebody who has only a room's ID neither repeats nor hides an event, in virtual time.

The ciphers are real. The stranger's copies are made from Ann's packets, and enter at Bob's socket.
"""

import pytest

from tests.socket.scenes import DRAW_ID, disrupt
from tests.socket.visits import CONNECT, DAY_S, FOR_GOOD_S, list_heard, play_visits
from tests.support.lab.model.populations import Leap
from tests.support.lab.model.runner import Model

pytestmark = pytest.mark.full

RECORD = """
device.world.seen = new Map()
peer.on('#send', packet => packet.type === 5 && device.world.seen.set(packet.index, packet))
"""
STRANGER = """
const { Packet } = await import('socket:network')
const noise = length => Buffer.from(Array.from({ length }, () => 256 * Math.random()))
const toId = ({ peerId }) => Buffer.from(peerId, 'hex')
const hash = name => sha256(name, { bytes: true })
const forge = async (changes, index = -1, from = { address: '198.18.200.1', port: 4000 }) => {
  const data = await Packet.encode({ ...device.world.seen.get(index), hops: 16, ...changes })
  device.sockets.get(core.socket.address().port)(data, from)
}
const report = name => (value, { verified }) => {
  note([start, `${name} ${value.length} ${verified ? 'verified' : 'unverified'}`])
}
for (const name of ['lock', 'unlock']) room.on(name, report(name))
// The peer drops all events until it knows its NAT. The stranger is ahead of the first page.
const beforeTheWalk = (action, atStart = 1) => peer.on('#send', ({ type, usr1 }) => {
  if (start === atStart && type === 7 && usr1[0] === 8 && core.natType) device.forged ??= action()
})
"""
LOCK = "at(8, () => room.emit('lock', 'door', OPTIONS))"
COPIES = {
    "same": "{}",
    "new ID": "{ packetId: noise(32) }",
    "new name": "{ packetId: noise(32), usr1: await hash('unlock') }",
    "no ttl": "{ usr3: Buffer.from([1]), ttl: 21_600_000 }",
    "a ttl": "{ usr3: Buffer.from([2]), ttl: 500 }",
    "an answer's mark": "{ usr3: noise(32) }",
    "a direct message": "{ type: 6, usr3: toId(core), usr4: toId(core.peers[0]) }",
}
DECOYS = {
    "payload": "{ message: noise(200) }",
    "cluster": "{ clusterId: noise(32) }",
    "name": "{ usr1: await hash('other') }",
    "fragment": "{ index: 3, previousId: noise(32) }",
    "short ttl": "{ usr1: await hash('other'), usr3: Buffer.from([2]), ttl: 1 }",
    "mark": "{ usr3: Buffer.from([2]), ttl: 1 }",
}


@pytest.fixture(scope="module")
def model():
    return Model("0.5.4", ciphers="real")


def play_stranger(model, ann, bob, starts_s=(20,), setup="", **changes):
    changes |= {"further": [disrupt("restart", 16, FOR_GOOD_S)]}
    start = setup + DRAW_ID + CONNECT
    run = play_visits(model, RECORD + ann, STRANGER + bob, starts_s, start, **changes)
    return list_heard(run)


@pytest.mark.parametrize("options", ["{}", "{ ttl: 60_000 }"], ids=["line", "command"])
def test_copies_of_yesterdays_event_reach_no_handler(model, options):
    forgeries = "\n".join(f"await forge({each})" for each in COPIES.values())
    bob = f"if (start) after(4, async () => {{ {forgeries} }})"
    ann = LOCK.replace("OPTIONS", options)

    heard = play_stranger(model, ann, bob, (20, 30), leaps=[Leap(28, DAY_S)])

    assert heard == {1: ["lock 4 verified"]}


@pytest.mark.parametrize("decoy", DECOYS.values(), ids=DECOYS)
def test_a_packet_with_the_id_of_a_missed_event_does_not_hide_it(model, decoy):
    bob = f"beforeTheWalk(async () => forge({decoy}))"

    heard = play_stranger(model, LOCK.replace("OPTIONS", "{}"), bob, (20, 30))

    assert heard == {1: ["lock 4 verified"]}


@pytest.mark.parametrize("decoy", [DECOYS["payload"], DECOYS["name"]], ids=["payload", "name"])
@pytest.mark.parametrize("lines", [0, 60], ids=["requested", "not yet requested"])
def test_a_packet_that_the_server_relays_does_not_pass_for_that_of_a_page(model, decoy, lines):
    """A packet that has come with 15 hops leaves the server with 16, like a copy from a page."""
    ann = f"""at(8, async () => {{
      for (let n = 0; n < {lines}; n++) await room.emit('line', 'a')
    }})
    at(13, () => room.emit('lock', 'door'))"""
    bob = f"""peer.on('#data', ({{ type, usr1 }}, port, address) => {{
      if (!start || type !== 7 || usr1[0] !== 2 || !core.natType) return
      device.forged ??= sleep(0.001).then(async () => forge({decoy}, -1, {{ address, port }}))
    }})"""

    assert play_stranger(model, ann, bob) == {1: ["lock 4 verified"]}


def test_a_copy_with_no_time_left_waits_until_the_memory_has_loaded(model):
    bob = "beforeTheWalk(() => forge({ ttl: 1 }), 2)"
    slow = "if (device.starts === 2) device.storage.indexedDB.awaitDisk = () => sleep(0.95)\n"

    heard = play_stranger(model, LOCK.replace("OPTIONS", "{}"), bob, (20, 30), slow)

    assert heard == {1: ["lock 4 verified"]}


def test_an_unverified_copy_does_not_suppress_the_verified_event(model):
    bob = "beforeTheWalk(() => forge({ sig: noise(64) }))"

    heard = play_stranger(model, LOCK.replace("OPTIONS", "{ ttl: 60_000 }"), bob, (20, 30))

    assert heard == {1: ["lock 4 unverified", "lock 4 verified"]}


def test_a_packet_with_the_id_of_a_live_event_does_not_hide_it(model):
    bob = """
    device.drops = data => {
      if (data[4] !== 5 || device.forged) return false
      device.forged = forge({ message: noise(200) }).then(() => forge({ clusterId: noise(32) }))
      device.stallsUntilMs = device.clock.ms + 50
      return true
    }"""

    assert play_stranger(model, LOCK.replace("OPTIONS", "{}"), bob, (), length_s=9) == {
        0: ["lock 4 verified"]
    }


@pytest.mark.parametrize(
    "forgery",
    [
        "await forge({ message: noise(1024) }, 2)",
        "await forge({ message: noise(1024), packetId: noise(32) }, 2)",
        "await forge({ usr1: await hash('other') }, 0)",
        "for (const at of [0, 1, 2, 3]) await forge(at === 2 ? { message: noise(1024) } : {}, at)",
        "for (const at of [0, 1, 2, 3]) await forge({ usr1: await hash('other') }, at)",
    ],
    ids=["its ID", "its place", "the head", "a whole event", "a whole copy"],
)
def test_a_forged_fragment_does_not_hide_a_photo(model, forgery):
    ann = "at(8, () => room.emit('lock', 'x'.repeat(2500)))"

    heard = play_stranger(model, ann, f"beforeTheWalk(async () => {{ {forgery} }})", (20, 30))

    assert heard == {1: ["lock 2500 verified"]}


@pytest.mark.parametrize(
    "changes",
    [
        "{ usr1: await hash('other') }",
        "{ usr4: noise(32) }",
        "{ sig: noise(64) }",
        "{ message: { ...head, size: head.size - 1 } }",
        "{ message: { ...head, meta: { ...head.meta, srp: head.meta.srp.slice(1) } } }",
    ],
    ids=["name", "hash", "signature", "size", "meta"],
)
def test_an_altered_announcement_reaches_no_handler_and_does_not_hide_the_true_one(model, changes):
    ann = "at(8, () => room.emit('photo', 'x'.repeat(70_000), { meta: { name: 'cat' } }))"
    bob = f"""
    for (const name of ['photo', 'other']) room.on(name, async (bytes, {{ id, size, meta }}) => {{
      note([start, [name, bytes, size, meta.name, (await download(room, id)).length]])
    }}, {{ onDemand: true }})
    beforeTheWalk(async () => {{
      const head = device.world.seen.get(0).message
      const server = core.peers.find(each => each.indexed)
      await forge({changes}, 0, server)
      await forge({{}}, 1, server)
    }})"""

    assert play_stranger(model, ann, bob) == {1: [["photo", None, 70_000, "cat", 70_000]]}


@pytest.mark.parametrize("hears_from", [1, 2], ids=["at once", "late"])
def test_a_second_announcement_of_a_payload_does_not_hide_the_first(model, hears_from):
    """Any member can sign one, and then send no payload. Here that is Ann's own device."""
    ann = """const { Packet } = await import('socket:network')
    let photo
    peer.on('#packet', packet => (photo ??= packet))
    at(8, () => room.emit('photo', 'x'.repeat(70_000)))
    at(11, async () => {
      const { clusterId, subclusterId, usr1, usr2, message } = photo
      const kind = class extends Packet {
        static type = 5
        constructor(fields) { super({ ...fields, type: 5 }) }
      }
      const fields = { clusterId, subclusterId, usr1, usr2, sig: Buffer.alloc(64) }
      const [head, first] = await core._message2packets(kind, Buffer.from(message), fields)
      for (const packet of [head, first]) await core.mcast(packet)
    })"""
    bob = f"if (start >= {hears_from}) room.on('photo', report('photo'))"

    heard = play_stranger(model, ann, bob, (20, 30))

    assert heard == {hears_from: ["photo 70000 verified"]}
