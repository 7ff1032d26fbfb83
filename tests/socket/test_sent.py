"""What a program learns about its events, and their deadlines, in virtual time."""

from dataclasses import replace

import pytest

from tests.socket.scenes import ANN, PHONE, SENDER, Servers, disrupt, list_notes, play
from tests.support.lab.model.populations import PORT, Leap, Member, Outage

pytestmark = [pytest.mark.full, pytest.mark.one_version]

HOUR_S = 3600
HOME = Member(PORT)
ASK = SENDER + "const codeOf = promise => promise.then(() => 'fine', error => error.code)\n"


@pytest.mark.parametrize("size", [10, 5000])
def test_an_expired_position_rejects_only_its_own_promise(model, size):
    habit = f"""
    at(12, async () => {{
      const position = await room.emit('said', 'p'.repeat({size}), {{ ttl: 2000 }})
      const line = await room.emit('said', 'l'.repeat({size}))
      note([await codeOf(sent(line)), await codeOf(sent(position)), await codeOf(sent(line))])
    }})"""

    run = play(model, ASK + habit, disruptions=[disrupt("cut", 5, 20)], is_idle=True)

    assert list_notes(run.journals[0]) == [["fine", "expired", "fine"]]
    assert run.journals[1].received == ["l" * size]


def test_sent_for_one_event_rejects_if_the_peer_closes(model):
    habit = """
    at(12, async () => note(await codeOf(sent(room.emit('said', 'line')))))
    at(14, () => core.close())"""

    run = play(model, ASK + habit, disruptions=[disrupt("cut", 5, 20)], is_idle=True)

    assert list_notes(run.journals[0]) == ["closed"]


def test_sent_and_unsent_name_what_they_need(model):
    habit = """
    const explain = promise => promise.catch(error => `${error.name}: ${error.message}`)
    at(1, async () => note(await Promise.all([sent(), sent([]), unsent(room)].map(explain))))"""

    run = play(model, SENDER + habit, is_idle=True, length_s=2)

    (texts,) = list_notes(run.journals[0])
    assert [text.startswith("TypeError") and "connect()" in text for text in texts] == [True] * 3


def test_a_new_user_learns_that_events_wait_for_the_previous_one(model):
    """The second start is offline, so its token function fails."""
    token = """
    if (device.starts === 2) throw new Error('offline')
    return mint(device.starts === 1 ? 'ann' : 'bob', 3600)"""
    start = "device.starts = (device.starts ?? 0) + 1; return connect(options, entries, { token })"
    habit = """
    const tell = async () => {
      const { own, others } = await unsent(peer)
      note([own, ...others])
    }
    if (device.starts === 2) setTimeout(() => emitMany('note', 5).then(tell), 1000)
    if (device.starts === 3) sent(peer).then(tell)"""
    mishaps = [disrupt("disconnect", 5, 20), disrupt("restart", 12), disrupt("restart", 20, 10)]
    members = [replace(PHONE, token=token, start=start), replace(PHONE, token=ANN)]

    run = play(
        model,
        SENDER + habit,
        members=members,
        cores=Servers(),
        disruptions=mishaps,
        is_idle=True,
        length_s=40,
    )

    assert list_notes(run.journals[0]) == [[5], [0, ["ann", 5]]]


@pytest.mark.parametrize(
    ("ttl_s", "waits_s", "away_s", "arrives"),
    [
        (24 * HOUR_S, 10 * HOUR_S, 13 * HOUR_S, True),
        (24 * HOUR_S, 10 * HOUR_S, 15 * HOUR_S, False),
        (24 * HOUR_S, 25 * HOUR_S, 60, False),
        (6 * HOUR_S, 0, 5 * HOUR_S, True),
        (6 * HOUR_S, 0, 7 * HOUR_S, False),
        (6 * HOUR_S, 600, 7 * HOUR_S, False),
        (300, 200, 0, True),
        (300, 200, 100, False),
        (0, 10 * HOUR_S, 48 * HOUR_S, True),
    ],
)
def test_a_ttl_counts_from_the_emit(model, ttl_s, waits_s, away_s, arrives):
    """The command first waits in the outbox of a closed program, and then on the server."""
    habit = f"at(12, () => room.emit('said', 'command', {{ ttl: {1000 * ttl_s} }}))"
    mishaps = [disrupt("disconnect", 5, 15), disrupt("restart", 15, 15)]
    mishaps += [disrupt("restart", 35, 500), disrupt("restart", 2, 45, member=1)]

    run = play(
        model,
        SENDER + habit,
        disruptions=mishaps,
        leaps=[Leap(25, waits_s), Leap(40, away_s)],
        is_idle=True,
        length_s=60,
    )

    assert run.journals[1].received == ["command"] * arrives


@pytest.mark.parametrize(
    ("size", "ttl_s", "waits_s"),
    [(10, 60, 0), (10, 13 * HOUR_S, 12 * HOUR_S), (100_000, 0, 12 * HOUR_S)],
    ids=["command", "long ttl", "photo"],
)
def test_a_confirmed_event_is_not_sent_again_when_it_leaves_the_cache(model, size, ttl_s, waits_s):
    """The event is emitted offline, so the peer has never sent it itself.

    rc.8 sweeps its cache after each NAT discovery. The habit makes the same call in both versions.
    """
    habit = f"""
    at(12, async () => {{
      await sent(room.emit('said', 'x'.repeat({size}), {{ ttl: {1000 * ttl_s} }}))
      note('confirmed')
      peer.on('#send', ({{ type }}) => type === 5 && note('again'))
    }})
    at(100, () => core._mainLoop(Date.now()))
    at(105, () => note(core.cache.size))"""
    scene = {"disruptions": [disrupt("disconnect", 5, 10)], "leaps": [Leap(40, waits_s)]}

    run = play(model, SENDER + habit, members=[PHONE], is_idle=True, length_s=110, **scene)

    assert list_notes(run.journals[0]) == ["confirmed", 0]


@pytest.mark.parametrize(("returns_s", "arrives"), [(250, True), (380, False)])
def test_a_ttl_runs_on_while_a_partner_carries_the_event(model, returns_s, arrives):
    """The sender quits in an outage, and the third member is away."""
    habit = "at(65, () => room.emit('said', 'command', { ttl: 300_000 }))"
    mishaps = [disrupt("restart", 70, 900), disrupt("restart", 20, returns_s - 20, member=2)]

    run = play(
        model,
        SENDER + habit,
        members=[HOME, HOME, HOME],
        outages=[Outage(0, 60, 200)],
        disruptions=mishaps,
        is_idle=True,
        length_s=returns_s + 40,
    )

    assert [each.received for each in run.journals[1:]] == [["command"], ["command"] * arrives]
