"""An event stays until its confirmation, its ttl or its 30 days, and any other end is reported."""

from dataclasses import replace

import pytest

from tests.socket.scenes import (
    ANN,
    DRAW_ID,
    FROM_SAVED_STATE,
    PHONE,
    SENDER,
    SETTLED_S,
    Servers,
    disrupt,
    list_codes,
    list_notes,
    play,
)
from tests.support.lab.model.populations import PORT, Leap, Member, Outage
from tests.support.lab.model.runner import RELEASE, Cores

pytestmark = [pytest.mark.full, pytest.mark.one_version]

DAY_S = 86_400
HOME = Member(PORT)
SCRIPT = f"""{SENDER}
const codeOf = promise => promise.then(() => 'fine', error => error.code)
const emitPhoto = (size, options) => room.emit('photo', Buffer.alloc(size).fill('0123456'), options)
const isWhole = photo => Buffer.from(photo).equals(Buffer.alloc(photo.length).fill('0123456'))
const afterRestart = (s, action) => isSender && !isFirstStart && setTimeout(action, 1000 * s)
const noteSent = async () => note(await codeOf(sent(peer)))
if (!isSender) await room.on('photo', photo => note(isWhole(photo) && photo.length))
"""
CLOSED_OFFLINE = [disrupt("disconnect", 5, 20), disrupt("restart", 15, 20)]
COUNT_STARTS = "device.starts = (device.starts ?? 0) + 1\n"


def act(model, habit, start="", **changes):
    """`start` runs at each start of the sender."""
    sender = replace(PHONE, start=f"{COUNT_STARTS}{start}\nreturn connect(options, entries)")
    scene = {"members": [sender, PHONE], "is_idle": True, "length_s": 60}
    return play(model, SCRIPT + habit, **scene | changes)


def list_all_notes(run):
    return [list_notes(each) for each in run.journals]


def list_sender_codes(run):
    """A device whose clock has jumped ahead takes the server for too young."""
    return [code for code in list_codes(run)[0] if code != "events_missed"]


# --- a line that drops large datagrams


@pytest.mark.parametrize("size", [3000, 100_000])
def test_an_event_outlasts_an_uplink_that_drops_large_datagrams(model, size):
    habit = f"""
    at(10, () => (device.largestBytes = 1200))
    at(11, async () => note(await codeOf(sent(emitPhoto({size})))))
    at(120, () => room.emit('said', 'line'))
    at(130, () => (device.largestBytes = Infinity))"""

    run = act(model, habit, length_s=215)

    reader = run.journals[1]
    assert (list_all_notes(run), list_codes(run)) == ([["fine"], [size]], [[], []])
    assert reader.received_ms[0] - run.start_ms < 121_000


def test_a_stuck_photo_costs_one_packet_a_minute(model):
    habit = """
    at(10, () => (device.largestBytes = 1200))
    at(11, () => emitPhoto(100_000))
    at(200, () => peer.on('#send', ({ type }) => type === 5 && note('copy')))"""

    run = act(model, habit, length_s=800)

    assert 8 <= len(run.journals[0].notes) <= 11


def test_a_stuck_photo_causes_few_questions(model):
    habit = """
    at(10, () => (device.largestBytes = 1200))
    at(11, () => emitPhoto(100_000))
    at(200, () => note(device.offeredBytes))
    at(400, () => note(device.offeredBytes))"""

    before, after = list_notes(act(model, habit, length_s=401).journals[0])

    assert after - before < 25_000  # an idle device sends 12 kB


# --- thirty days


@pytest.mark.parametrize("emit", ["room.emit('said', 'line')", "emitPhoto(100_000)"])
def test_a_user_who_returns_after_31_days_is_told_once(model, emit):
    habit = f"at(12, () => {emit})\nafterRestart(0, noteSent)"
    mishaps = [*CLOSED_OFFLINE, disrupt("setClockBack", 20, -31 * DAY_S), disrupt("restart", 45)]

    run = act(model, habit, disruptions=mishaps)

    assert list_all_notes(run) == [["unconfirmed", "fine"], []]
    assert (list_sender_codes(run), run.journals[1].received) == (["unconfirmed"], [])


def test_the_30_days_also_end_in_a_running_program(model):
    habit = "at(12, async () => note(await codeOf(sent(room.emit('said', 'line')))))"
    mishaps = [disrupt("disconnect", 5, 20), disrupt("setClockBack", 15, -31 * DAY_S)]

    run = act(model, habit, disruptions=mishaps)

    assert (list_all_notes(run), run.journals[1].received) == ([["unconfirmed"], []], [])


def test_a_loss_is_told_to_its_own_user_at_a_later_login(model):
    habit = """
    at(12, () => room.emit('said', 'line'))
    at(14, () => (device.user = 'bob'))
    afterRestart(0, noteSent)
    if (device.user === 'bob') afterRestart(5, () => (device.user = 'ann'))"""
    token = "await sleep(2)\nreturn mint(device.user ?? 'ann', 40 * 86400)"
    members = [replace(PHONE, token=token), replace(PHONE, token=ANN)]
    mishaps = [*CLOSED_OFFLINE, disrupt("setClockBack", 20, -31 * DAY_S), disrupt("restart", 45)]

    run = act(model, habit, members=members, cores=Servers(), disruptions=mishaps)

    assert list_notes(run.journals[0]) == ["fine", "unconfirmed"]
    assert list_sender_codes(run).count("unconfirmed") == 1


def test_a_report_waits_for_a_listener_also_until_the_next_start(model):
    habit = """
    at(12, () => room.emit('said', 'line'))
    if (device.starts === 2) peer.removeAllListeners('#error')"""
    mishaps = [*CLOSED_OFFLINE, disrupt("setClockBack", 20, -31 * DAY_S), disrupt("restart", 45)]

    run = act(model, habit, disruptions=mishaps)

    assert list_sender_codes(run) == ["unconfirmed"]


@pytest.mark.parametrize("is_closed", [False, True], ids=["running", "closed"])
@pytest.mark.parametrize("date_days", [0, 1000], ids=["a new device", "years later"])
def test_events_outlast_the_correction_of_a_clock_that_was_far_behind(model, is_closed, date_days):
    start = f"if (device.starts === 1) device.clockErrorMs = {1000 * date_days * DAY_S}"
    habit = "at(12, () => emitPhoto(100_000).then(() => room.emit('said', 'line')))"
    mishaps = [
        disrupt("disconnect", 5, 20),
        disrupt("setClockBack", 10, 400 * DAY_S),
        disrupt("setClockBack", 20, -400 * DAY_S),
        *[disrupt("restart", 15, 20)] * is_closed,
    ]

    run = act(model, habit, start, disruptions=mishaps, length_s=90)

    assert (list_notes(run.journals[1]), run.journals[1].received) == ([100_000], ["line"])
    assert "unconfirmed" not in list_codes(run)[0]


def test_the_30_days_count_from_the_correction(model):
    mishaps = [
        disrupt("disconnect", 5, 40),
        disrupt("setClockBack", 10, 400 * DAY_S),
        disrupt("setClockBack", 20, -400 * DAY_S),
        disrupt("setClockBack", 30, -31 * DAY_S),
    ]

    run = act(model, "at(12, () => room.emit('said', 'line'))", disruptions=mishaps)

    assert (list_sender_codes(run), run.journals[1].received) == (["unconfirmed"], [])


# --- a ttl


def test_commands_that_expire_unwatched_in_an_outage_cause_an_error(model):
    """All positions share one."""
    habit = """
    at(12, () => setInterval(() => room.emit('said', 'position', { ttl: 2000 }), 1000))
    at(12, () => room.emit('said', 'command', { ttl: 60_000 }))"""

    run = act(model, habit, disruptions=[disrupt("disconnect", 5, 100)], length_s=80)

    assert list_codes(run) == [["expired"] * 2, []]


def test_an_expired_event_of_a_state_without_an_outbox_is_told_once(model):
    """A program without the module saves such a state."""
    rewrite = """
    delete state.config.srpOutbox
    localStorage.clear()
    for (const [id, { type }] of state.data) if (type === 5) state.unpublished[id] = 1
    const peer ="""
    members = [replace(PHONE, start=FROM_SAVED_STATE.replace("const peer =", rewrite)), PHONE]
    habit = "at(12, () => room.emit('said', 'command', { ttl: 60_000 }))"
    mishaps = [disrupt("disconnect", 5, 20), disrupt("restart", 15, 70)]

    run = act(model, habit, members=members, disruptions=mishaps, length_s=130)

    assert list_codes(run) == [["expired"], []]


def test_positions_on_a_sound_line_cause_no_error(model):
    habit = "at(5, () => setInterval(() => room.emit('said', 'position', { ttl: 100 }), 250))"

    assert act(model, habit, length_s=30).errors == []


# --- the device's storage


def test_a_photo_that_indexeddb_lists_but_cannot_read_is_reported(model):
    habit = """
    at(12, () => emitPhoto(100_000))
    at(14, () => (indexedDB.hasLostFiles = true))
    afterRestart(0, async () => note([await codeOf(sent(peer)), (await unsent(peer)).own]))"""

    run = act(model, habit, disruptions=CLOSED_OFFLINE)

    assert list_all_notes(run) == [[["unconfirmed", 0]], []]
    assert list_codes(run) == [["unconfirmed"], []]


@pytest.mark.parametrize(
    ("fault", "length_s"), [("isStalled", 25), ("isStalled", 200), ("hasLostFiles", 2)]
)
@pytest.mark.parametrize("first_module", [True, RELEASE], ids=["current", "released"])
def test_a_photo_waits_while_indexeddb_fails_at_a_start(model, fault, length_s, first_module):
    start = f"""
    indexedDB.{fault} = Boolean(earlier)
    setTimeout(() => (indexedDB.{fault} = false), {1000 * length_s})
    return connect(options, entries)"""
    habit = "at(12, () => emitPhoto(100_000))\nafterRestart(0, noteSent)"
    members = [replace(PHONE, start=start, module=[first_module, True]), PHONE]

    run = act(model, habit, members=members, disruptions=CLOSED_OFFLINE, length_s=length_s + 80)

    sender, reader = run.journals
    assert (list_all_notes(run), list_codes(run)) == ([["fine"], [100_000]], [[], []])
    assert sender.notes[0][0] > reader.notes[0][0] - 3000


def test_events_that_no_storage_takes_are_told_at_once_and_at_the_next_start(model):
    habit = """
    at(10, () => {
      indexedDB.quota = 0
      for (let size = 2 ** 22; size >= 1; size /= 2) {
        try { localStorage.setItem(`own ${size}`, 'x'.repeat(size)) } catch {}
      }
    })
    at(12, () => emitMany('line', 10))
    afterRestart(0, noteSent)"""

    run = act(model, habit, disruptions=CLOSED_OFFLINE)

    assert list_all_notes(run) == [["unconfirmed"], []]
    assert list_codes(run) == [["unstored", "unconfirmed"], []]


def test_full_storages_cause_no_error_on_a_sound_line(model):
    habit = (
        "at(10, () => (indexedDB.quota = localStorage.quota = 0))\nat(12, () => emitMany('x', 3))"
    )

    run = act(model, habit, disruptions=[disrupt("restart", 20)], length_s=30)

    assert (len(run.journals[1].received), run.errors) == (3, [])


def test_sent_waits_for_the_stored_events_of_a_user_whose_token_is_slow(model):
    habit = """
    at(12, () => room.emit('said', 'line'))
    afterRestart(0, async () => note([await codeOf(sent(peer)), (await unsent(peer)).own]))"""
    members = [replace(PHONE, token=f"await sleep(3)\n{ANN}"), replace(PHONE, token=ANN)]

    run = act(model, habit, members=members, cores=Servers(), disruptions=CLOSED_OFFLINE)

    sender, reader = run.journals
    assert list_notes(sender) == [["fine", 0]]
    assert sender.notes[0][0] >= reader.received_ms[0]


def test_a_database_that_hangs_holds_up_no_line_behind_a_photo_and_loses_neither(model):
    habit = """at(12, async () => {
      indexedDB.isStalled = true
      const calledMs = Date.now()
      await emitPhoto(300_000)
      await room.emit('said', 'line')
      note(Date.now() - calledMs < 1000)
    })"""

    run = act(model, habit, disruptions=CLOSED_OFFLINE)

    assert (list_all_notes(run), run.journals[1].received) == ([[True], [300_000]], ["line"])
    assert list_codes(run) == [[], []]


# --- a late rest

# Until `device.isRepaired`, only the packets up to an index leave the sender.
SEND_THE_START = """
const isLate = data => data[4] === 5 && Buffer.from(data).readInt32BE(15) > LAST
const send = device.send.bind(device)
if (isSender && isFirstStart) {
  device.send = (data, ...to) => (isLate(data) && !device.isRepaired) || send(data, ...to)
}
"""
SAMPLE = replace(PHONE, start=DRAW_ID + "return connect(options, entries)")


@pytest.mark.parametrize(
    ("size", "last", "reader", "days", "arrives"),
    [
        (200_000, 100, PHONE, 1.9, True),
        (200_000, 100, PHONE, 6.9, False),
        (20_000, 8, SAMPLE, 6.9, False),
    ],
    ids=["in time", "too late", "small"],
)
def test_the_week_of_an_interrupted_photo_counts_from_its_head(
    model, size, last, reader, days, arrives
):
    """The rest leaves five days late. The reader has seen the start, and returns `days` later."""
    habit = f"""{SEND_THE_START.replace("LAST", str(last))}
    const options = {{ meta: {{ name: 'cat' }} }}
    at(8, async () => note(await codeOf(sent(emitPhoto({size}, options)))))
    afterRestart(0, () => (device.isRepaired = true))
    afterRestart(0, noteSent)
    if (!isSender) await room.on('photo', (_, {{ meta }}) => note(meta.name))"""
    mishaps = [disrupt("restart", 20, 110, member=1), disrupt("restart", 15, 20)]
    leaps = [Leap(28, 5 * DAY_S), Leap(120, int(days * DAY_S))]
    changes = {"disruptions": mishaps, "leaps": leaps, "length_s": 150, "uptime_s": 60}

    run = act(model, habit, members=[PHONE, reader], cores=Cores({}), **changes)

    assert list_all_notes(run) == [["fine"], [size, "cat"] * arrives]
    assert arrives or list_codes(run)[1] == ["events_missed"]


def test_a_reader_who_keeps_looking_in_gets_an_interrupted_photo_once_and_no_notice(model):
    habit = f"""{SEND_THE_START.replace("LAST", "100")}
    at(8, () => emitPhoto(200_000))
    afterRestart(0, () => (device.isRepaired = true))
    const notePart = ({{ type, index }}) => type === 5 && index === 100 && note('part')
    if (!isSender) peer.on('#data', notePart)"""
    visits = [disrupt("restart", at_s, 10, member=1) for at_s in (20, 70, 110)]
    leaps = [Leap(25, 2 * DAY_S), Leap(75, DAY_S), Leap(115, 5 * DAY_S)]
    changes = {"disruptions": [disrupt("restart", 15, 25), *visits], "leaps": leaps}

    run = act(model, habit, length_s=200, uptime_s=60, **changes)

    notes = list_notes(run.journals[1])
    assert (notes.count(200_000), notes[-1], list_codes(run)[1]) == (1, 200_000, [])


# --- a server that has just failed


def test_a_member_gets_the_last_event_of_a_sender_whose_server_has_just_failed(model):
    """No heartbeat falls between the failure and the emit."""
    emit_s = SETTLED_S + 40
    changes = {"outages": [Outage(0, emit_s - 5)]}
    habit = f"""
    at({emit_s}, async () => {{
      await room.emit('said', 'goodbye')
      await sleep(1)
      device.restart(500_000)
    }})"""

    run = act(model, habit, members=[HOME] * 2, length_s=emit_s + 5, **changes)

    assert run.journals[1].received == ["goodbye"]


@pytest.mark.parametrize("rate", [1_000_000, 100_000_000])
def test_a_large_event_does_not_make_a_sound_server_seem_failed(model, rate):
    """Only its first fragments return. The members' copies would triple the bytes."""
    habit = f"""
    at({SETTLED_S}, async () => {{
      device.limitRate({rate}, 20_000)
      const before = device.offeredBytes
      await sent(emitPhoto(60_000))
      note(device.offeredBytes - before)
    }})"""

    run = act(model, habit, members=[HOME] * 4, length_s=SETTLED_S + 20)

    (sent_bytes,), *photos = list_all_notes(run)
    assert photos == [[60_000]] * 3
    assert sent_bytes < 180_000  # each of the server's two identities gets 82 kB
