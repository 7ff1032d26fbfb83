"""Members keep their direct paths and their relays, in virtual time."""

from dataclasses import replace

import pytest

from tests.socket.conversations import PUNCH_AT_ONCE, play_punched
from tests.socket.scenes import (
    ANN,
    BOB,
    PHONE,
    Servers,
    assert_no_loss,
    list_notes,
    list_prompt_copies,
    measure_gap_s,
    play,
)
from tests.support.lab.model.populations import PORT, Member
from tests.support.lab.nat import NatKind

pytestmark = pytest.mark.full

HOME = Member(PORT)
NAT_TYPES = {NatKind.FULL_CONE: 31, PORT: 7, NatKind.SYMMETRIC: 5}
NOTE_RELAYED = """
peer.on('#send', ({ type }, _port, address) => {
  if (type === 6 && address.startsWith('198.51.')) note('relayed')
})"""
# The peer falls back to the relay after two seconds, and goes on punching for ten.
DELAY_THE_PUNCH = """
const send = device.send.bind(device)
let firstMs
device.send = (data, ownPort, port, address) => {
  const isPunch = device.nat === 'symmetric' && address.startsWith('198.18.')
  if (isPunch && Date.now() < (firstMs ??= Date.now()) + 2500) return
  send(data, ownPort, port, address)
}"""
FORGE = """
const { Packet } = await import('socket:network')
const stranger = { address: '198.18.0.9', port: 5000 }
const forge = async (fields, source = stranger) => {
  core._onMessage(await Packet.encode(new Packet(fields)), source)
}
const entries = core.peers.filter(other => other.indexed)
"""
REMOVE_PARTNERS = "core.peers = core.peers.filter(other => other.indexed)"


def test_a_punch_that_succeeds_after_the_fallback_loses_nothing_on_a_private_server(model):
    members = [replace(PHONE, token=ANN), replace(HOME, token=BOB)]

    run = play(
        model, PUNCH_AT_ONCE + DELAY_THE_PUNCH, members=members, cores=Servers(), length_s=100
    )

    assert_no_loss(run)
    assert [len(member.direct) for member in run.journals] == [1, 1]


def test_a_late_reply_to_another_punch_does_not_become_a_members_endpoint(model):
    habit = """
    const send = device.send.bind(device)
    const earlier = { address: '198.18.0.9', port: 5000 }
    device.send = (data, ownPort, port, address) => {
      const isPunch = device.nat === 'symmetric' && address.startsWith('198.18.')
      if (isPunch) setTimeout(() => device.sockets.get(ownPort)(Buffer.from([1]), earlier), 1)
      send(data, ownPort, port, address)
    }
    room.on('#join', member => note(member.address))"""

    run = play(model, PUNCH_AT_ONCE + habit, members=[PHONE, HOME])

    server = "198.51.100.1"  # it relays if the punch takes too long
    assert set(list_notes(run.journals[0])) - {server} == {"198.18.101.100"}
    assert_no_loss(run)


def test_a_phone_and_a_home_keep_their_direct_path_between_rare_messages(model):
    """With some seeds, the first punch is too late, and the pair is relayed from the start."""
    run = play(
        model,
        PUNCH_AT_ONCE + NOTE_RELAYED,
        members=[PHONE, HOME],
        every_s=200,
        length_s=1000,
        seed=5,
    )

    assert_no_loss(run)
    for member in run.journals:
        assert member.forgotten == []
        assert [at_ms for at_ms, _ in member.notes if at_ms > run.start_ms + 10_000] == []
        assert member.sent_datagrams < 2000  # a punch takes up to 1024


def test_a_direct_path_that_dies_gives_way_to_the_relay(model):
    """These messages go out once, so only a probe shows that the path has died."""
    habit = """
    room.on('#join', member => {
      const { emit } = member
      member.emit = (name, value) => emit(name, value, { ttl: 100 })
    })
    const send = device.send.bind(device)
    setTimeout(() => {
      device.send = (...datagram) => datagram[3].startsWith('198.18.') || send(...datagram)
    }, 15_000)"""
    scene = {"members": [PHONE, HOME], "every_s": 3, "length_s": 120}

    runs = [play(model, PUNCH_AT_ONCE + habit, seed=seed, **scene) for seed in range(3)]

    copies = [
        list_prompt_copies(*run.journals) + list_prompt_copies(*run.journals[::-1]) for run in runs
    ]
    assert any(
        0 in dict(each).values() for each in copies
    )  # one pair in eight is relayed from the start
    assert [measure_gap_s(run) for run in runs] == [0] * 3  # no two in a row are lost


@pytest.mark.parametrize("nat", NAT_TYPES)
def test_a_further_discovery_beside_a_partner_finds_the_same_nat_type(model, nat):
    habit = "setTimeout(() => { core.natType = null; core.requestReflection() }, 20_000)"

    run = play(model, habit, members=[Member(nat), HOME])

    assert run.journals[0].nat_type == NAT_TYPES[nat]


def test_a_server_relays_in_place_of_a_member_that_has_introduced_two_others(model):
    habit = """
    peer.on('#send', ({ type, usr4 }) => {
      if (type === 6 && usr4.toString('hex') !== core.peerId) note('relayed for others')
    })
    // Without the server's introductions, only the first member brings the phones together.
    core.firewall = ({ type, message }, _port, address) => {
      const isAboutPhone = type === 3 && message.address !== '198.18.100.100'
      return !(isAboutPhone && device.nat === 'symmetric' && address.startsWith('198.51.'))
    }
    const { Packet } = await import('socket:network')
    const introduce = async ({ peerId: requesterPeerId, address, port }, other) => {
      const message = { requesterPeerId, responderPeerId: core.peerId, natType: 5, address, port }
      const ids = { clusterId: options.clusterId, subclusterId: room.subclusterId }
      const data = await Packet.encode(new Packet({ type: 3, ...ids, message }))
      core.send(data, other.port, other.address)
    }
    if (device.nat !== 'symmetric') setTimeout(() => {
      const [first, second] = core.peers.filter(other => !other.indexed)
      introduce(first, second)
      introduce(second, first)
    }, 8000)"""

    run = play(model, habit, members=[Member(NatKind.FULL_CONE), PHONE, PHONE], length_s=70)

    assert [member.notes for member in run.journals] == [[]] * 3
    assert measure_gap_s(run, from_s=10) == 0


@pytest.mark.parametrize("member", [PHONE, HOME], ids=["relayed", "direct"])
def test_a_removed_member_is_listed_again_when_its_message_arrives(model, member):
    habit = f"if (device.address === '198.18.100.100') setInterval(() => {REMOVE_PARTNERS}, 7000)"

    run = play(model, habit, members=[member] * 2, length_s=60)

    first, second = run.journals
    texts = [text for at_ms, _, _, text in second.sent if at_ms > run.start_ms + 5000]
    assert set(texts) <= set(first.received)


@pytest.mark.parametrize("source", ["stranger", "entries[0]"])
@pytest.mark.parametrize("sender", ["'ab'.repeat(32)", "partner.peerId"], ids=["new", "known"])
@pytest.mark.parametrize("removal", ["", REMOVE_PARTNERS], ids=["listed", "removed"])
def test_a_forged_message_adds_and_moves_nobody(model, source, sender, removal):
    habit = f"""{FORGE}
    const locate = other => [other.peerId, other.address, other.port, other.proxy?.port].join()
    setTimeout(async () => {{
      const partner = core.peers.find(other => !other.indexed)
      const known = core.peers.map(locate)
      {removal}
      const [usr3, usr4] = [core.peerId, {sender}].map(id => Buffer.from(id, 'hex'))
      const {{ clusterId }} = options
      const message = Buffer.alloc(200, 1)
      const {{ subclusterId }} = room
      await forge({{ type: 6, clusterId, subclusterId, usr3, usr4, message }}, {source})
      await sleep(0.005)
      note(core.peers.map(locate).filter(place => !known.includes(place)))
    }}, 10_000)"""

    run = play(model, habit, members=[HOME] * 2, is_idle=True, length_s=12)

    assert [list_notes(member) for member in run.journals] == [[[]]] * 2


def test_a_forged_connection_pong_does_not_keep_joins_from_a_server(model):
    habit = f"""{FORGE}
    setTimeout(async () => {{
      for (const {{ peerId: responderPeerId }} of entries) {{
        const message = {{ requesterPeerId: core.peerId, responderPeerId, isConnection: true }}
        await forge({{ type: 2, message }})
      }}
      await sleep(0.1)
      peer.on('#send', ({{ type }}) => type === 4 && note(entries.map(entry => entry.natType)))
    }}, 10_000)"""

    run = play(model, habit, members=[PHONE], is_idle=True, length_s=40)

    assert list_notes(run.journals[0])[-1:] == [[31, 31]]


def test_forged_verdicts_cause_at_most_one_rejoin_a_second(model):
    habit = f"""{FORGE}
    const packetId = Buffer.alloc(32)
    packetId.write('srp1\\0\\x01', 20)
    setTimeout(() => {{
      peer.on('#multicast', ({{ type }}) => type === 4 && note('join'))
      setInterval(() => {{
        for (const entry of entries) {{
          const ids = {{ requesterPeerId: core.peerId, responderPeerId: entry.peerId }}
          const message = {{ ...ids, rejected: true }}
          forge({{ type: 2, packetId, usr1: Buffer.from([5]), message }}, entry)
        }}
      }}, 50)
    }}, 5000)"""
    members = [replace(PHONE, token=ANN)]

    run = play(model, habit, members=members, cores=Servers(), is_idle=True, length_s=20)

    member = run.journals[0]
    assert 0 < len(member.notes) <= 16
    assert member.errors == []


def test_the_members_of_a_single_room_send_each_join_to_one_common_entry(model):
    habit = """
    peer.on('#send', ({ type, hops, clock, message }, port, address) => {
      const isOwnJoin = type === 4 && hops === 1 && message.requesterPeerId === core.peerId
      if (isOwnJoin) note([clock, `${address}:${port}`])
    })"""

    run = play(model, habit, members=[PHONE] * 3, servers=3, length_s=130, is_idle=True)

    places = {}
    for member in run.journals:
        for at_ms, (clock, place) in member.notes:
            if at_ms > run.start_ms + 10_000:
                places.setdefault((member.peer_id, clock), set()).add(place)
    assert len(places) > 10
    assert set.intersection(*places.values())


def test_a_closed_peer_receives_nothing_through_a_punched_hole(model):
    habit = """
    if (device.nat === 'symmetric') setTimeout(() => {
      note(core.peers.some(other => other.socket))
      core.close()
      peer.on('#data', () => note('received'))
    }, 10_000)"""

    def has_socket(run):
        return list_notes(run.journals[0])[0]

    run = play_punched(model, PUNCH_AT_ONCE + habit, has_socket, members=[PHONE, HOME], length_s=15)

    assert list_notes(run.journals[0]) == [True]
