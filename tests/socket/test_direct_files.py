"""Files in direct messages share a slow line, and queues are bounded, in virtual time."""

import pytest

from tests.socket.conversations import (
    FOR_EVER_S,
    HOME,
    SCRIPT,
    list_heard,
    list_noted,
    map_outcomes,
)
from tests.socket.scenes import PHONE, disrupt, list_codes, play

pytestmark = [pytest.mark.full, pytest.mark.one_version]

FILE_BYTES = 5_000_000
CHUNK_BYTES = 50_000
SEND_FILE = f"""
at(10, async () => {{
  const [startMs, startBytes] = [Date.now(), device.offeredBytes]
  let last
  for (let number = 0; number < {FILE_BYTES // CHUNK_BYTES}; number++) {{
    last = await partner.emit('told', `${{number}}`.padEnd({CHUNK_BYTES}))
  }}
  const emittedS = (Date.now() - startMs) / 1000
  await sent(last)
  note(['file', emittedS, (Date.now() - startMs) / 1000, device.offeredBytes - startBytes])
}})
"""
EMIT_EVENTS = """
at(10, () => setInterval(() => room.emit('beat', `${Date.now()}`), 2000))
room.on('beat', sentMs => note(['event', Date.now() - Number(String(sentMs))]))
"""


def assert_file_has_arrived(run):
    numbers = [int(text) for text in list_heard(run.journals[1])]
    assert numbers == list(range(FILE_BYTES // CHUNK_BYTES))
    assert (list_codes(run), run.errors) == ([[], []], [])


@pytest.mark.parametrize(
    "members",
    [[HOME] * 2, pytest.param([PHONE] * 2, marks=pytest.mark.long)],
    ids=["direct", "relayed"],
)
def test_a_file_fills_a_slow_line_with_little_waste_while_events_go_on(model, members):
    script = SCRIPT + SEND_FILE + EMIT_EVENTS + "if (isSender) device.limitRate(1_000_000, 50)"

    run = play(model, script, members=members, is_idle=True, length_s=80)

    assert_file_has_arrived(run)
    sender, receiver = run.journals
    ((emitted_s, confirmed_s, sent_bytes, _),) = list_noted(sender, "file")
    delays_ms = [delay_ms for delay_ms, _ in list_noted(receiver, "event")]
    assert sent_bytes < 4 / 3 * FILE_BYTES
    assert confirmed_s - 4 < emitted_s < confirmed_s < 60  # the line takes 40 s for the bare file
    assert len(delays_ms) >= 34
    assert max(delays_ms) < 3000


def test_emits_that_nobody_awaits_do_not_pile_up_behind_a_full_queue(model):
    """The frames need four times the line's rate, and each waiting emit holds one in memory."""
    script = """
    if (isSender) device.limitRate(1_000_000, 50)
    let pending = 0
    at(10, () => setInterval(async () => {
      note(['pending', ++pending])
      await partner.emit('told', 'x'.repeat(50_000), { ttl: 1000 })
      pending -= 1
    }, 100))"""

    run = play(model, SCRIPT + script, members=[HOME] * 2, is_idle=True, length_s=14)

    assert 5 < max(count for count, _ in list_noted(run.journals[0], "pending")) <= 11


def test_a_file_passes_the_relay_within_its_default_limits(model):
    run = play(model, SCRIPT + SEND_FILE, members=[PHONE] * 2, is_idle=True, length_s=30)

    assert_file_has_arrived(run)
    limits = "drop_rate_endpoint", "drop_address_bandwidth", "drop_bandwidth"
    assert [counters[name] for counters in run.counters for name in limits] == [0] * 6


@pytest.mark.long
def test_a_message_may_be_as_large_as_an_event(model):
    script = SCRIPT + "at(10, () => tell('x'.repeat(8_000_000)))"

    run = play(model, script, members=[HOME] * 2, is_idle=True, length_s=45)

    sender, receiver = run.journals
    assert [size for _, size, _ in list_noted(receiver, "heard")] == [8_000_000]
    assert list(map_outcomes(sender).values()) == ["confirmed"]


def test_emits_for_a_silent_member_do_not_wait_and_an_overflow_is_reported(model):
    script = """
    device.hashMs = 0 // so that only a wait takes time
    at(12, () => tell('first'))
    at(16, async () => {
      const startMs = Date.now()
      let last
      for (let count = 0; count < 10; count++) last = await partner.emit('told', 'x'.repeat(2e6))
      note(['loop', Date.now() - startMs, await sent(last).catch(error => error.code)])
    })"""
    quits = disrupt("restart", 10, FOR_EVER_S, member=1)

    run = play(model, SCRIPT + script, members=[HOME] * 2, disruptions=[quits], is_idle=True)

    assert [each[:2] for each in list_noted(run.journals[0], "loop")] == [(0, "undelivered")]
    assert (list_codes(run), run.errors) == ([["undelivered"], []], [])


@pytest.mark.long
def test_silent_members_give_way_when_all_queues_together_are_full(model):
    """Nine queues of 21 MB fit, until the one member that responds gets as much."""
    script = """
    at(30, async () => {
      const file = 'x'.repeat(8_000_000)
      for (const member of room.peers.values()) member.emit('told', 'first')
      await sleep(5)
      const silent = [...room.peers.values()].filter(member => member !== witness)
      for (const member of [...silent, ...silent]) await member.emit('told', file)
      partner = witness
      tell('a' + file.slice(1))
      tell('b' + file.slice(1))
    })
    let witness
    room.on('#join', member => {
      member.on('witness', () => (witness = member))
      if (device.address === '198.18.101.100') member.emit('witness', 'me')
    })"""
    quits = [disrupt("restart", 15, FOR_EVER_S, member) for member in range(2, 11)]

    run = play(
        model, SCRIPT + script, members=[HOME] * 11, disruptions=quits, is_idle=True, length_s=70
    )

    sender, witness, *_ = run.journals
    assert list(map_outcomes(sender).values()) == ["confirmed"] * 2
    ((code, peer_id, _),) = list_noted(sender, "error")
    assert (code, peer_id != witness.peer_id) == ("undelivered", True)


@pytest.mark.parametrize(("from_s", "round_trip_ms"), [(0, 600), (15, 200)])
def test_only_the_first_message_on_a_longer_round_trip_is_sent_twice(model, from_s, round_trip_ms):
    script = f"""
    at({from_s}, () => (device.delayMs = {round_trip_ms / 2}))
    for (let number = 0; number < 20; number++) at(10 + number, () => tell(`${{number}}`))
    peer.on('#send', ({{ type, index }}) => type === 6 && index < 0 && note(['message']))"""

    run = play(model, SCRIPT + script, members=[HOME] * 2, is_idle=True, length_s=35)

    sender, receiver = run.journals
    assert len(list_heard(receiver)) == 20
    assert len(list_noted(sender, "message")) <= 21
