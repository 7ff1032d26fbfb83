"""An event reaches each member that opens the program within a week, in virtual time.

Ann emits and quits for good. Bob has closed the program before, and opens it after a leap.
"""

import json
from collections import Counter
from dataclasses import replace

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.days import AgedServers
from tests.socket.scenes import (
    DRAW_ID,
    FORBID_STORAGE,
    FROM_SAVED_STATE,
    MODULE,
    PHONE,
    PRIVATE,
    RESTART,
    disrupt,
    list_codes,
    list_notes,
)
from tests.support.lab.model.habits import AS_ADVISED
from tests.support.lab.model.populations import PORT, Leap, Member, Outage, Population
from tests.support.lab.model.runner import RELEASE, Cores, Model
from tests.support.lab.model.users import make_users

pytestmark = [pytest.mark.full, pytest.mark.one_version]

HOUR_S = 3600
DAY_S = 24 * HOUR_S
FOR_GOOD_S = 10**6
CLOSES_S, EMITS_S, QUITS_S, LEAP_S, OPENS_S = 5, 10, 20, 25, 30
SAVER = replace(PHONE, start=FROM_SAVED_STATE)
TEN = [str(number) for number in range(10)]
EMIT_TEN = "for (let number = 0; number < 10; number++) await room.emit('said', `${number}`)"
IS_ANN = "device.address === '198.18.100.100'"
PICTURE_PACKETS = 197  # of 200 kB
NOTICE = "events_missed"
STARTS = "device.starts = (device.starts ?? 0) + 1\n"
CONNECT = "return connect(options, entries, { token })"
SAMPLE = replace(PHONE, start=DRAW_ID + CONNECT)
BOBS = {"saved state": SAVER, "kept ID": PHONE, "new ID": SAMPLE}
NOTE_ARRIVALS = "await room.on('large', value => note(value.length))"


def play_absence(
    model, away_s, bob=PHONE, emit=EMIT_TEN, *, habit="", further=(), cores=None, **changes
):
    """`further` are more mishaps of Bob. Returns his journal, and the run."""
    closings = [
        disrupt("restart", QUITS_S, FOR_GOOD_S),
        disrupt("restart", CLOSES_S, OPENS_S - CLOSES_S, member=1),
        *(replace(each, member=1) for each in further),
    ]
    population = Population(
        [replace(PHONE, rooms=bob.rooms, token=bob.token and "return mint('ann', 3600)"), bob],
        closings,
        arrival_s=1,
        uptime_s=60,
        is_idle=True,
        length_s=OPENS_S + 10,
        leaps=[Leap(LEAP_S, away_s)],
    )
    ann = f"if ({IS_ANN}) setTimeout(async () => {{ {emit} }}, {1000 * EMITS_S})"
    habit = f"{{{ann}\n{habit}\n}}{AS_ADVISED}"
    run = model.run(replace(population, **changes), 1, module=MODULE, habit=habit, cores=cores)
    return run.journals[1], run


def list_warnings(run):
    """The model keeps the ports of a closed program bound."""
    return [text for text in run.warnings if "a port that the options name" not in text]


def count_fetched(run):
    return sum(each["sync_packets"] for each in run.counters)


def measure_wait_s(run, times_ms, away_s):
    """From Bob's start until the last of these times."""
    return (max(times_ms) - run.start_ms) / 1000 - away_s - OPENS_S


# --- the promise


@pytest.mark.parametrize(
    ("away_s", "bob"), [*((9 * HOUR_S, each) for each in BOBS), (7 * DAY_S - HOUR_S, "saved state")]
)
def test_the_events_of_an_absence_arrive_within_three_seconds(model, away_s, bob):
    journal, run = play_absence(model, away_s, BOBS[bob])

    assert sorted(journal.received) == TEN
    assert measure_wait_s(run, journal.received_ms, away_s) < 3
    assert list_warnings(run) == []


@pytest.mark.parametrize("crashes", [False, True], ids=["reboot", "crash"])
def test_events_outlast_the_only_server_after_their_sender_has_quit(model, crashes):
    cores = AgedServers(AccessSettings(), {HOUR_S: RESTART}, keeps_cache=True)
    cores.crashes = crashes

    journal, run = play_absence(model, DAY_S, cores=cores)

    assert (sorted(journal.received), run.errors) == (TEN, [])


def test_a_program_that_has_slept_for_days_gets_their_events(model):
    """Bob's line is cut from before the events until after the leap."""
    mishaps = [disrupt("restart", QUITS_S, FOR_GOOD_S), disrupt("cut", CLOSES_S, 22, member=1)]

    journal, run = play_absence(model, 3 * DAY_S, disruptions=mishaps, length_s=70)

    assert (sorted(journal.received), run.errors) == (TEN, [])


@pytest.mark.parametrize("bob", BOBS.values(), ids=BOBS)
def test_a_later_start_gets_no_old_event_again(model, bob):
    leaps = [Leap(LEAP_S, 9 * HOUR_S), Leap(42, HOUR_S)]
    closing = [disrupt("restart", 40, 5)]

    journal, _ = play_absence(model, 0, bob, further=closing, leaps=leaps, length_s=120)

    assert sorted(journal.received) == TEN


@pytest.mark.parametrize("bob", [SAVER, SAMPLE], ids=["state", "none"])
def test_no_start_gets_the_hours_before_its_last_visit_again(model, bob):
    leaps = [Leap(LEAP_S, 5 * HOUR_S), Leap(42, 2 * DAY_S), Leap(62, HOUR_S)]
    closings = [disrupt("restart", 40, 5), disrupt("restart", 60, 5)]

    journal, _ = play_absence(model, 0, bob, further=closings, leaps=leaps, length_s=80)

    assert Counter(journal.received) == dict.fromkeys(TEN, 1)


def test_an_event_with_a_ttl_of_its_own_does_not_wait(model):
    emit = """
    await room.emit('said', 'short', { ttl: 600_000 })
    await room.emit('said', 'long', { ttl: 5 * 3_600_000 })
    await room.emit('said', 'plain')"""

    early, _ = play_absence(model, HOUR_S, emit=emit)
    late, _ = play_absence(model, 9 * HOUR_S, emit=emit)

    assert (sorted(early.received), late.received) == (["long", "plain"], ["plain"])


def test_the_uploads_after_a_crash_bring_back_no_command_whose_ttl_has_passed(model):
    """Ann keeps running, and Bob returns when the server has forgotten the command."""
    cores = AgedServers(AccessSettings(), {330: RESTART}, keeps_cache=True)
    cores.crashes = True
    emit = "await room.emit('said', 'open', { ttl: 5000 }); await room.emit('said', 'plain')"
    closing = [disrupt("restart", CLOSES_S, 240, member=1)]

    journal, _ = play_absence(
        model, 0, emit=emit, cores=cores, disruptions=closing, leaps=[], length_s=330
    )

    assert journal.received == ["plain"]


def test_a_plain_peer_gets_six_hours_even_beside_a_member_that_has_fetched_more():
    """Only rc.8 compares caches with each new partner."""
    home = Member(PORT)
    members = [PHONE, home, replace(home, module=False)]
    closings = [
        disrupt("restart", QUITS_S, FOR_GOOD_S),
        disrupt("restart", CLOSES_S, 25, member=1),
        disrupt("restart", CLOSES_S, 30, member=2),
    ]
    changes = {"members": members, "disruptions": closings, "length_s": 140}

    model = Model("0.6.0-rc.8")
    bob, run = play_absence(model, 9 * HOUR_S, **changes)

    assert (sorted(bob.received), run.journals[2].received) == (TEN, [])


# --- windows and users


@pytest.mark.parametrize("window", [PHONE, SAMPLE], ids=["kept ID", "new ID"])
def test_each_window_gets_the_week_although_they_share_a_storage(model, window):
    """Members at one address are windows of one device. The second opens after the first."""
    ann = replace(PHONE, start="globalThis.ann = options.peerId\n" + CONNECT)
    habit = f"if (options.peerId === globalThis.ann) setTimeout(async () => {{{EMIT_TEN}}}, 10_000)"
    closings = [
        disrupt("restart", QUITS_S, FOR_GOOD_S),
        disrupt("restart", CLOSES_S, 25, member=1),
        disrupt("restart", CLOSES_S, 35, member=2),
    ]
    changes = {"members": [ann, window, window], "disruptions": closings, "shares_address": True}

    _, run = play_absence(model, DAY_S, emit="", habit=habit, length_s=50, **changes)

    assert [sorted(each.received) for each in run.journals[1:]] == [TEN, TEN]


USER = "['bob', 'bob', 'cy', 'bob'][device.starts - 1]"


@pytest.mark.parametrize(
    ("login", "user"),
    [("", USER), (DRAW_ID, USER), (f"options.peerId = await Encryption.createId({USER})\n", "'x'")],
    ids=["token", "token and new ID", "peer ID"],
)
def test_each_user_of_a_window_gets_the_week_once(model, login, user):
    bob = replace(PHONE, start=STARTS + login + CONNECT, token=f"return mint({user}, 3600)")
    logins = [disrupt("restart", 40, 1), disrupt("restart", 50, 1)]

    journal, _ = play_absence(
        model, DAY_S, bob, further=logins, cores=AgedServers(PRIVATE, {}), length_s=60
    )

    assert Counter(journal.received) == dict.fromkeys(TEN, 2)


def test_a_slow_token_function_brings_no_old_event_again(model):
    token = "if (device.starts === 3) await sleep(5)\nreturn mint('bob', 3600)"
    bob = replace(PHONE, start=STARTS + CONNECT, token=token)

    journal, _ = play_absence(model, DAY_S, bob, further=[disrupt("restart", 40, 1)], length_s=60)

    assert sorted(journal.received) == TEN


def test_a_second_user_gets_the_week_if_the_program_draws_an_id_for_each_and_keeps_it(model):
    login = f"options.peerId = (device.ids ??= {{}})[{USER}] ??= await Encryption.createId()\n"
    bob = replace(PHONE, start=STARTS + login + CONNECT)

    journal, _ = play_absence(model, DAY_S, bob, further=[disrupt("restart", 40, 1)], length_s=50)

    assert Counter(journal.received) == dict.fromkeys(TEN, 2)


def count_old_packets(model, start):
    """The server has 4500 expired packets when Bob starts again."""
    habit = "setTimeout(() => note(core.cache.size), 25_000)"
    closings = [disrupt("restart", 1, FOR_GOOD_S), disrupt("restart", 1, OPENS_S - 1, member=1)]
    changes = {"aged_hours": 5, "every_s": 8, "turns_per_publish": 1, "disruptions": closings}
    bob = replace(PHONE, start=start + CONNECT)

    journal, _ = play_absence(model, 7 * HOUR_S, bob, "", habit=habit, length_s=60, **changes)

    return list_notes(journal)[-1]


def test_a_first_visit_gets_all_older_packets(model):
    assert count_old_packets(model, "device.storage.wipe()\n") == 4500


def test_a_program_with_a_new_peer_id_gets_all_since_the_last_visit_of_its_device(model):
    assert count_old_packets(model, DRAW_ID) == 4500


def test_the_storage_keeps_few_readers_and_none_for_long(model):
    start = f"options.peerId = await Encryption.createId(`${{Date.now()}}`)\n{CONNECT}"
    habit = """
    room.emit('said', 'hello')
    const keys = () => Array.from({ length: localStorage.length }, (_, at) => localStorage.key(at))
    const visits = () => keys().filter(key => key.startsWith('srpVisits '))
    setTimeout(() => note([visits().length, indexedDB.tables.get('segments').size]), 3500)"""
    starts = [disrupt("restart", at_s, 0) for at_s in range(5, 200, 5)]
    population = Population([replace(PHONE, start=start)], starts, is_idle=True, length_s=200)
    population = replace(population, arrival_s=1, leaps=[Leap(189.5, 91 * DAY_S)])

    class Frozen(Cores):
        def leap(self, *_):
            """The node has no packets, so it need not run."""

    run = model.run(population, 1, module=MODULE, habit=habit, cores=Frozen({}))

    counts = list_notes(run.journals[0])
    assert (max(counts), counts[-1]) == ([32, 33], [2, 2])


@pytest.mark.parametrize(
    "damage",
    [
        "device.storage = undefined",
        f"if (!earlier) {FORBID_STORAGE}",
        "device.storage.quota = 0",
        *(
            f"device.storage.setItem(`srpVisits ${{options.peerId}}`, {json.dumps(text)})"
            for text in ("{", '{"rooms": {"room": null, "other": {"completeS": "x"}}}')
        ),
    ],
    ids=["missing", "forbidden", "full", "no JSON", "no times"],
)
def test_a_program_with_a_useless_storage_gets_the_week(model, damage):
    journal, _ = play_absence(model, 9 * HOUR_S, replace(PHONE, start=f"{damage}\n{CONNECT}"))

    assert (sorted(journal.received), journal.errors) == (TEN, [])


def test_no_event_comes_again_after_the_module_has_forgotten_its_id(model):
    """Bob's third start finds the memory full, with the ten as oldest."""
    fill = """
    const { events } = state.config.srpDelivered
    if (device.starts === 3) for (let at = 0; at < 512; at++) {
      const entries = Array.from({ length: 256 }, (_, rank) => [`${at} ${rank}`, 3])
      events.push({ atMs: Date.now(), entries })
    }
    const peer ="""
    bob = replace(PHONE, start=STARTS + FROM_SAVED_STATE.replace("const peer =", fill))
    habit = "note(core.config.srpDelivered.events.flatMap(each => each.entries).length)"
    closings = [disrupt("restart", 40, 1), disrupt("restart", 55, 1)]

    journal, _ = play_absence(model, HOUR_S, bob, habit=habit, further=closings, length_s=70)

    assert list_notes(journal) == [0, 0, 131_072, 131_072]
    assert sorted(journal.received) == TEN


# --- a glance brings it


def emit_pictures(count, size):
    return f"""
    for (let number = 0; number < {count}; number++) {{
      await room.emit('large', `${{number}}`.repeat({size}))
    }}"""


def play_glance(model, bob, emit, habit=NOTE_ARRIVALS, length_s=20, **changes):
    """Ann has two minutes for her events. Returns Bob's notes, their last second, and the run."""
    closings = [disrupt("restart", 130, FOR_GOOD_S), disrupt("restart", CLOSES_S, 135, member=1)]
    changes |= {"disruptions": closings, "leaps": [Leap(135, 9 * HOUR_S)]}
    journal, run = play_absence(
        model, 0, bob, emit, habit=habit, length_s=140 + length_s, **changes
    )
    assert run.errors == []
    last_s = (journal.notes[-1][0] - run.start_ms) / 1000 - 9 * HOUR_S - 140
    return list_notes(journal), last_s, run


def test_four_waiting_pictures_arrive_in_the_first_five_seconds(model):
    sizes, last_s, run = play_glance(model, PHONE, emit_pictures(4, 200_000))

    assert sizes == [200_000] * 4
    assert last_s < 5
    assert count_fetched(run) == 4 * PICTURE_PACKETS


def test_a_phone_has_ten_rooms_of_150_packets_within_five_seconds(model):
    bob = replace(PHONE, rooms=[f"room {number}" for number in range(10)])
    emit = "for (let n = 0; n < 150; n++) await room.emit('large', `${n}`).then(() => sleep(0.6))"

    sizes, last_s, _ = play_glance(model, bob, emit)

    assert len(sizes) == 1500
    assert last_s < 5


def test_a_line_with_a_round_trip_of_a_second_gets_each_packet_once(model):
    """The start takes ten seconds there, and each page of 64 packets takes three round trips."""
    sizes, last_s, run = play_glance(
        model, PHONE, emit_pictures(1, 200_000), delay_ms=500, length_s=40
    )

    assert sizes == [200_000]
    assert last_s < 25
    assert count_fetched(run) == PICTURE_PACKETS


def test_a_picture_arrives_over_several_visits_that_are_too_short_for_it(model):
    closings = [disrupt("restart", 60, FOR_GOOD_S), disrupt("restart", CLOSES_S, 65, member=1)]
    closings += [disrupt("restart", at_s, 70, member=1) for at_s in range(78, 400, 78)]
    changes = {"disruptions": closings, "leaps": [Leap(65, 9 * HOUR_S)], "delay_ms": 200}

    journal, run = play_absence(
        model, 0, SAVER, emit_pictures(1, 400_000), habit=NOTE_ARRIVALS, length_s=400, **changes
    )

    assert list_notes(journal) == [400_000]
    assert count_fetched(run) < 2.5 * PICTURE_PACKETS


def test_a_peer_that_limits_the_packets_of_a_server_still_takes_those_it_asks_for(model):
    """A packet of an unknown room gives its sender a quota of 512 a minute."""
    habit = f"""{NOTE_ARRIVALS}
    for (const {{ address, port }} of {IS_ANN} ? [] : core.peers) {{
      const time = Math.floor(Date.now() / 60_000)
      core.rates.set(`R:${{address}}:${{port}}`, {{ time, quota: 512, used: 0, mtime: Date.now() }})
    }}"""

    sizes, _, _ = play_glance(model, PHONE, emit_pictures(3, 200_000), habit)

    assert sizes == [200_000] * 3


def test_a_packet_that_never_arrives_holds_no_other_back_and_comes_at_the_next_start(model):
    habit = "device.drops = data => device.starts === 2 && data[4] === 5 && data.length > 800"
    emit = f"await room.emit('said', 'x'.repeat(600))\n{EMIT_TEN}"
    bob = replace(SAVER, start=STARTS + FROM_SAVED_STATE)
    closing = [disrupt("restart", 40, 1)]

    journal, run = play_absence(model, DAY_S, bob, emit, habit=habit, further=closing, length_s=50)

    assert (sorted(journal.received[:-1]), journal.received[-1]) == (TEN, "x" * 600)
    assert ["never arrive" in text for text in list_warnings(run)] == [True]


def test_at_a_loss_of_20_percent_each_event_that_the_server_has_arrives(model):
    talk = Population([PHONE] * 4, every_s=2, turns_per_publish=1, length_s=100, loss=0.2)
    cores = AgedServers(AccessSettings(), {})

    run = model.run(replace(talk, rest_s=120), 1, module=MODULE, habit=AS_ADVISED, cores=cores)

    assert len(run.stays) > 180
    assert [run.stays.keys() - set(each.received) for each in run.journals] == [set()] * 4


# --- several servers


def test_a_server_that_the_program_adds_is_read_too():
    """Only rc.8 has addIndexedPeer(). The first server is cut off when Ann emits."""
    start = """
    const peer = await connect(options, entries.slice(0, 2))
    const { peerId, address, port } = entries[2]
    await peer.addIndexedPeer({ peerId, address, port })
    return peer"""
    bob = replace(PHONE, start=start)

    class Unlinked(Cores):
        def step(self, identity, mono_us, wall_ms, datagram):
            own = self.running_entries[identity]["address"]
            is_foreign = datagram and datagram[1].startswith("198.51.") and datagram[1] != own
            return super().step(identity, mono_us, wall_ms, [] if is_foreign else datagram)

    model = Model("0.6.0-rc.8")
    changes = {"servers": 2, "outages": [Outage(0, 0, QUITS_S + 3)], "length_s": 100}
    journal, _ = play_absence(model, DAY_S, bob, cores=Unlinked({}), **changes)

    assert sorted(journal.received) == TEN


# --- the notice


@pytest.mark.parametrize("bob", [SAVER, SAMPLE], ids=["state", "none"])
def test_a_program_that_was_away_for_too_long_gets_one_notice_for_each_room(model, bob):
    bob = replace(bob, rooms=["one", "two", "three"])
    closing = [disrupt("restart", 100, 1)]

    journal, run = play_absence(model, 8 * DAY_S, bob, further=closing, length_s=120)

    assert (journal.received, list_codes(run)) == ([], [[], [NOTICE] * 3])


def test_a_program_gets_the_notice_if_a_full_cache_has_evicted_its_events(model):
    emit = "for (let n = 0; n < 60; n++) await room.emit('said', `${n}`)"
    cores = AgedServers(AccessSettings(), {}, 16_384)

    journal, run = play_absence(model, HOUR_S, emit=emit, cores=cores)

    assert 0 < len(journal.received) < 60
    assert list_codes(run)[1] == [NOTICE]


def test_a_program_that_is_there_gets_no_notice_of_evictions(model):
    talk = Population([PHONE] * 2, every_s=0.5, turns_per_publish=1, arrival_s=1, length_s=100)
    cores = AgedServers(AccessSettings(), {}, 16_384)

    run = model.run(talk, 1, module=MODULE, habit=AS_ADVISED, cores=cores)

    assert list_codes(run) == [[], []]


@pytest.mark.parametrize(("has_disk", "codes"), [(True, []), (False, [NOTICE])])
def test_a_program_that_is_there_is_told_of_a_restart_only_without_a_disk(model, has_disk, codes):
    talk = Population([PHONE] * 2, every_s=5, turns_per_publish=1, arrival_s=1, length_s=100)
    cores = AgedServers(AccessSettings(), {20: RESTART}, keeps_cache=has_disk)

    run = model.run(talk, 1, module=MODULE, habit=AS_ADVISED, cores=cores)

    assert list_codes(run) == [codes, codes]


def test_a_first_visit_gets_no_notice_of_events_that_are_older_than_the_week(model):
    bob = replace(PHONE, start="device.storage.wipe()\n" + CONNECT)

    assert list_codes(play_absence(model, 8 * DAY_S, bob)[1]) == [[], []]


def test_a_room_without_events_gives_no_notice_within_the_week(model):
    assert list_codes(play_absence(model, 6 * DAY_S, emit="")[1]) == [[], []]


# --- the cost


def test_idle_rooms_cost_a_device_no_more_than_with_the_last_release(model):
    def measure_mb(module):
        members = [Member(PORT, [f"room {number}" for number in range(10)])] * 2
        idle = Population(members, arrival_s=1, is_idle=True, length_s=360, metered_s=300)
        run = model.run(idle, 1, module=module, habit=AS_ADVISED)
        return run.journals[0].bytes_per_day / 1e6

    assert measure_mb(MODULE) < 1.05 * measure_mb(RELEASE)


@pytest.mark.long
def test_twenty_plain_peers_carry_only_their_own_rooms(model):
    habit = """
    peer.on('#data', ({ type, subclusterId }) => {
      if (type === 5 && !peer.subclusters.has(subclusterId.toString('base64'))) note('foreign')
    })"""

    run = model.run(make_users(20), 1, habit=habit)

    print(sorted(each.bytes_per_day for each in run.journals))
    assert [each.notes for each in run.journals] == [[]] * 20
    assert sorted(each.bytes_per_day for each in run.journals)[10] < 250e6
