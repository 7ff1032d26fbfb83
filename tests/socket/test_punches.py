"""Hole punching disturbs nothing else, and leaves few sockets open, in virtual time."""

import pytest

from tests.socket.cases import mark_long
from tests.socket.conversations import PUNCH_AT_ONCE
from tests.socket.scenes import PHONE, disrupt, list_notes, measure_gap_s, play
from tests.support.lab.model.populations import PORT, Member
from tests.support.lab.model.runner import Model

pytestmark = pytest.mark.full

HOME = Member(PORT)
# The introductions of absent phones stand in for a large room, which would take a minute.
INTRODUCE_PHONES = """
const { Packet } = await import('socket:network')
if (device.address === '198.18.100.100') setTimeout(async () => {
  const [entry] = core.peers
  const ids = { clusterId: options.clusterId, subclusterId: room.subclusterId }
  for (let number = 10; number < 40; number++) {
    const phone = { natType: 5, address: `203.0.113.${number}`, port: 5000 }
    const requesterPeerId = String(number).repeat(32)
    const message = { ...phone, requesterPeerId, responderPeerId: entry.peerId }
    const usr1 = Buffer.from(String(Date.now()))
    core._onMessage(await Packet.encode(new Packet({ type: 3, ...ids, usr1, message })), entry)
  }
}, 10_000)"""


@pytest.mark.one_version
def test_a_message_arrives_within_200_ms_while_its_sender_punches_towards_30_phones(model):
    run = play(model, INTRODUCE_PHONES, members=[HOME] * 2, length_s=50)

    sender, receiver = run.journals
    arrivals_ms = dict(zip(receiver.received, receiver.received_ms, strict=True))
    sent = [(at_ms, text) for at_ms, _, _, text in sender.sent if at_ms > run.start_ms + 5000]
    assert max(arrivals_ms[text] - at_ms for at_ms, text in sent) < 200
    # It punches for as long as a phone tries, which is ten seconds.
    assert 5000 < sender.sent_datagrams < 15_000


def test_a_link_that_drops_during_a_punch_causes_no_unhandled_rejection(model):
    habit = """
    if (device.nat === 'symmetric') core.onIntro = () => {
      core.onIntro = null
      device.changeLink(false)
      setTimeout(() => device.changeLink(true), 5000)
      note('dropped')
    }"""

    run = play(model, PUNCH_AT_ONCE + habit, members=[PHONE, HOME], length_s=90)

    assert (list_notes(run.journals[0]), run.errors) == (["dropped"], [])
    assert measure_gap_s(run, from_s=70) == 0


def test_only_eight_sockets_of_partners_that_have_left_stay_open(model):
    habit = """
    if (device.nat === 'symmetric') {
      const punched = new Set()
      const countOpen = () => [...punched].filter(each => device.sockets.has(each.address().port))
      peer.on('#join', (_, { socket }) => socket && punched.add(socket))
      setTimeout(() => note(countOpen().length), 200_000)
      setTimeout(() => note(countOpen().length), 480_000)
    } else {
      setTimeout(() => core.close(), 20_000)
    }"""

    run = play(
        model,
        PUNCH_AT_ONCE + habit,
        members=[PHONE] + [HOME] * 12,
        arrival_s=10,
        is_idle=True,
        length_s=450,
    )

    early, late = list_notes(run.journals[0])
    assert early > late == 8


@pytest.mark.parametrize("jump_s", [*mark_long(0), 3600])
def test_a_partner_that_has_slept_for_ten_minutes_returns_on_its_old_path(jump_s):
    """The phone's clock jumps ahead and back meanwhile. rc.8 gives up all paths when it wakes.

    No new punch is possible, and the sleeper's ping arrives before its first message.
    """
    habit = """
    peer.on('#data', ({ type }, _port, address) => {
      if (type === 6 && address.startsWith('198.18.')) note('direct')
    })
    let partner
    room.on('#join', member => (partner = member))
    setTimeout(() => (core.firewall = ({ type }) => type !== 3), 15_000)
    if (device.nat !== 'symmetric') {
      setTimeout(() => (device.wakesMs = device.clock.ms + 600_000), 20_000)
    } else {
      setTimeout(() => setInterval(() => partner.emit('beat', 'beat'), 100), 615_000)
      setTimeout(() => (core.firewall = ({ type }) => type !== 3 && type !== 6), 615_000)
      setTimeout(() => (core.firewall = ({ type }) => type !== 3), 624_000)
    }"""
    jumps = [disrupt("setClockBack", 100, -jump_s), disrupt("setClockBack", 110, jump_s)]
    scene = {"members": [PHONE, HOME], "disruptions": jumps, "mapping_s": 900, "length_s": 640}

    model = Model("0.5.4")
    runs = [play(model, PUNCH_AT_ONCE + habit, seed=seed, **scene) for seed in range(2)]

    # One pair in eight is relayed from the start.
    assert any(ms > run.start_ms + 630_000 for run in runs for ms, _ in run.journals[1].notes)
    assert [measure_gap_s(run, from_s=626) for run in runs] == [0, 0]


def test_a_closed_peer_leaves_no_socket_of_a_punch_open(model):
    habit = "if (device.nat === 'symmetric') setTimeout(() => core.close(), 10_000)"

    run = play(model, PUNCH_AT_ONCE + habit, members=[PHONE, HOME], length_s=15)

    assert run.journals[0].open_sockets <= 1  # 0.5.4 does not close its probe socket
    assert run.errors == []
