"""The samples of socket-runtime.md for each kind of message, in virtual time."""

import re
from dataclasses import replace

import pytest

from tests.socket.scenes import PHONE, SENDER, disrupt, list_notes, play
from tests.support.clients.manual import blocks
from tests.support.clients.socket_runtime import PAGE
from tests.support.lab.model.populations import Leap

pytestmark = pytest.mark.full

DAY_S = 86_400


def read_sample(heading):
    """The model provides the names that a sample imports."""
    (sample,) = blocks(PAGE, "js", heading)
    return re.sub(r"^import .*\n", "", sample, flags=re.M)


def play_sample(model, heading, script, **changes):
    """Returns the notes of each member."""
    run = play(model, SENDER + read_sample(heading) + script, is_idle=True, **changes)
    return [list_notes(journal) for journal in run.journals]


def test_a_line_from_an_outage_gets_its_mark_and_reaches_a_later_visit(model):
    script = """
    function showLine(text) { if (!isSender) note(text) }
    function hideSpinner() { note('caught up') }
    function showCheckMark(text) { note(`sent ${text}`) }
    at(8, () => say('hello'))"""
    mishaps = [disrupt("cut", 5, 10), disrupt("restart", 5, 20, member=1)]
    changes = {"disruptions": mishaps, "length_s": 35}

    sender, reader = play_sample(model, "Chat lines", script, **changes)

    assert sender == ["caught up", "sent hello"]
    assert reader == ["caught up", "hello", "caught up"]


def test_a_sender_sees_its_own_line_once_and_while_it_is_offline(model):
    script = """
    function showLine(text) { note(text) }
    function hideSpinner() {}
    function showCheckMark() {}
    at(8, () => say('hello'))"""
    mishaps = [disrupt("disconnect", 5, 10), disrupt("restart", 22)]

    run = play(
        model, SENDER + read_sample("Chat lines") + script, disruptions=mishaps, is_idle=True
    )

    ((shown_ms, text),) = run.journals[0].notes
    assert text == "hello"
    assert shown_ms < run.start_ms + 10_000


def test_a_member_that_a_push_wakes_finds_the_line(model):
    script = """
    function askBackendToPush() { note('push') }
    if (!isSender) room.on('line', text => note(String(text)))
    if (!isFirstStart) caughtUp(room).then(() => note('caught up'))
    at(8, () => sayAndWake('hello'))"""
    mishaps = [disrupt("cut", 5, 10), disrupt("restart", 5, 20, member=1)]
    habit = SENDER + read_sample("Wake a closed application") + script

    run = play(model, habit, disruptions=mishaps, is_idle=True)

    ((pushed_ms, _),) = run.journals[0].notes
    assert pushed_ms > run.start_ms + 15_000
    assert list_notes(run.journals[1]) == ["hello", "caught up"]


def test_a_newcomer_gets_the_events_of_the_week_and_only_from_the_room(model):
    habit = """
    if (isSender || !isFirstStart) {
      const group = await peer.subcluster({ sharedKey: await Encryption.createSharedKey('group') })
      group.on('line', text => note(`room: ${text}`))
      group.on('#join', member => member.on('line', text => note(`member: ${text}`)))
      at(4, () => group.emit('line', 'eight days old'))
      at(9, () => group.emit('line', 'expired', { ttl: 60_000 }))
      at(10, () => group.emit('line', 'six days old'))
      if (isSender && !isFirstStart) setTimeout(() => group.emit('line', 'live'), 6000)
    }"""
    absences = [disrupt("restart", 13, 12), disrupt("restart", 2, 16, member=1)]
    leaps = [Leap(7, 2 * DAY_S), Leap(15, 6 * DAY_S)]

    run = play(model, SENDER + habit, disruptions=absences, leaps=leaps, is_idle=True, length_s=35)

    assert list_notes(run.journals[1]) == ["room: six days old", "room: live", "member: live"]


def test_a_member_that_has_left_a_group_gets_none_of_its_events(model):
    habit = f"""
    const location = {{ reload: () => device.restart() }}
    if (isFirstStart) localStorage.setItem('secret of club', 'secret')
    const secret = localStorage.getItem('secret of club')
    if (secret) {{
      const room = await peer.subcluster({{ sharedKey: await Encryption.createSharedKey(secret) }})
      {read_sample("Leave a group")}
      room.on('left', name => note(`${{name}} has left`))
      room.on('#leave', () => note('#leave'))
      room.on('line', text => note(String(text)))
      at(8, () => leave('club', 'Ann'))
      if (!isSender) setTimeout(() => room.emit('line', 'later'), 15_000)
    }}"""

    run = play(model, SENDER + habit, is_idle=True, length_s=20)

    leaver, other = map(list_notes, run.journals)
    assert (leaver, other) == (["Ann has left"], ["Ann has left", "#leave", "later"])


def test_a_photo_arrives_whole_with_its_name(model):
    script = """
    const photo = Uint8Array.from({ length: 100_000 }, (_, at) => at % 251)
    function showPhoto(bytes, name) { note([name, Buffer.from(photo).equals(bytes)]) }
    at(5, () => sendPhoto(photo, 'café.jpg').then(() => note('sent')))"""

    sender, reader = play_sample(model, "Photos", script, length_s=12)

    assert "sent" in sender
    assert reader == [["café.jpg", True]]


def test_the_gallery_shows_a_tile_and_gets_the_bytes_when_it_is_opened(model):
    script = """
    const photo = Buffer.alloc(100_000, 'cat')
    const shares = []
    async function storePhoto(tile) { return tile }
    function showTile(tile) {
      note([tile.size, tile.meta.name, tile.bytes && 'bytes'])
      setTimeout(() => openPhoto(tile), 3000)
    }
    function showBar(share) { shares.push(share) }
    function show(bytes) { note([photo.equals(bytes), shares.at(-1) ?? 'no bar']) }
    function showError(code) { note(code) }
    at(5, () => room.emit('photo', photo, { meta: { name: 'café.jpg' } }))"""

    sender, reader = play_sample(model, "A gallery", script, length_s=12)

    assert sender == [[100_000, "café.jpg", "bytes"], [True, "no bar"]]
    assert reader == [[100_000, "café.jpg", None], [True, 1]]


def test_a_command_runs_once_and_only_in_time_and_from_its_owner(model):
    start = """
    options.signingKeys = await Encryption.createKeyPair(device.address)
    return connect(options, entries)"""
    script = """
    const { publicKey } = await Encryption.createKeyPair('198.18.100.100')
    const OWNER = Buffer.from(publicKey).toString('hex')
    const unlock = note
    room.on('open', () => note('heard'))
    at(5, () => openDoor('front'))
    at(20, () => room.emit('open', { door: 'late', end: Date.now() - 1 }))
    if (device.address === '198.18.102.100') setTimeout(() => openDoor('back'), 20_000)"""
    members = [replace(PHONE, start=start)] * 3
    restart = disrupt("restart", 10, member=1)

    _, door, _ = play_sample(model, "Commands", script, members=members, disruptions=[restart])

    assert door.count("heard") == 3
    assert [each for each in door if each != "heard"] == ["front"]


def test_a_program_that_has_lost_its_store_gets_its_lines_again(model):
    start = f"""
    const NODES = entries
    if ((device.starts = (device.starts ?? 0) + 1) === 3) device.lines = []
    const isStoreEmpty = async () => !device.lines?.length
    {read_sample("A replay")}
    return peer"""
    habit = f"""
    const storeLine = async text => note((device.lines ??= []).push(text) && device.starts)
    at(5, () => room.emit('line', 'hello'))
    {read_sample("Each event once")}"""
    restarts = [disrupt("restart", at_s, member=1) for at_s in (10, 16, 22)]
    members = [PHONE, replace(PHONE, start=start)]

    run = play(model, SENDER + habit, members=members, disruptions=restarts, is_idle=True)

    assert list_notes(run.journals[1]) == [1, 3]


def test_a_lost_position_is_not_sent_again(model):
    script = """
    room.on('position', value => note(JSON.parse(value).x))
    for (const x of [5, 11, 20]) at(x, () => sendPosition({ x }))"""

    _, reader = play_sample(model, "Positions", script, disruptions=[disrupt("cut", 8, 4)])

    assert reader == [5, 20]


def test_moves_cross_a_cut_in_order_and_a_member_that_quits_is_named(model):
    script = """
    function play(move) { note(move.to) }
    function showAsGone(peerId) { note(peerId === opponent.peerId ? 'gone' : peerId) }
    let opponent
    room.on('#join', member => (opponent ??= member))
    for (const to of [5, 10, 11, 22]) {
      at(to, () => sendMove(opponent, { to }).then(() => note(to), error => note(error.code)))
    }"""
    mishaps = [disrupt("cut", 8, 4), disrupt("restart", 19, 5, member=1)]

    sender, reader = play_sample(model, "Direct messages", script, disruptions=mishaps, length_s=45)

    assert reader == [5, 10, 11]
    assert sender[:3] == [5, 10, 11]
    assert sorted(sender[3:]) == ["gone", "undelivered"]


def test_the_newer_title_wins_although_the_older_one_arrives_later(model):
    script = """
    at(8, () => setTitle('older'))
    if (!isSender) setTimeout(() => setTitle('newer'), 12_000)
    if (!isSender) room.on('title', value => note(JSON.parse(value).text))
    setTimeout(() => note(`shows ${title.text}`), 35_000)"""
    outage = disrupt("disconnect", 5, 15)

    away, online = play_sample(model, "The latest value", script, disruptions=[outage], length_s=40)

    assert away == ["shows newer"]
    assert online[-2:] == ["older", "shows newer"]


def test_each_user_of_a_device_gets_an_old_event_once(model):
    start = f"""
    const {{ clusterId }} = options
    const NODES = entries
    const isStoreEmpty = async () => device.starts < 3
    {read_sample("Two users on one device")}
    device.starts = (device.starts ?? 0) + 1
    device.user = device.starts % 2 ? 'ann' : 'bob'
    return logIn(device.user)"""
    habit = """
    at(8, () => room.emit('line', 'hello'))
    room.on('line', () => note(device.user))"""
    restarts = [disrupt("restart", 3, 12, member=1)]
    restarts += [disrupt("restart", at_s, member=1) for at_s in (25, 35, 45)]

    run = play(
        model,
        SENDER + habit,
        members=[PHONE, replace(PHONE, start=start)],
        disruptions=restarts,
        leaps=[Leap(12, 86_400)],
        is_idle=True,
        length_s=55,
    )

    assert list_notes(run.journals[1]) == ["bob", "ann"]


def test_two_devices_of_one_user_meet_each_other_and_the_members(model):
    start = f"""
    const {{ clusterId }} = options
    const NODES = entries
    const isStoreEmpty = async () => true
    localStorage.setItem('seed of ann', 'a'.repeat(64))
    {read_sample("Two users on one device")}
    return logIn('ann')"""
    device = replace(PHONE, start=start)

    run = play(model, members=[device, PHONE, device], is_idle=True, length_s=30)

    assert ([len(each.joins) for each in run.journals], run.errors) == ([2, 2, 2], [])


def test_a_lost_phone_gets_nothing_from_the_room_of_the_new_secret(model):
    habit = f"""
    const isLost = device.address === '198.18.102.100'
    const fetchSecret = async () => (isLost || !device.hasRun ? 'old' : 'new')
    {read_sample("A lost phone")}
    room.on('line', value => note(String(value)))
    const text = device.hasRun ? 'after' : 'before'
    if (isSender) setTimeout(() => room.emit('line', text), 8000)
    device.hasRun = true"""
    reloads = [disrupt("restart", 12, member=member) for member in (0, 1)]

    run = play(model, SENDER + habit, members=[PHONE] * 3, disruptions=reloads, is_idle=True)

    assert [list_notes(each) for each in run.journals[1:]] == [["before", "after"], ["before"]]


def test_only_a_later_window_is_told_of_the_runtimes_fault(model):
    """tests/platforms/test_socket_instances.py has that fault itself."""
    habit = "peer.on('#error', error => note(error.message.includes('only to its first window')))"

    run = play(model, habit, shares_address=True, offline_s=20, is_idle=True, length_s=20)

    assert [list_notes(each) for each in run.journals] == [[False], [True]]
