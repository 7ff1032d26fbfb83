"""An emitted event outlasts its program, its user's logout and even its sender, in virtual time."""

from dataclasses import replace

import pytest

from tests.socket.scenes import (
    ANN,
    FORBID_STORAGE,
    FROM_SAVED_STATE,
    PHONE,
    SENDER,
    Servers,
    disrupt,
    list_codes,
    list_notes,
    list_received,
    play,
)
from tests.support.lab.model.populations import PORT, Member, Outage

pytestmark = [pytest.mark.full, pytest.mark.one_version]

DAY_S = 86_400
TEN = sorted(f"note {number}" for number in range(10))
NOTE_STORED = """
const listKeys = () => Array.from({ length: localStorage.length }, (_, n) => localStorage.key(n))
const countStored = () => listKeys().filter(key => key.startsWith('srpOutbox')).length
"""
EMIT_TEN = f"{SENDER}{NOTE_STORED}at(12, () => emitMany('note', 10))\n"
CLOSED_OFFLINE = [disrupt("disconnect", 5, 20), disrupt("restart", 15, 20)]
# The user is whoever the test has put into `device.user`.
AS_USER = replace(PHONE, token="return mint(device.user ?? 'ann', 3600)")


def emit_and_close(model, habit="", disruptions=CLOSED_OFFLINE, **changes):
    changes = {"is_idle": True, "length_s": 60, **changes}
    return play(model, EMIT_TEN + habit, disruptions=disruptions, **changes)


@pytest.mark.parametrize("outage", ["disconnect", "cut"])
def test_events_outlast_a_program_without_a_saved_state(model, outage):
    habit = "if (isSender && !isFirstStart) setTimeout(() => note(countStored()), 15_000)"

    run = emit_and_close(model, habit, [disrupt(outage, 5, 20), disrupt("restart", 15, 20)])

    assert sorted(list_received(run, "note")) == TEN
    assert (list_notes(run.journals[0]), run.warnings) == ([0], [])


def test_an_event_is_stored_when_its_emit_resolves(model):
    habit = (
        "at(10, async () => note([await room.emit('said', 'x'.repeat(3000)), countStored()][1]))"
    )

    run = play(model, SENDER + NOTE_STORED + habit, is_idle=True)

    assert list_notes(run.journals[0]) == [5]


@pytest.mark.parametrize(("days", "received", "warnings"), [(29, TEN, 0), (31, [], 1)])
def test_a_stored_event_waits_thirty_days(model, days, received, warnings):
    age = f"""
    at(14, () => listKeys().filter(key => key.startsWith('srpOutbox')).forEach(key => {{
      const saved = JSON.parse(localStorage.getItem(key))
      saved.addedMs -= {1000 * days * DAY_S}
      localStorage.setItem(key, JSON.stringify(saved))
    }}))
    if (isSender && !isFirstStart) setTimeout(() => note(countStored()), 15_000)"""

    run = emit_and_close(model, age)

    assert (sorted(list_received(run, "note")), list_notes(run.journals[0])) == (received, [0])
    assert ["30 days" in warning for warning in run.warnings] == [True] * warnings


@pytest.mark.parametrize("start", ["", FROM_SAVED_STATE], ids=["no state", "saved state"])
def test_a_command_whose_ttl_has_passed_is_not_sent_at_the_next_start(model, start):
    habit = """
    at(12, () => room.emit('said', 'command late', { ttl: 10_000 }))
    at(12, () => room.emit('said', 'command in time', { ttl: 600_000 }))"""

    run = emit_and_close(model, habit, members=[replace(PHONE, start=start), PHONE])

    assert list_received(run, "command") == ["command in time"]
    assert list_codes(run) == [["expired"], []]


@pytest.mark.parametrize(("ttl_s", "codes"), [(5, []), (60, ["expired"])])
def test_a_program_that_closes_amid_its_positions_gets_no_error(model, ttl_s, codes):
    """The last event has left, but has no confirmation yet. Only a command is worth an error."""
    emit = f"room.emit('said', 'here', {{ ttl: {1000 * ttl_s} }})"
    habit = f"at(5, () => setInterval(() => {emit}, 250))"
    closings = [disrupt("restart", 10, 70)]

    run = play(model, SENDER + habit, disruptions=closings, is_idle=True, length_s=85)

    assert list_codes(run) == [codes, []]


def test_a_command_whose_ttl_passes_in_an_outage_is_not_sent_by_the_running_program(model):
    habit = """
    at(12, () => room.emit('said', 'command late', { ttl: 10_000 }))
    at(12, () => room.emit('said', 'command in time', { ttl: 600_000 }))
    at(12, () => sent(peer).catch(error => note(error.code)))"""

    run = emit_and_close(model, habit, [disrupt("disconnect", 5, 25)])

    assert list_received(run, "command") == ["command in time"]
    assert list_notes(run.journals[0]) == ["unconfirmed"]


def test_events_arrive_in_a_room_that_the_next_start_does_not_open(model):
    start = "if (earlier) Encryption.createSharedKey = other\nreturn connect(options, entries)"
    other = """
    const { createSharedKey } = Encryption
    const other = () => (Encryption.createSharedKey = createSharedKey)('another room')
    """

    run = emit_and_close(model, members=[replace(PHONE, start=other + start), PHONE])

    assert (sorted(list_received(run, "note")), run.warnings) == (TEN, [])


def test_an_open_window_sends_the_events_of_one_that_has_closed(model):
    """The third member is a window of the sender's device."""
    share = """
    const sender = device.world.hosts.get('198.18.100.100')
    if (device.address === '198.18.102.100') device.storage = sender.storage
    return connect(options, entries)"""
    members = [PHONE, PHONE, replace(PHONE, start=share)]
    gone = [disrupt("cut", 5, 20), disrupt("restart", 15, 500)]

    run = emit_and_close(model, disruptions=gone, members=members)

    assert sorted(list_received(run, "note")) == TEN


@pytest.mark.parametrize(
    ("storage", "warnings"),
    [
        ("device.storage = undefined", 0),
        (FORBID_STORAGE, 0),
        ("device.storage.quota = device.storage.indexedDB.quota = 9", 1),
    ],
    ids=["missing", "forbidden", "full"],
)
def test_events_wait_in_memory_if_the_storage_is_useless(model, storage, warnings):
    start = f"{storage}; return connect(options, entries)"
    members = [replace(PHONE, start=start), PHONE]

    run = emit_and_close(model, disruptions=[disrupt("disconnect", 5, 20)], members=members)

    assert sorted(list_received(run, "note")) == TEN
    assert ["localStorage" in warning for warning in run.warnings] == [True] * warnings


def test_damaged_items_in_the_storage_are_deleted_and_the_others_sent(model):
    habit = """
    at(14, () => {
      const key = listKeys().find(each => each.startsWith('srpOutbox'))
      const noPacket = JSON.stringify({ datagram: 'AAAA', addedMs: Date.now() })
      const texts = ['{', 'null', '{}', noPacket, localStorage.getItem(key)]
      texts.forEach((text, number) => localStorage.setItem(`${key}${number}`, text))
    })
    if (isSender && !isFirstStart) setTimeout(() => note(countStored()), 15_000)"""

    run = emit_and_close(model, habit)

    assert (sorted(list_received(run, "note")), list_notes(run.journals[0])) == (TEN, [0])
    assert ["damaged" in warning for warning in run.warnings] == [True]


def test_the_outbox_leaves_half_of_the_storage_to_the_program(model):
    habit = """
    at(12, async () => {
      device.storage.indexedDB.quota = 0
      for (const _ of 'ab') await room.emit('said', 'x'.repeat(1_000_000))
      localStorage.setItem('own', 'x'.repeat(2_400_000))
      note('stored')
    })"""
    offline = [disrupt("disconnect", 5, 60)]

    run = play(model, SENDER + habit, disruptions=offline, is_idle=True, length_s=15)

    assert list_notes(run.journals[0]) == ["stored"]
    assert ["localStorage" in warning for warning in run.warnings] == [True]


def measure_arrival_s(run):
    """Returns when the first note arrived, after checking that each came once."""
    journal = run.journals[1]
    assert sorted(journal.received) == TEN
    return (journal.received_ms[0] - run.journals[0].started_ms) / 1000


def as_users(**changes):
    members = [replace(AS_USER, **changes), replace(PHONE, token=ANN)]
    return {"members": members, "cores": Servers(), "length_s": 130}


@pytest.mark.parametrize("start", ["", FROM_SAVED_STATE], ids=["no state", "saved state"])
def test_stored_events_wait_for_their_user(model, start):
    start = start.replace("entries)", "entries, { token })")
    habit = """
    at(14, () => (device.user = 'bob'))
    if (isSender && device.user === 'bob') setTimeout(() => (device.user = 'ann'), 10_000)"""
    mishaps = [*CLOSED_OFFLINE, disrupt("restart", 100)]

    run = emit_and_close(model, habit, mishaps, **as_users(start=start))

    assert measure_arrival_s(run) > 100


@pytest.mark.parametrize("outage", ["disconnect", "cut"])
def test_a_login_withholds_the_events_of_the_earlier_user_until_she_returns(model, outage):
    habit = """
    at(15, () => setToken(peer, () => mint('bob', 3600)))
    at(100, () => setToken(peer, () => mint('ann', 3600)))"""

    run = emit_and_close(model, habit, [disrupt(outage, 5, 20)], **as_users())

    assert measure_arrival_s(run) >= 100


@pytest.mark.parametrize(("next_user", "received"), [("ann", TEN), ("bob", [])])
def test_events_of_a_start_without_a_token_belong_to_the_last_user(model, next_user, received):
    """The second start is offline, so its token function fails."""
    token = """
    if (device.starts === 2) throw new Error('offline')
    return mint(device.starts === 1 ? 'ann' : 'NEXT', 3600)""".replace("NEXT", next_user)
    start = "device.starts = (device.starts ?? 0) + 1; return connect(options, entries, { token })"
    habit = "if (device.starts === 2) setTimeout(() => emitMany('note', 10), 1000)"
    mishaps = [disrupt("disconnect", 5, 20), disrupt("restart", 12), disrupt("restart", 20, 10)]

    run = play(
        model,
        SENDER + habit,
        disruptions=mishaps,
        is_idle=True,
        **as_users(token=token, start=start),
    )

    assert sorted(list_received(run, "note")) == received


def test_a_login_does_not_take_over_the_events_of_a_start_without_a_token(model):
    """The second start is offline, so its token function fails."""
    token = "if (device.lacksToken) throw new Error('offline')\nreturn mint('ann', 3600)"
    habit = """
    at(5, () => (device.lacksToken = true))
    if (isSender && !isFirstStart) {
      setTimeout(() => emitMany('note', 10), 1000)
      setTimeout(() => setToken(peer, null), 5000)
      setTimeout(() => setToken(peer, () => mint('bob', 3600)), 20_000)
      setTimeout(() => setToken(peer, () => mint('ann', 3600)), 90_000)
    }"""
    mishaps = [disrupt("disconnect", 5, 20), disrupt("restart", 12)]

    run = play(model, SENDER + habit, disruptions=mishaps, is_idle=True, **as_users(token=token))

    assert measure_arrival_s(run) > 100


def test_an_old_state_that_was_saved_right_after_an_event_keeps_its_user(model):
    start = FROM_SAVED_STATE.replace("entries)", "entries, { token })")
    start = start.replace("(earlier.getState ?? earlier.state)()", "device.state")
    habit = """
    at(14, async () => {
      const { config, data, unpublished } = await (peer.getState ?? peer.state)()
      device.state = structuredClone({ config, data, unpublished })
      for (const each of device.state.config.srpOutbox) each.addedMs -= 86_400_000
      device.user = 'bob'
    })"""

    run = emit_and_close(model, habit, **as_users(start=start))

    assert list_received(run, "note") == []


def test_sent_does_not_wait_for_the_earlier_user_during_a_slow_login(model):
    habit = """
    at(15, async () => {
      setToken(peer, () => sleep(3).then(() => mint('bob', 3600)))
      room.emit('said', 'of bob')
      await sent(peer)
      note('sent')
    })"""

    run = emit_and_close(model, habit, [disrupt("disconnect", 5, 20)], **as_users())

    assert (list_notes(run.journals[0]), run.journals[1].received) == (["sent"], ["of bob"])


def time_sent(model, emit, **changes):
    """Returns the seconds that sent() takes, or the code of its error."""
    habit = f"""
    at(10, async () => {{
      const fromMs = Date.now()
      {emit}
      note(await sent(peer).then(() => (Date.now() - fromMs) / 1000, error => error.code))
    }})"""
    run = play(model, SENDER + habit, is_idle=True, length_s=130, **changes)
    (outcome,) = list_notes(run.journals[0])
    return outcome


@pytest.mark.parametrize("emit", ["", "room.emit('said', 'x')"], ids=["nothing", "an event"])
def test_sent_resolves_within_two_and_a_half_seconds(model, emit):
    assert time_sent(model, emit) < 2.5


@pytest.mark.parametrize("wait", ["await", ""])
def test_sent_waits_through_an_outage(model, wait):
    seconds = time_sent(
        model, f"{wait} room.emit('said', 'x')", disruptions=[disrupt("cut", 5, 25)]
    )

    assert 20 <= seconds < 30


@pytest.mark.parametrize("closes_s", [0.5, 5])
def test_sent_rejects_if_the_peer_closes(model, closes_s):
    emit = f"room.emit('said', 'x'); sleep({closes_s}).then(() => core.close())"

    assert time_sent(model, emit, disruptions=[disrupt("cut", 5, 25)]) == "closed"


HOMES = [Member(PORT), Member(PORT), PHONE]


@pytest.mark.parametrize("emit_s", [65, 130], ids=["before it is noticed", "after"])
@pytest.mark.parametrize("is_reopened", [False, True], ids=["running", "from its saved state"])
def test_a_partner_hands_in_the_events_of_a_sender_that_quit_in_an_outage(
    model, emit_s, is_reopened
):
    """The third member is away all the time, and the sender never returns."""
    members = [HOMES[0], replace(HOMES[1], start=FROM_SAVED_STATE), HOMES[2]]
    mishaps = [disrupt("restart", emit_s + 5, 900), disrupt("restart", 20, 280, member=2)]
    mishaps += [disrupt("restart", 150, 60, member=1)] * is_reopened

    run = play(
        model,
        f"{SENDER}at({emit_s}, () => emitMany('note', 10))",
        members=members,
        outages=[Outage(0, 60, 200)],
        disruptions=mishaps,
        is_idle=True,
        length_s=330,
    )

    assert [sorted(journal.received) for journal in run.journals[1:]] == [TEN, TEN]


def test_carried_events_are_not_stored_and_do_not_delay_sent(model):
    habit = """
    at(65, () => emitMany('note', 10))
    if (!isSender) setTimeout(async () => {
      note([countWaiting(), countStored()])
      await sent(peer)
      note('sent')
    }, 75_000)"""

    run = play(
        model,
        SENDER + NOTE_STORED + habit,
        members=HOMES[:2],
        outages=[Outage(0, 60)],
        is_idle=True,
        length_s=90,
    )

    assert list_notes(run.journals[1]) == [[10, 0], "sent"]


def test_the_old_events_of_a_comparison_are_not_carried(model):
    """The second member starts with an empty cache, and gets the events only from the first."""
    habit = """
    at(5, () => emitMany('note', 10))
    at(80, () => core.peers.filter(each => !each.indexed).forEach(each => core.sync(each)))
    if (!isSender) setTimeout(() => core.cache.data.clear() ?? core.gate.clear(), 70_000)
    if (!isSender) setTimeout(() => note([core.cache.data.size, countWaiting()]), 95_000)"""

    run = play(
        model,
        SENDER + habit,
        members=HOMES[:2],
        outages=[Outage(0, 60)],
        is_idle=True,
        length_s=100,
    )

    assert list_notes(run.journals[1]) == [[10, 0]]
