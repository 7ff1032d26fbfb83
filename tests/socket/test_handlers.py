"""An event is delivered only when a living handler has succeeded, in virtual time."""

import pytest

from tests.socket.scenes import DRAW_ID, FROM_SAVED_STATE, PHONE, disrupt, list_notes, play
from tests.socket.visits import (
    CONNECT,
    DAY_S,
    EMIT_TEN,
    FOR_GOOD_S,
    HOUR_S,
    TEN,
    list_heard,
    play_visits,
)
from tests.support.clients.manual import blocks
from tests.support.clients.socket_runtime import PAGE
from tests.support.lab.model.populations import Leap

pytestmark = pytest.mark.full

one_version = pytest.mark.one_version
ANN_QUITS = [disrupt("restart", 16, FOR_GOOD_S)]
REPLAY = "return connect(options, entries, { replay: true })"
NOTE_LINE = "const show = value => note([start, String(value)])\n"


def read_sample(heading):
    return blocks(PAGE, "js", heading)[0]


# --- a handler that fails


@one_version
@pytest.mark.parametrize("start", [DRAW_ID + CONNECT, FROM_SAVED_STATE], ids=["sample", "state"])
@pytest.mark.parametrize(
    "failure", ["throw error", "return sleep(0.05).then(() => { throw error })"]
)
def test_lines_come_again_after_a_start_with_a_full_device(model, start, failure):
    bob = f"""
    device.storage.indexedDB.quota = start === 1 ? 0 : Infinity
    function storeLine(text) {{
      const error = new Error('The device is full.')
      if (start === 1) {{ {failure} }}
      return sleep(0.05).then(() => note([start, text]))
    }}
    {read_sample("Each event once")}"""

    run = play_visits(model, EMIT_TEN, bob, (20, 30, 40), start, leaps=[Leap(18, DAY_S)])

    assert {start: sorted(lines) for start, lines in list_heard(run).items()} == {2: TEN}
    assert "Error: The device is full." in run.errors


@one_version
def test_all_handlers_get_an_event_again_that_one_has_failed_but_not_in_that_start(model):
    bob = """
    const fail = value => { if (start === 1 && String(value) === '4') throw new Error('once') }
    room.on('line', fail)
    hear('line')
    after(3, () => room.off('line', fail))
    after(4, () => room.on('line', fail).then(noteCaughtUp))"""

    heard = list_heard(play_visits(model, EMIT_TEN, bob, (20, 30, 40)))

    assert heard == {
        0: ["caught up"],
        1: [*TEN, "caught up"],
        2: ["4", "caught up"],
        3: ["caught up"],
    }


@one_version
def test_a_command_whose_handler_fails_does_not_run_again(model):
    ann = "at(8, () => room.emit('open', 'door', { ttl: 600_000 }))"
    bob = "hear('open'); room.on('open', () => { throw new Error('stuck') })"

    run = play_visits(model, ann, bob, (20, 30))

    assert (list_heard(run), run.errors) == ({1: ["door"]}, ["Error: stuck"])


# --- emitters


@pytest.mark.parametrize(
    ("add", "remove"),
    [
        ("on", "off('line', stale)"),
        ("addListener", "removeListener('line', stale)"),
        ("prependListener", "removeAllListeners('line')"),
        ("once", "off('line', stale)"),
        ("prependOnceListener", "removeAllListeners()"),
    ],
    ids=["on", "addListener", "prependListener", "once", "prependOnceListener"],
)
def test_a_removed_handler_uses_up_no_event(model, add, remove):
    bob = f"""{NOTE_LINE}
    const stale = () => note([start, 'stale'])
    room.{add}('line', stale)
    after(2, () => room.{remove})
    after(12, () => room.{add}('line', show))
    after(13, () => room.off('line', show))
    after(14, () => hear('line'))"""

    assert list_heard(play_visits(model, EMIT_TEN, bob, ())) == {0: TEN}


@pytest.mark.parametrize("ttl", ["undefined", "60_000"], ids=["lines", "commands"])
def test_a_program_that_awaits_one_event_after_the_other_gets_each_in_order(model, ttl):
    ann = EMIT_TEN.replace("`${n}`", f"`${{n}}`, {{ ttl: {ttl} }}")
    bob = f"""{NOTE_LINE}
    if (start) after(3, async () => {{
      for (let n = 0; n < 4 + 2 * start; n++) show(await new Promise(got => room.once('line', got)))
    }})"""

    heard = list_heard(play_visits(model, ann, bob, (20, 30)))

    assert heard == {1: TEN[:6], 2: TEN[6:]}


@pytest.mark.parametrize("wait", ["await", ""], ids=["awaited", "at once"])
def test_the_handlers_of_a_late_view_all_get_the_waiting_events_oldest_first(model, wait):
    ann = """at(8, async () => {
      await room.emit('create', 'created')
      await room.emit('edit', 'edited')
      await sent(peer)
      const [member] = room.peers.values()
      await member.emit('invite', 'invited')
      await member.emit('cancel', 'cancelled')
    })"""
    bob = f"""
    device.hashMs = 3
    after(12, async () => {{
      for (const name of ['edit', 'edit', 'create']) {wait} hear(name)
      await sleep(1)
      const [member] = room.peers.values()
      for (const name of ['cancel', 'cancel', 'invite']) {wait} hear(name, member)
    }})"""

    heard = list_heard(play_visits(model, ann, bob, ()))

    assert heard == {0: ["created", "edited", "edited", "invited", "cancelled", "cancelled"]}


def test_each_emitter_counts_and_lists_its_handlers_by_their_names(model):
    bob = """after(5, () => {
      for (const emitter of [peer, room, ...room.peers.values()]) {
        const [first, second] = [() => {}, () => {}]
        emitter.on('newListener', second)
        emitter.prependOnceListener('newListener', first)
        const isListed = emitter.listeners('newListener')[0] === first
        const before = [emitter.listenerCount('newListener'), emitter.eventNames().at(-1)]
        emitter.off('newListener', first)
        note([start, [isListed, ...before, emitter.rawListeners('newListener').length]])
      }
    })"""

    assert list_heard(play_visits(model, "", bob, ())) == {0: [[True, 2, "newListener", 1]] * 3}


def test_a_program_that_removes_all_listeners_of_the_peer_keeps_its_rooms(model):
    bob = """
    peer.on('#data', () => device.hasRemoved && note([start, 'stale']))
    after(2, () => (device.hasRemoved = peer.removeAllListeners()))
    hear('line')"""

    assert list_heard(play_visits(model, EMIT_TEN, bob, ())) == {0: TEN}


# --- a ttl


@one_version
@pytest.mark.parametrize("away_s", [1, 7 * HOUR_S], ids=["fresh", "over six hours old"])
def test_a_quit_loses_no_disappearing_line_that_is_still_being_stored(model, away_s):
    ann = """at(8, async () => {
      for (let n = 0; n < 100; n++) await room.emit('line', `${n}`, { ttl: 86_400_000 })
    })"""
    bob = f"""
    let store = Promise.resolve()
    function storeLine(text) {{
      device.quit ??= after(1, () => device.restart())
      return (store = store.then(() => sleep(0.05)).then(() => note([start, text])))
    }}
    {read_sample("Each event once")}"""

    heard = list_heard(play_visits(model, ann, bob, leaps=[Leap(18, away_s)], length_s=35))

    assert 10 < len(heard[1]) < 20
    assert {*heard[1], *heard[2]} == {str(number) for number in range(100)}


@one_version
@pytest.mark.parametrize("replay", ["true", "3_600_000"])
def test_a_replay_brings_the_lines_but_does_not_unlock_the_door_again(model, replay):
    sample = read_sample("Commands")
    ann = f"""const OWNER = ''\n{sample}
    globalThis.owner = Buffer.from(options.signingKeys.publicKey).toString('hex')
    at(8, () => openDoor('door'))
    at(9, () => room.emit('line', 'lasts a day', {{ ttl: 86_400_000 }}))"""
    bob = f"""const OWNER = globalThis.owner\n{sample}
    const unlock = door => note([start, door])
    hear('line')"""

    run = play_visits(model, ann, bob, (20, 30, 40), REPLAY.replace("true", replay))

    assert list_heard(run) == {1: ["door", "lasts a day"], 2: ["lasts a day"], 3: ["lasts a day"]}


@one_version
def test_a_replay_does_not_run_the_command_of_a_sender_without_the_module_again(model):
    ann = """
    options.sharedKey = sharedKey
    const emit = (text, ttl) => peer.emit('open', text, { ttl, subclusterId: room.subclusterId })
    at(8, () => emit('door', 300_000))"""

    run = play_visits(model, ann, "hear('open')", (20, 30), REPLAY, sender={"module": False})

    assert list_heard(run) == {1: ["door"]}


@one_version
def test_a_waiting_event_of_a_sender_without_the_module_keeps_its_deadline(model):
    ann = """
    options.sharedKey = sharedKey
    const emit = (text, ttl) => peer.emit('open', text, { ttl, subclusterId: room.subclusterId })
    at(8, () => emit('too late', 20 * 60_000))
    at(8, () => emit('in time', 40 * 60_000))"""
    bob = "if (start) setInterval(() => Date.now() > end && (device.on ??= hear('open')), 1000)"
    bob = "const end = Date.now() + 30 * 60_000\n" + bob
    changes = {"sender": {"module": False}, "leaps": [Leap(30, 30 * 60)], "further": ANN_QUITS}

    heard = list_heard(play_visits(model, ann, bob, length_s=90, **changes))

    assert [text for text in heard[1] if text != "notice"] == ["in time"]


@one_version
def test_a_command_waits_again_if_its_handler_is_removed_during_the_commit(model):
    ann = "at(8, () => room.emit('open', 'door', { ttl: 60_000 }))"
    bob = """
    const stale = () => note([start, 'stale'])
    room.on('open', stale)
    peer.on('#packet', () => after(0.005, () => room.off('open', stale)))
    after(12, () => hear('open'))"""

    assert list_heard(play_visits(model, ann, bob, ())) == {0: ["door"]}


@one_version
@pytest.mark.parametrize(("chat", "limit_ms"), [("room", 40), ("other", 5)])
def test_cursors_with_a_ttl_hold_up_no_chat(model, chat, limit_ms):
    """The delay counts from the arrival of a line's first packet."""
    habit = f"""
    const other = await peer.subcluster({{ sharedKey: await Encryption.createSharedKey('other') }})
    const name = await sha256('line')
    const arrivalsMs = new Map()
    let cursors = 0
    peer.on('#data', ({{ packetId, usr1 }}) => {{
      const id = packetId.toString('hex')
      if (usr1.toString('hex') === name && !arrivalsMs.has(id)) arrivalsMs.set(id, Date.now())
    }})
    room.on('cursor', () => void cursors++)
    {chat}.on('line', (_, {{ packetId }}) => {{
      if (!isSender) note([cursors, Date.now() - arrivalsMs.get(packetId.toString('hex'))])
    }})
    const isSender = device.address === '198.18.100.100'
    await sleep(6)
    const timer = setInterval(() => room.emit('cursor', 'x', {{ ttl: 2000 }}), 1000 / 30)
    setTimeout(() => clearInterval(timer), 5000)
    const say = () => isSender && {chat}.emit('line', 'a')
    for (const ms of [3000, 4000, 4900]) setTimeout(say, ms)"""

    run = play(model, habit, members=[PHONE] * 4, is_idle=True, length_s=13)

    notes = [each for journal in run.journals for each in list_notes(journal)]
    assert len(notes) == 9
    assert min(cursors for cursors, _ in notes) > 100
    assert max(delay_ms for _, delay_ms in notes) <= limit_ms


@one_version
def test_a_full_memory_of_cursors_keeps_the_mark_of_a_command(model):
    """Bob's third start finds the marks of as many cursors as his memory holds."""
    fill = """
    const table = indexedDB.tables.get('segments')
    const label = JSON.parse([...(table?.keys() ?? [])].at(-1) ?? '{}')
    for (let at = 1; device.starts === 2 && at <= 128; at++) {
      const mark = { rank: 3, endMs: 1, isGuessed: false }
      const entries = Array.from({ length: 256 }, (_, rank) => [`${at} ${rank}`, mark])
      const key = JSON.stringify({ ...label, journal: 'commands', order: label.order + at })
      table.set(key, { atMs: Date.now(), entries })
    }
    """
    ann = "at(8, () => room.emit('open', 'door', { ttl: 600_000 }))"
    bob = "hear('open')"

    run = play_visits(model, ann, bob, (20, 30, 40), fill + REPLAY)

    assert list_heard(run) == {1: ["door"]}


@one_version
def test_expired_cursors_that_have_had_no_handler_do_not_delay_a_catch_up(model):
    """Bob's third start finds the marks of three minutes of cursors, and of one valid command."""
    fill = """
    const table = indexedDB.tables.get('segments')
    for (const { entries } of device.starts === 2 ? table.values() : []) {
      const [, mark] = entries.find(([, each]) => each.topic) ?? []
      for (let n = 0; mark && n < 20_000; n++) entries.push([`${n}`.padStart(12, '0'), mark])
    }
    """
    ann = """at(22, () => room.emit('cursor', 'expired', { ttl: 2000 }))
    at(23, () => room.emit('cursor', 'valid', { ttl: 60_000 }))"""
    bob = "if (start === 2) { hear('cursor'); noteCaughtUp() }"

    run = play_visits(model, ann, bob, (20, 30), fill + CONNECT, length_s=34)

    assert list_heard(run) == {2: ["valid", "caught up"]}


# --- a saved state


@pytest.mark.parametrize("fails", [False, True], ids=["sound", "one failure"])
def test_a_total_that_a_handler_saves_with_the_state_stays_right(model, fails):
    start = """
    if (!device.saved) return connect(options, entries)
    const { state } = structuredClone(device.saved)
    return connect({ ...state, signingKeys: options.signingKeys }, entries)"""
    ann = "for (const n of [8, 9, 10]) at(n, () => room.emit('add', '10'))"
    bob = f"""
    let total = device.saved?.total ?? 0
    room.on('add', async value => {{
      if ({str(fails).lower()} && !device.hasFailed) throw (device.hasFailed = new Error('once'))
      total += Number(String(value))
      const {{ config, data }} = await (peer.getState ?? peer.state)()
      const saved = structuredClone({{ total, state: {{ config, data }} }})
      await sleep(0.05)
      if (!(device.saved?.total > saved.total)) device.saved = saved
    }})
    if (start) after(5, () => note([start, total]))"""

    heard = list_heard(play_visits(model, ann, bob, (20, 30, 40, 50), start))

    assert heard == {1: [20 if fails else 30], 2: [30], 3: [30], 4: [30]}
