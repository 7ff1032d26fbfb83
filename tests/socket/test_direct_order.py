"""Direct messages around a reload, a dead path and the sender's events, in virtual time."""

import itertools
from dataclasses import replace

import pytest

from tests.socket.cases import combine, mark_long
from tests.socket.conversations import HOME, SCRIPT, cut_direct_paths, list_heard, list_noted
from tests.socket.scenes import PHONE, SENDER, SETTLED_S, disrupt, list_codes, list_notes, play
from tests.support.clients.manual import blocks
from tests.support.clients.socket_runtime import PAGE
from tests.support.lab.model.runner import RELEASE

pytestmark = pytest.mark.full

PAIRS = pytest.mark.parametrize("members", [[HOME] * 2, [PHONE] * 2], ids=["direct", "relayed"])
RELOAD = """at(15, async () => {
  %s
  for (let number = 0; number < 40; number++) await partner.emit('told', `${number}`.padEnd(200))
  await sleep(%s)
  device.restart()
})"""
POSITIONS = """
const isMoving = isSender || %d
const move = () => partner.emit('told', 'here', { ttl: 100 })
setTimeout(() => isMoving && setInterval(move, 100), 8000)
"""


def act(model, script, **changes):
    return play(model, SCRIPT + script, **{"members": [HOME] * 2, "is_idle": True} | changes)


@PAIRS
def test_a_reload_loses_no_awaited_message_on_a_good_line(model, members):
    run = act(model, RELOAD % ("", 0.1), members=members, length_s=20)

    assert [int(text) for text in list_heard(run.journals[1])] == list(range(40))


def test_the_next_start_is_told_of_the_messages_that_a_reload_has_lost(model):
    run = act(
        model,
        RELOAD
        % (
            "device.loss = 1; device.clock.at(device.clock.ms + 100, () => { device.loss = 0 })",
            0.1,
        ),
        length_s=20,
    )

    sender, receiver = run.journals
    errors = [error[:2] for error in list_noted(sender, "error")]
    assert (list_heard(receiver), errors) == ([], [("undelivered", receiver.peer_id)])


@combine(
    ["direct-sender-0", "relayed-sender-2.5", "relayed-receiver-0"],
    members={"direct": [HOME] * 2, "relayed": [PHONE] * 2},
    reloader={"sender": 0, "receiver": 1},
    loading_s=[0, 2.5],
)
def test_a_member_that_is_there_is_not_shown_as_gone_after_a_reload(
    model, members, reloader, loading_s
):
    """The guide's sample runs at once, or after the program has loaded its store."""
    (sample,) = blocks(PAGE, "js", "Direct messages")
    habit = f"""{SENDER}
    room.removeAllListeners('#join') // the model's own
    peer.removeAllListeners('#error')
    const play = () => {{}}
    const showAsGone = () => note('gone')
    const begin = () => {{
      {sample}
      room.on('#join', member => {{
        note('present')
        if (isSender) setInterval(() => sendMove(member, 'e4').catch(() => {{}}), 50)
      }})
    }}
    if ({loading_s}) setTimeout(begin, {1000 * loading_s})
    else begin()"""
    reloads = [disrupt("restart", at_s, member=reloader) for at_s in (8, 16, 24)]

    run = play(model, habit, members=members, disruptions=reloads, is_idle=True, length_s=32)

    shown = [text for text, _ in itertools.groupby(list_notes(run.journals[0]))]
    assert shown == ["present", *["gone", "present"] * 3]


def test_a_reload_after_the_receipts_causes_no_error(model):
    run = act(model, RELOAD % ("", 1), length_s=20)

    assert list_codes(run) == [[], []]


@pytest.mark.parametrize("module", [True, RELEASE], ids=["current", "released"])
@pytest.mark.parametrize("is_mutual", [False, True], ids=["one way", "both ways"])
def test_positions_freeze_for_under_three_seconds_when_a_path_dies(model, is_mutual, module):
    script = POSITIONS % is_mutual + cut_direct_paths(15)

    run = act(model, script, members=[HOME, replace(HOME, module=module)], length_s=40)

    for journal in run.journals[1 - is_mutual :]:
        times_ms = [at_ms for *_, at_ms in list_noted(journal, "heard")] + [run.end_ms]
        assert max(b - a for a, b in itertools.pairwise(times_ms)) < 3000


def test_positions_in_both_directions_need_no_probes(model):
    script = """setTimeout(() => peer.on('#send', ({ type, index }) => {
      if (type === 6 && index > 0) note(['probe'])
    }), 10_000)"""

    run = act(model, POSITIONS % True + script, length_s=20)

    assert [list_noted(each, "probe") for each in run.journals] == [[], []]


@pytest.mark.one_version
@pytest.mark.parametrize("every_ms", [2000, *mark_long(500, 1000, 5000)])
def test_sparse_positions_need_no_more_bytes_than_released(model, every_ms):
    """The probes of the direct path replace the pings to the server."""
    move = "() => partner.emit('told', 'here', { ttl: 100 })"
    script = f"at(8, () => setInterval({move}, {every_ms}))"

    ours, released = (
        act(model, script, module=module, length_s=SETTLED_S + 120, metered_s=120).journals[0]
        for module in (True, RELEASE)
    )

    assert ours.bytes_per_day <= released.bytes_per_day


@pytest.mark.one_version
def test_a_device_that_sends_only_positions_gets_events_soon_after_a_move(model):
    script = (
        POSITIONS % False + "if (!isSender) setTimeout(() => room.emit('told', 'event'), 19_000)\n"
    )
    move = disrupt("changeNetwork", 15)

    run = act(model, script, disruptions=[move], length_s=22)

    assert list_heard(run.journals[0]) == ["event"]


@pytest.mark.parametrize(
    ("members", "awaits", "size"),
    [
        ([HOME] * 2, "await", 2000),
        ([HOME] * 2, "await", 0),
        ([HOME] * 2, "", 0),
        ([PHONE] * 2, "", 0),
        ([HOME] * 7, "await", 0),
    ],
    ids=["fragments", "awaited", "not awaited", "relayed", "larger room"],
)
def test_a_direct_message_does_not_overtake_an_earlier_event(model, members, awaits, size):
    script = f"""at({SETTLED_S}, async () => {{
      for (let round = 0; round < 20; round++) {{
        {awaits} room.emit('told', `move ${{round}}`.padEnd({size}))
        for (const member of room.peers.values()) member.emit('told', `turn ${{round}}`)
        await sleep(0.5)
      }}
    }})"""

    run = act(model, script, members=members, length_s=SETTLED_S + 12)

    rounds = [f"{kind} {number}" for number in range(20) for kind in ("move", "turn")]
    heard = [[text.strip() for text in list_heard(each)] for each in run.journals[1:]]
    assert heard == [rounds] * (len(members) - 1)


@PAIRS
def test_an_event_does_not_overtake_a_snapshot_of_60_kb(model, members):
    script = """at(10, async () => {
      await partner.emit('told', 'snapshot'.padEnd(60_000))
      room.emit('told', 'change')
    })"""

    run = act(model, script, members=members, length_s=12)

    assert [text.strip() for text in list_heard(run.journals[1])] == ["snapshot", "change"]


@PAIRS
def test_an_event_does_not_overtake_a_small_message_of_the_same_moment(model, members):
    script = """at(10, () => {
      partner.emit('told', 'snapshot')
      room.emit('told', 'change')
    })"""

    run = act(model, script, members=members, length_s=12)

    assert list_heard(run.journals[1]) == ["snapshot", "change"]
