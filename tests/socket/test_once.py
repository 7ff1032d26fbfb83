"""A handler gets each event once, with or without a saved state, in virtual time."""

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.days import AgedServers
from tests.socket.scenes import (
    DRAW_ID,
    FROM_SAVED_STATE,
    MODULE,
    PRIVATE,
    RESTART,
    disrupt,
    list_notes,
)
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
from tests.support.lab.model.populations import Leap, Outage
from tests.support.lab.model.runner import RELEASE, Model
from tests.support.lab.nat import NatKind

pytestmark = [pytest.mark.full, pytest.mark.one_version]

SAMPLE = DRAW_ID + CONNECT
PROGRAMS = pytest.mark.parametrize("start", [SAMPLE, FROM_SAVED_STATE], ids=["sample", "state"])
EMIT_COMMAND = "at(8, () => room.emit('open', 'door', { ttl: TTL }))\n"
COMMAND = EMIT_COMMAND.replace("TTL", "2 * 86_400_000")
ANN_QUITS = [disrupt("restart", 16, FOR_GOOD_S)]
COUNT_COPIES = "peer.on('#data', ({ type }) => type === 5 && note([start, 'packet']))\n"


def make_servers(cache_bytes=None):
    return AgedServers(AccessSettings(), {}, cache_bytes, keeps_cache=True)


# --- a handler that comes late


@pytest.mark.parametrize("late_s", [0.1, 3, 90])
def test_missed_lines_wait_for_their_handler(model, late_s):
    bob = f"if (start) {{ noteCaughtUp(); after({late_s}, () => hear('line')) }}"

    heard = list_heard(play_visits(model, EMIT_TEN, bob, length_s=25 + late_s))

    assert heard == {1: [*TEN, "caught up"] if late_s < 1 else ["caught up", *TEN]}


@PROGRAMS
def test_lines_without_a_handler_come_in_a_later_start_before_the_newer_ones(model, start):
    ann = EMIT_TEN + "at(42, () => room.emit('line', 'new'))"
    bob = "if (start >= 3) after(6, () => hear('line'))"
    leaps = [Leap(18, DAY_S), Leap(28, DAY_S), Leap(38, DAY_S)]

    run = play_visits(model, ann, bob, (20, 30, 40, 52), start, leaps=leaps, length_s=62)

    assert list_heard(run) == {3: [*TEN, "new"]}


@PROGRAMS
def test_a_name_without_a_handler_costs_only_its_announcements(model, start):
    ann = EMIT_TEN + "at(9, () => room.emit('photo', 'x'.repeat(100_000)))"
    bob = COUNT_COPIES + "if (start === 3) room.on('photo', value => note([start, value.length]))"

    heard = list_heard(play_visits(model, ann, bob, (20, 30, 40), start))

    assert heard == {1: ["packet"] * 12, 3: ["packet"] * 99 + [100_000]}


def test_a_handler_that_comes_after_the_week_gets_the_notice(model):
    bob = "if (start >= 2) { hear('line'); noteCaughtUp() }"

    run = play_visits(model, EMIT_TEN, bob, (20, 30, 40), leaps=[Leap(28, 8 * DAY_S)])

    assert list_heard(run) == {2: ["notice", "caught up"], 3: ["caught up"]}


def test_more_events_than_the_memory_holds_come_in_order_when_the_handler_does(model):
    """The test makes each event count as 4 MB."""
    bob = """
    const { open } = core.encryption
    core.encryption.open = (...values) => {
      const value = open.apply(core.encryption, values)
      return Buffer.concat([value, Buffer.alloc(4e6)])
    }
    const noteDigit = value => note([start, value.toString('utf8', 0, 1)])
    if (start) after(4, () => room.on('line', noteDigit))"""

    assert list_heard(play_visits(model, EMIT_TEN, bob)) == {1: TEN}


def test_a_command_waits_for_its_handler_only_until_its_ttl_ends(model):
    ann = """
    at(8, () => room.emit('open', 'early', { ttl: 4000 }))
    at(8, () => room.emit('open', 'in time', { ttl: 20_000 }))
    at(14, () => room.emit('open', 'position', { ttl: 900 }))"""

    bob = """
    peer.on('#data', ({ ttl }) => {
      if (ttl === 900) device.timer ??= after(0.3, () => hear('open'))
    })"""

    assert list_heard(play_visits(model, ann, bob, (), length_s=25)) == {0: ["in time"]}


def test_a_command_older_than_six_hours_waits_no_longer_than_its_ttl(model):
    """Bob's handler comes 20 s after his start, when the first command has just ended."""
    ann = """
    at(8, () => room.emit('open', 'ended', { ttl: 86_400_000 + 25_000 }))
    at(8, () => room.emit('open', 'in time', { ttl: 86_400_000 + 50_000 }))"""
    bob = "if (start) after(20, () => hear('open'))"

    run = play_visits(model, ann, bob, leaps=[Leap(18, DAY_S)], further=ANN_QUITS, length_s=50)

    assert list_heard(run) == {1: ["in time"]}


def test_a_direct_message_waits_a_minute_and_holds_up_no_other(model):
    ann = """
    const send = (...message) => sent([...room.peers.values()][0].emit(...message))
    at(5, () => send('move', 'too early'))
    at(60, () => send('move', 'waits').then(() => note('sent')))
    at(60, () => send('move', 'expires', { ttl: 2000 }))
    at(61, () => send('chat', 'passes'))
    at(69, () => send('move', 'position', { ttl: 900 }).catch(() => {}))"""
    bob = "hear('chat'); after(70, () => hear('move', [...room.peers.values()][0]))"

    run = play_visits(model, ann, bob, (), length_s=75)

    assert list_heard(run) == {0: ["passes", "waits"]}
    assert run.journals[0].notes[0][0] < run.journals[1].notes[0][0]


# --- what counts as delivered


@pytest.mark.parametrize(
    ("start", "unsettled"), [(SAMPLE, ["3"]), (FROM_SAVED_STATE, [])], ids=["sample", "state"]
)
def test_an_event_comes_again_until_its_handler_has_succeeded(model, start, unsettled):
    """A saved state has each event whose handler has been called, and has not failed."""
    bob = """
    room.on('line', value => {
      note([start, String(value)])
      if (String(value) === '1') throw new Error('of a handler')
      if (String(value) === '2') return Promise.reject(new Error('of a promise'))
      return String(value) === '3' && start === 1 ? new Promise(() => {}) : sleep(1)
    })
    if (start === 1) noteCaughtUp()"""

    run = play_visits(model, EMIT_TEN, bob, (20, 30, 40), start, leaps=[Leap(18, DAY_S)])

    assert list_heard(run) == {1: [*TEN, "caught up"], 2: ["1", "2", *unsettled], 3: ["1", "2"]}
    assert {"Error: of a handler", "Error: of a promise"} <= set(run.errors)


@pytest.mark.parametrize(("killed_after_s", "copies"), [(0.9, 2), (1.3, 1)])
def test_a_handler_without_a_promise_has_a_second_to_store(model, killed_after_s, copies):
    bob = f"""
    hear('line')
    if (!start) room.on('line', () => void after({killed_after_s}, () => device.restart()))"""

    run = play_visits(model, "at(8, () => room.emit('line', 'a'))", bob, (), length_s=20)

    assert len(list_notes(run.journals[1])) == copies


def test_a_store_that_lags_eight_seconds_behind_a_burst_loses_no_line(model):
    ann = "at(6, async () => { for (let n = 0; n < 2000; n++) await room.emit('line', `${n}`) })"
    bob = """
    const stored = (device.stored ??= new Set())
    let [count, store] = [0, Promise.resolve()]
    room.on('line', value => {
      store = store.then(() => sleep(0.007)).then(() => stored.add(String(value)))
      if (++count === 2000) after(4, () => note([start, stored.size < 2000]) && device.restart())
    })
    after(25, () => note([start, stored.size]))"""

    run = play_visits(model, ann, bob, (40,), length_s=85, further=[disrupt("restart", 38, 99)])

    assert list_heard(run) == {1: [True], 2: [2000]}


# --- commands


@PROGRAMS
@pytest.mark.parametrize("sender", [MODULE, RELEASE], ids=["marked", "last release"])
def test_a_command_runs_once_in_five_starts(model, start, sender):
    changes = {"leaps": [Leap(58, DAY_S)], "sender": {"module": sender}}

    run = play_visits(model, COMMAND, "hear('open')", (20, 30, 40, 50, 60), start, **changes)

    assert list_heard(run) == {1: ["door"]}


@pytest.mark.parametrize("sender", [MODULE, RELEASE], ids=["marked", "last release"])
@pytest.mark.parametrize("saves", [False, True], ids=["sample", "old state"])
def test_a_command_that_reloads_the_page_runs_once(model, sender, saves):
    """A commit takes 20 ms, and the state is that of the first start."""
    start = "device.storage.indexedDB.awaitDisk = () => sleep(0.02)\n"
    old_state = FROM_SAVED_STATE.replace(
        "structuredClone({ config, data, unpublished })",
        "structuredClone(device.state ??= structuredClone({ config, data, unpublished }))",
    )
    bob = "hear('open'); room.on('open', () => device.restart())"
    ann = EMIT_COMMAND.replace("TTL", "60_000")

    run = play_visits(
        model, ann, bob, (20,), start + (old_state if saves else SAMPLE), sender={"module": sender}
    )

    assert list_heard(run) == {1: ["door"]}


def test_a_line_that_a_server_has_kept_is_not_taken_for_a_command(model):
    """Its copy has five minutes left, and the program ends in the handler."""
    bob = "hear('line'); if (start === 1) room.on('line', () => device.restart())"
    leaps = [Leap(18, 6 * HOUR_S - 300)]

    run = play_visits(model, "at(8, () => room.emit('line', 'a'))", bob, leaps=leaps)

    assert list_heard(run) == {1: ["a"], 2: ["a"]}


def test_the_last_release_reads_our_events(model):
    bob = "for (const name of ['line', 'open']) room.on(name, (_, it) => note([0, it.verified]))"

    run = play_visits(model, EMIT_TEN + COMMAND, bob, reader={"module": RELEASE})

    assert list_heard(run) == {0: [True] * 11}


@pytest.mark.parametrize("stalls_from", ["the start", "the command"])
def test_a_stalled_database_delays_no_command_beyond_its_ttl(model, stalls_from):
    stall = "device.storage.indexedDB.isStalled = true\n"
    ann = (
        "for (const n of [8, 9, 10]) at(n, () => room.emit('open', Date.now() + '', { ttl: 1500 }))"
    )
    bob = f"""after(5, () => {{ {stall} }})
    room.on('open', value => note([start, Date.now() - value < 1500]))"""

    run = play_visits(model, ann, bob, (), stall * (stalls_from == "the start") + CONNECT)

    assert list_heard(run) == {0: [True] * 3}


@pytest.mark.parametrize("fault", ["indexedDB.quota = 0", "indexedDB = undefined"])
def test_events_repeat_rather_than_vanish_if_the_storage_fails(model, fault):
    start = f"if (device.starts === 1) device.storage.{fault}\n{CONNECT}"
    bob = "if (start === 2) hear('line')"

    run = play_visits(model, EMIT_TEN, bob, (20, 30), start, leaps=[Leap(18, DAY_S)])

    assert list_heard(run) == {2: TEN}


# --- nothing else brings an event again


def test_no_line_comes_again_beside_a_linked_server_that_is_down(model):
    changes = {"servers": 2, "outages": [Outage(1, 0)], "leaps": [Leap(28, DAY_S)]}

    run = play_visits(model, EMIT_TEN, "hear('line')", (20, 30, 40), SAMPLE, **changes)

    assert list_heard(run) == {1: TEN}


def test_no_line_comes_again_beside_an_interrupted_photo(model):
    ann = (
        """at(6, () => { device.limitRate(400_000); room.emit('photo', 'x'.repeat(2e6)) })\n"""
        + EMIT_TEN
    )
    changes = {"further": ANN_QUITS, "leaps": [Leap(28, DAY_S)]}

    heard = list_heard(play_visits(model, ann, "hear('line')", (20, 30, 40), SAMPLE, **changes))

    assert (list(heard), sorted(heard[1])) == ([1], TEN)


@pytest.mark.parametrize(
    ("token", "has_logged_in"),
    [("throw new Error('offline')", True), ("throw new Error('offline')", False), (None, False)],
    ids=["last user", "first user", "no function"],
)
def test_an_own_line_from_a_start_without_a_token_does_not_come_again(model, token, has_logged_in):
    start = f"""
    const lacksToken = device.starts === 1 || (!device.starts && {str(not has_logged_in).lower()})
    const failing = {f"() => {{ {token} }}" if token else "undefined"}
    return connect(options, entries, {{ token: lacksToken ? failing : token }})"""
    bob = "hear('line'); if (start === 1) after(2, () => room.emit('line', 'own'))"
    users = {"reader": {"token": "return mint('bob', 3600)"}}
    users["sender"] = {"token": "return mint('ann', 3600)"}

    run = play_visits(model, "", bob, (20, 30, 45), start, cores=AgedServers(PRIVATE, {}), **users)

    assert list_heard(run) == {1: ["own"]}


@PROGRAMS
def test_a_device_of_the_last_release_continues_without_a_gap(model, start):
    ann = EMIT_TEN + "at(29, () => room.emit('line', 'new'))"
    changes = {"reader": {"module": [RELEASE, RELEASE, MODULE, MODULE]}, "length_s": 50}
    changes |= {"further": [disrupt("restart", 26, 9, 1), disrupt("restart", 42, 0, 1)]}
    leaps = [Leap(18, DAY_S), Leap(33, DAY_S)]

    run = play_visits(model, ann, "hear('line')", (20,), start, leaps=leaps, **changes)

    assert list_heard(run) == {1: TEN, 2: ["new"]}


# --- two users


@pytest.mark.parametrize("peer_id", ["drawn", "stored", "one"])
@pytest.mark.parametrize("users", ["-ababab", "-aabbab"])
def test_each_user_who_draws_keys_and_stores_them_gets_the_week_once(model, users, peer_id):
    ids = {"drawn": DRAW_ID, "stored": "options.peerId = own.id ??= await Encryption.createId()\n"}
    start = f"""
    if (device.starts === 1) device.storage.wipe()
    const own = ((device.users ??= {{}})['{users}'[device.starts]] ??= {{}})
    options.signingKeys = own.keys ??= await Encryption.createKeyPair()
    {ids.get(peer_id, "")}{CONNECT}"""
    starts_s = range(20, 56, 6)

    run = play_visits(model, EMIT_TEN, "hear('line')", starts_s, start, leaps=[Leap(18, DAY_S)])

    heard = list_heard(run)
    assert [(users[start], lines) for start, lines in heard.items()] == [("a", TEN), ("b", TEN)]


# --- replay


def replay(value, at_start=2):
    return (
        f"return connect(options, entries, {{ replay: device.starts === {at_start} && {value} }})"
    )


def test_a_replay_brings_all_that_the_server_has_at_this_start_only(model):
    ann = EMIT_TEN + COMMAND + "at(9, () => room.emit('open', 'expired', { ttl: 60_000 }))"
    bob = "hear('line'); hear('open')"

    run = play_visits(model, ann, bob, (20, 30, 40), replay("true"), leaps=[Leap(28, DAY_S)])

    heard = {start: sorted(texts) for start, texts in list_heard(run).items()}
    assert heard == {1: [*TEN, "door", "expired"], 2: [*TEN, "door"]}


@pytest.mark.parametrize(("hours", "again"), [(2, ["recent"]), (30, [*TEN, "recent"])])
def test_a_replay_of_some_hours_brings_their_events_and_the_missed_ones(model, hours, again):
    ann = EMIT_TEN + "at(24, () => room.emit('line', 'recent'))\n"
    ann += "at(31, () => room.emit('line', 'missed'))"
    restarts = [disrupt("restart", 28, 7, member=1), disrupt("restart", 45, member=1)]
    changes = {"further": restarts, "leaps": [Leap(18, 4 * HOUR_S), Leap(29, HOUR_S)]}

    run = play_visits(
        model, ann, "hear('line')", (20,), replay(f"{hours} * 3_600_000"), length_s=55, **changes
    )

    assert list_heard(run) == {1: [*TEN, "recent"], 2: [*again, "missed"]}


@pytest.mark.parametrize("value", ["true", "3_600_000"])
def test_a_replay_does_not_end_at_a_listing_that_may_lack_events(model, value):
    """For four seconds, the server seems to respond from its memory, which lacks the lines."""
    bob = """
    const { Packet } = await import('socket:network')
    hear('line')
    if (start === 2) noteCaughtUp()
    const untilMs = Date.now() + 4000
    device.drops = data => {
      const { type, usr1, message } = Packet.decode(data)
      if (start !== 2 || Date.now() > untilMs || type !== 7 || usr1[0] !== 2) return
      const at = data.length - 3 - message.length
      data.writeUInt16BE(30, at - 2)
      data.fill(0, at + 8)
    }"""

    run = play_visits(model, EMIT_TEN, bob, (20, 30), replay(value))

    assert list_heard(run) == {1: TEN, 2: [*TEN, "caught up"]}


def test_a_wrong_replay_is_refused(model):
    start = "await connect(options, entries, { replay: '1h' }).catch(e => note([0, e.message]))\n"

    run = play_visits(model, "", "", (), start + CONNECT, length_s=1)

    assert list_heard(run) == {0: ["`replay` must be true, false, or a number of milliseconds"]}


@pytest.mark.parametrize(
    "times", ["data.fill(0, end - 12, end)", "data.fill(0, end - 8, end - 4)"], ids=["all", "next"]
)
def test_a_listing_with_a_time_of_zero_is_not_taken_for_a_retention(model, times):
    """A server responds like this from its memory, or beside a link that it has never read."""
    bob = f"""
    const {{ Packet }} = await import('socket:network')
    hear('line')
    device.drops = data => {{
      const [{{ type, usr1 }}, end] = [Packet.decode(data), data.length - 3]
      if (start === 2 && type === 7 && usr1[0] === 2) {times}
    }}"""

    assert list_heard(play_visits(model, EMIT_TEN, bob, (20, 30, 40))) == {1: TEN}


# --- notices


def test_each_room_with_a_loss_gets_one_notice_that_has_the_room(model):
    open_rooms = """
    const makeKey = name => Encryption.createSharedKey(name)
    const open = async name => peer.subcluster({ sharedKey: await makeKey(name) })
    const names = ['one', 'two', 'late']"""
    ann = f"""{open_rooms}
    const rooms = await Promise.all(names.map(open))
    at(6, async () => {{
      for (let n = 0; n < 180; n++) {{
        await rooms[n % 3].emit('line', `${{n}}`)
        await sleep(0.05)
      }}
    }})"""
    bob = f"""{open_rooms}
    for (const name of names) after(name === 'late' ? 4 : 0, async () => {{
      const opened = await open(name)
      opened.on('line', () => {{}})
      peer.on('#error', error => error.room === opened && note([start, name]))
    }})"""

    run = play_visits(model, ann, bob, (30, 110), cores=make_servers(32_768))

    heard = list_heard(run)
    assert (list(heard), sorted(heard[1])) == ([1], ["late", *["notice"] * 3, "one", "two"])


def test_a_member_that_responds_and_closes_gets_no_notice_for_its_own_line(model):
    bob = "hear('line'); if (!start) after(10, () => room.emit('line', 'own'))\n"
    bob += "if (!start) after(12, () => device.restart(8000))"
    changes = {"leaps": [Leap(15, 8 * DAY_S)], "length_s": 30, "cores": make_servers()}

    run = play_visits(model, "", bob, (), further=[disrupt("restart", 3, FOR_GOOD_S)], **changes)

    assert list_heard(run) == {0: ["own"]}


@pytest.mark.parametrize("way", ["a short outage", "lost datagrams"])
def test_a_member_that_is_there_is_told_of_an_evicted_event_that_it_lacks(model, way):
    ann = "at(10, async () => { for (let n = 0; n < 90; n++) await room.emit('line', `${n}`) })"
    drops = "true" if way == "a short outage" else "data[4] === 5"
    bob = f"""hear('line')
    after(8, () => (device.drops = data => {drops}))
    after(14, () => (device.drops = null))"""
    changes = {"cores": make_servers(16_384), "further": [disrupt("restart", 13, FOR_GOOD_S)]}

    heard = list_heard(play_visits(model, ann, bob, (), length_s=80, **changes))[0]

    assert len(heard) < 90
    assert heard.count("notice") == 1


def test_a_member_that_is_there_is_told_of_a_line_that_a_restart_without_a_disk_has_lost(model):
    bob = """hear('line')
    after(7, () => (device.drops = data => data[4] === 5))
    after(14, () => (device.drops = null))"""
    cores = AgedServers(AccessSettings(), {60 + 12: RESTART})
    changes = {"cores": cores, "further": [disrupt("restart", 11, FOR_GOOD_S)], "length_s": 100}

    run = play_visits(model, "at(9, () => room.emit('line', 'a'))", bob, (), **changes)

    assert list_heard(run) == {0: ["notice"]}


def test_a_packet_that_never_arrives_brings_the_notice_before_caught_up_resolves(model):
    ann = "at(7, () => room.emit('line', 'x'.repeat(800)))\n" + EMIT_TEN
    bob = """
    device.drops = data => start === 1 && data.length > 1000
    room.on('line', value => note([start, String(value).slice(0, 3)]))
    if (start) noteCaughtUp()"""

    run = play_visits(model, ann, bob, (20, 60), leaps=[Leap(18, DAY_S)])

    assert list_heard(run) == {1: [*TEN, "notice", "caught up"], 2: ["xxx", "caught up"]}


# --- oldest first


def test_missed_events_keep_their_order_on_a_lossy_line(model):
    ann = "at(8, () => emitMany('line', 300))"
    bob = "if (start) device.loss = 0.15"

    run = play_visits(model, ann, bob, (30,), length_s=240, further=[disrupt("restart", 28, 999)])

    assert run.journals[1].received == [f"line {number}" for number in range(300)]


def test_missed_values_keep_their_order_beside_a_member_that_has_them():
    """Only rc.8 compares caches with each new partner. Bob's first listings are lost."""
    ann = "for (let n = 0; n < 10; n++) at(8 + n, () => room.emit('heat', `${17 + 2 * n}`))"
    bob = """
    const { Packet } = await import('socket:network')
    const isListing = ({ type, usr1 }) => type === 7 && usr1.length === 1 && usr1[0] === 2
    hear('heat')
    if (start) {
      device.drops = data => isListing(Packet.decode(data))
      room.on('#join', () => (device.hasMet ??= note([start, 'met'])))
      after(6, () => (device.drops = null))
    }"""
    homes = {"sender": {"nat": NatKind.FULL_CONE}, "reader": {"nat": NatKind.FULL_CONE}}

    model = Model("0.6.0-rc.8")
    run = play_visits(model, ann, bob, start=SAMPLE, length_s=45, **homes)

    assert list_heard(run) == {1: ["met", *map(str, range(17, 37, 2))]}


def test_a_command_behind_a_gap_in_its_page_does_not_run_after_its_ttl(model):
    ann = """
    at(7, () => room.emit('line', 'x'.repeat(800)))
    at(8, () => room.emit('open', Date.now() + '', { ttl: 16_000 }))"""
    bob = """
    device.drops = data => data.length > 1000
    if (start) peer.on('#data', ({ type }) => {
      if (type !== 5 || device.hasStalled) return
      device.hasStalled = note([start, 'has arrived'])
      device.stallsUntilMs = device.clock.ms + 6000
    })
    room.on('open', value => note([start, Date.now() - value]))"""

    run = play_visits(model, ann, bob, further=ANN_QUITS, length_s=50)

    assert list_heard(run) == {1: ["has arrived", "notice"]}


def test_a_line_behind_many_photos_arrives_long_before_them(model):
    ann = """at(6, async () => {
      for (let n = 0; n < 12; n++) await sent(room.emit('photo', `${n}`.padEnd(200_000)))
      room.emit('line', 'last')
    })"""
    bob = "hear('line'); room.on('photo', value => note([start, parseInt(value)]))"

    heard = list_heard(play_visits(model, ann, bob, (60,), length_s=95))[1]

    assert [each for each in heard if each != "last"] == list(range(12))
    assert heard.index("last") < 7
