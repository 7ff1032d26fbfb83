"""A photo leaves at the pace of the line, and outlasts its program, in virtual time."""

from dataclasses import replace

import pytest

from tests.socket.scenes import (
    ANN,
    FROM_SAVED_STATE,
    PHONE,
    RESTART,
    SENDER,
    Servers,
    disrupt,
    list_codes,
    list_notes,
    list_received,
    play,
)
from tests.support.lab.model.populations import PORT, Leap, Member, Outage

pytestmark = [pytest.mark.full, pytest.mark.one_version]

MB = 1_000_000
HOME = Member(PORT)
# A reader notes the size of each photo that is whole.
PHOTOS = f"""{SENDER}
const emitPhoto = size => room.emit('photo', Buffer.alloc(size).fill('0123456'))
const isWhole = photo => Buffer.from(photo).equals(Buffer.alloc(photo.length).fill('0123456'))
if (!isSender) await room.on('photo', photo => note(isWhole(photo) && photo.length))
const codeOf = promise => promise.then(() => 'fine', error => error.code)
const countRecords = () => indexedDB.tables.get('events').size
const afterRestart = (s, action) => isSender && !isFirstStart && setTimeout(action, 1000 * s)
"""
CLOSED_OFFLINE = [disrupt("disconnect", 5, 20), disrupt("restart", 15, 20)]


def send(model, habit, **changes):
    return play(model, PHOTOS + habit, **{"is_idle": True, "length_s": 60, **changes})


def list_notes_of_all(run):
    return [list_notes(each) for each in run.journals]


@pytest.mark.parametrize("size", [MB, pytest.param(8 * MB, marks=pytest.mark.long)])
def test_a_photo_is_confirmed_two_seconds_after_its_last_packet(model, size):
    habit = f"""
    let lastMs
    peer.on('#send', ({{ type }}) => type === 5 && (lastMs = Date.now()))
    at(10, async () => {{
      await sent(await emitPhoto({size}))
      note(Date.now() - lastMs)
    }})"""

    run = send(model, habit, members=[HOME] * 3, length_s=35)

    (waited_ms,), *photos = list_notes_of_all(run)
    assert (photos, run.errors) == ([[size]] * 2, [])
    assert waited_ms < 2000


@pytest.mark.parametrize("queue_ms", [100, 5000], ids=["short queue", "long queue"])
def test_a_line_does_not_wait_behind_a_photo_at_one_megabit(model, queue_ms):
    habit = f"""
    if (isSender) device.limitRate(1_000_000, {queue_ms})
    at(10, async () => {{
      const [fromMs, fromBytes] = [Date.now(), device.offeredBytes]
      await sent(emitPhoto({MB}))
      note([(Date.now() - fromMs) / 1000, device.offeredBytes - fromBytes])
    }})
    for (let s = 10; s < 20; s++) at(s, () => room.emit('said', `${{Date.now()}}`))
    if (!isSender) await room.on('said', text => note(Date.now() - Number(text)))"""

    run = send(model, habit, length_s=35)

    ((seconds, sent_bytes),), notes = list_notes_of_all(run)
    *delays_ms, photo = sorted(notes)
    assert (photo, len(delays_ms)) == (MB, 10)
    assert max(delays_ms) < 500
    assert seconds < 18  # its packets fill the line for 11 s
    assert sent_bytes < 1.7 * MB


@pytest.mark.parametrize("size", [MB // 5, pytest.param(7_500_000, marks=pytest.mark.long)])
def test_three_photos_at_once_arrive(model, size):
    habit = f"at(10, () => [1, 2, 3].forEach(number => emitPhoto({size} + number)))"

    run = send(model, habit)

    assert sorted(list_notes(run.journals[1])) == [size + 1, size + 2, size + 3]


def test_a_photo_arrives_through_loss_and_a_cut(model):
    habit = "at(10, async () => note(await codeOf(sent(emitPhoto(300_000)))))"

    run = send(model, habit, loss=0.1, disruptions=[disrupt("cut", 10, 20)], length_s=130)

    assert (list_notes_of_all(run), run.warnings) == ([["fine"], [300_000]], [])


@pytest.mark.parametrize("emit_s", [62, 130], ids=["before it is noticed", "after"])
def test_a_photo_and_lines_reach_the_members_while_the_server_is_down(model, emit_s):
    habit = f"at({emit_s}, () => emitPhoto(100_000))\nat({emit_s + 5}, () => emitMany('line', 3))"

    run = send(model, habit, members=[HOME] * 2, outages=[Outage(0, 60)], length_s=emit_s + 6)

    assert list_notes(run.journals[1]) == [100_000]
    assert run.journals[1].received == ["line 0", "line 1", "line 2"]


def test_emit_rejects_more_than_eight_megabytes(model):
    habit = """
    at(10, async () => note(await emitPhoto(8_000_001).catch(error => [error.code, error.message])))
    at(11, async () => note(await codeOf(sent(peer))))"""

    run = send(model, habit, length_s=15)

    (code, text), later = list_notes(run.journals[0])
    assert (code, "split it" in text, later) == ("too_large", True, "fine")


@pytest.mark.long
def test_too_many_photos_are_refused_and_leave_room_for_lines(model):
    habit = """
    at(12, async () => {
      note(await Promise.all([1, 2, 3, 4, 5].map(() => codeOf(emitPhoto(8_000_000)))))
      note(await codeOf(room.emit('said', 'line')))
    })"""

    run = send(model, habit, disruptions=[disrupt("disconnect", 5, 60)], length_s=15)

    assert list_notes(run.journals[0]) == [["fine"] * 4 + ["outbox_full"], "fine"]


def test_a_full_outbox_refuses_a_new_event_and_keeps_the_old_ones(model):
    """Each of these events has 64 packets, and the outbox takes 10 000."""
    habit = """
    at(12, async () => {
      const codes = []
      for (let number = 0; number < 157; number++) codes.push(await codeOf(emitPhoto(64_000)))
      note([codes.indexOf('outbox_full'), (await unsent(peer)).own])
    })"""

    run = send(model, habit, disruptions=[disrupt("disconnect", 5, 60)], length_s=15)

    assert (list_notes(run.journals[0]), run.warnings) == ([[156, 156]], [])


@pytest.mark.parametrize("start", ["", FROM_SAVED_STATE], ids=["no state", "saved state"])
def test_a_photo_and_a_line_that_are_emitted_offline_outlast_the_program(model, start):
    habit = f"""
    at(12, () => emitPhoto({2 * MB}).then(() => room.emit('said', 'line')))
    afterRestart(0, async () => {{
      const code = await codeOf(sent(peer))
      await sleep(0.1) // the deletion takes a commit
      note([code, countRecords()])
    }})"""
    members = [replace(PHONE, start=start), PHONE]

    run = send(model, habit, members=members, disruptions=CLOSED_OFFLINE)

    assert list_notes_of_all(run) == [[["fine", 0]], [2 * MB]]
    assert (run.journals[1].received, list_codes(run)) == (["line"], [[], []])


def test_only_the_rest_of_a_photo_leaves_half_an_hour_later(model):
    habit = f"""
    if (isSender) device.limitRate(1_000_000)
    at(10, () => emitPhoto({MB}))
    afterRestart(0, async () => {{
      await sent(peer)
      note(device.sentBytes)
    }})"""

    run = send(model, habit, disruptions=[disrupt("restart", 18, 20)], leaps=[Leap(30, 1800)])

    (sent_bytes,), photos = list_notes_of_all(run)
    assert photos == [MB]
    assert sent_bytes < 1.9 * MB  # the first start has brought over half of its 1.4 MB


@pytest.mark.parametrize(
    "fault", ["indexedDB.quota = 0", "indexedDB.isStalled = true", "localStorage.indexedDB = null"]
)
def test_a_photo_that_no_storage_takes_costs_no_line_and_its_loss_is_told_once(model, fault):
    habit = f"""
    at(11, () => ({fault}))
    at(12, () => emitPhoto({2 * MB}))
    at(13, () => room.emit('said', 'line'))
    afterRestart(0, async () => note([await codeOf(sent(peer)), await codeOf(sent(peer))]))"""

    run = send(model, habit, disruptions=CLOSED_OFFLINE, length_s=130)

    assert list_notes_of_all(run) == [[["unconfirmed", "fine"]], []]
    at_once = ["unstored"] * ("isStalled" not in fault)  # the program closes within the timeout
    assert (run.journals[1].received, list_codes(run)) == (
        ["line"],
        [[*at_once, "unconfirmed"], []],
    )


@pytest.mark.parametrize(
    ("fault", "size"), [("indexedDB.quota = 0", 100_000), ("localStorage.quota = 0", 100)]
)
def test_each_storage_takes_what_the_other_cannot(model, fault, size):
    habit = f"at(11, () => ({fault}))\nat(12, () => emitPhoto({size}))"

    run = send(model, habit, disruptions=CLOSED_OFFLINE)

    assert (list_notes(run.journals[1]), run.errors) == ([size], [])


def test_a_photo_is_stored_after_the_application_was_suspended(model):
    habit = f"at(11, () => indexedDB.closeConnections())\nat(12, () => emitPhoto({2 * MB}))"

    run = send(model, habit, disruptions=CLOSED_OFFLINE)

    assert (list_notes(run.journals[1]), run.errors) == ([2 * MB], [])


@pytest.mark.parametrize(("storage", "size"), [("indexedDB", 100_000), ("localStorage", 100)])
def test_an_event_that_changes_its_storage_at_a_login_leaves_no_copy_for_others(
    model, storage, size
):
    """The event is emitted without a token, while one storage is full. Then Ann logs in."""
    habit = f"""
    at(11, () => ({storage}.quota = 0))
    at(12, () => emitPhoto({size}))
    at(13, () => {{
      {storage}.quota = Infinity
      setToken(peer, () => mint('ann', 3600))
    }})
    afterRestart(10, async () => note([...(await unsent(peer)).others]))"""

    run = send(model, habit, disruptions=CLOSED_OFFLINE)

    assert list_notes_of_all(run) == [[[["ann", 1]]], []]


@pytest.mark.parametrize(
    ("change", "warning"),
    [
        ("table.get(key).bytes.fill(0)", "damaged"),
        ("table.set(key, {})", "damaged"),
        (
            "table.set(key.replace(/(addedMs\":)\\d+/, '$11'), table.get(key)), table.delete(key)",
            "30 days",
        ),
    ],
    ids=["zeros", "no datagrams", "aged"],
)
def test_an_unfit_photo_in_indexeddb_is_deleted_with_a_warning(model, change, warning):
    habit = f"""
    at(12, () => emitPhoto(100_000))
    at(13, () => {{
      const table = indexedDB.tables.get('events')
      const [key] = table.keys()
      {change}
    }})
    afterRestart(5, async () => note([countRecords(), await codeOf(sent(peer))]))"""

    run = send(model, habit, disruptions=CLOSED_OFFLINE)

    assert list_notes_of_all(run) == [[[0, "unconfirmed"]], []]
    assert warning in run.warnings[0]


@pytest.mark.parametrize(
    "start",
    ["", FROM_SAVED_STATE.replace("entries)", "entries, { token })")],
    ids=["no state", "saved state"],
)
def test_a_stored_photo_waits_for_its_user(model, start):
    """After its restart, the server asks Bob for the packets in his cache."""
    habit = """
    at(12, () => emitPhoto(100_000))
    at(14, () => (device.user = 'bob'))
    afterRestart(10, async () => note([...(await unsent(peer)).others]))
    afterRestart(40, () => setToken(peer, () => mint('ann', 3600)))"""
    as_user = replace(PHONE, token="return mint(device.user ?? 'ann', 3600)", start=start)
    members = [as_user, replace(PHONE, token=ANN)]
    cores = Servers(changes={30: RESTART})

    run = send(model, habit, members=members, cores=cores, disruptions=CLOSED_OFFLINE, length_s=90)

    assert list_notes_of_all(run) == [[[["ann", 1]]], [100_000]]
    assert run.journals[1].notes[0][0] - run.start_ms > 75_000
    assert "unconfirmed" not in list_codes(run)[0]


@pytest.mark.parametrize("is_closed", [False, True], ids=["open", "closed"])
def test_another_window_uploads_a_photo_only_if_its_own_has_closed(model, is_closed):
    """Both windows are on one device. The first one's own packets get lost."""
    habit = """
    const isFirstWindow = __args.index === 0
    if (isFirstWindow) {
      const send = core.send
      core.send = (data, ...to) => data[4] < 5 && send(data, ...to)
      setTimeout(() => emitPhoto(100_000), 12_000)
    }"""
    mishaps = [disrupt("restart", 15, 500)] * is_closed

    run = send(model, habit, shares_address=True, disruptions=mishaps, length_s=180)

    assert run.counters[0]["cache_inserted"] == 99 * is_closed
    assert run.errors == []


@pytest.mark.parametrize("members", [[PHONE] * 2, [HOME] * 2], ids=["relayed", "direct"])
@pytest.mark.parametrize("outage", ["cut", "disconnect"])
@pytest.mark.parametrize("length_s", [8, 20, 50])
def test_events_keep_their_order_after_an_outage(model, members, outage, length_s):
    """The sender emits all the time, and also right after the outage."""
    count = 3 * (length_s + 10)
    habit = f"""
    at(15, async () => {{
      for (let number = 0; number < {count}; number++) {{
        await room.emit('said', `value ${{number}}`)
        await sleep(0.33)
      }}
    }})"""

    run = send(
        model,
        habit,
        members=members,
        disruptions=[disrupt(outage, 16, length_s)],
        length_s=length_s + 30,
    )

    assert list_received(run, "value") == [f"value {number}" for number in range(count)]


def test_events_that_are_not_awaited_keep_their_order_after_an_outage(model):
    """The peer needs longer for the packets of the larger one."""
    habit = "at(12, () => [5000, 10].forEach(emitPhoto))"

    run = send(model, habit, disruptions=[disrupt("disconnect", 5, 15)], length_s=30)

    assert list_notes(run.journals[1]) == [5000, 10]
