"""Hole punching disturbs nothing else, in virtual time."""

import pytest

from tests.socket.scenes import play
from tests.support.lab.model.populations import PORT, Member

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


def test_a_message_arrives_within_200_ms_while_its_sender_punches_towards_30_phones(model):
    run = play(model, INTRODUCE_PHONES, members=[HOME] * 2, length_s=50)

    sender, receiver = run.journals
    arrivals_ms = dict(zip(receiver.received, receiver.received_ms, strict=True))
    sent = [(at_ms, text) for at_ms, _, _, text in sender.sent if at_ms > run.start_ms + 5000]
    assert max(arrivals_ms[text] - at_ms for at_ms, text in sent) < 200
    # It punches for as long as a phone tries, which is ten seconds.
    assert 5000 < sender.sent_datagrams < 15_000
