"""A returning reader gets each event once, and caughtUp() tells when, in virtual time.

Ann emits and quits for good. Bob has closed the program before, and opens it after a leap.
"""

from collections import Counter
from dataclasses import replace

import pytest

from tests.socket.scenes import (
    DRAW_ID,
    FROM_SAVED_STATE,
    MODULE,
    PAIR,
    PHONE,
    SENDER,
    disrupt,
    list_notes,
    play,
)
from tests.support.lab.model.populations import PORT, Leap, Member, Outage
from tests.support.lab.model.runner import RELEASE, Cores

pytestmark = [pytest.mark.full, pytest.mark.one_version]

DAY_S = 86_400
FOR_GOOD_S = 10**6
OPENS_S = 30
STARTS = "device.starts = (device.starts ?? 0) + 1\n"
CONNECT = "return connect(options, entries)"
KEEP_KEYS = "options.signingKeys = await Encryption.createKeyPair('bob')\n"
EVENTS = [f"event {number}" for number in range(15)]
EMIT = "at(8, () => emitMany('event', 15))\n"
NOTE_OUTCOME = "const noteOutcome = wait => wait.then(() => note('resolved'), e => note(e.code))\n"


def play_return(model, habit, bob=PHONE, further=(), **changes):
    closings = [disrupt("restart", 20, FOR_GOOD_S), disrupt("restart", 5, OPENS_S - 5, member=1)]
    closings += [replace(each, member=1) for each in further]
    scene = {"disruptions": closings, "leaps": [Leap(25, DAY_S)], "length_s": 40} | changes
    return play(model, SENDER + habit, members=[PHONE, bob], uptime_s=60, is_idle=True, **scene)


# --- caughtUp()


def test_caught_up_resolves_after_the_handlers_have_got_all_missed_events(model):
    habit = """
    at(8, () => emitMany('event', 150).then(() => room.emit('said', 'x'.repeat(100_000))))
    let count = 0
    await room.on('said', () => count++)
    caughtUp(room).then(() => note(count))"""

    run = play_return(model, habit)

    bob = run.journals[1]
    assert list_notes(bob) == [0, 151]
    assert bob.notes[-1][0] - bob.received_ms[-1] < 500


def test_a_later_call_waits_for_an_event_that_was_lost_unnoticed(model):
    habit = """
    at(8, () => room.emit('said', 'lost'))
    let count = 0
    await room.on('said', () => count++)
    if (!isSender) setTimeout(() => caughtUp(room).then(() => note(count)), 14_000)"""
    cut = disrupt("cut", 5, 7, member=1)

    run = play(model, SENDER + habit, disruptions=[cut], uptime_s=60, is_idle=True, length_s=16)

    assert list_notes(run.journals[1]) == [1]


@pytest.mark.parametrize("kind", ["disconnect", "cut"])
def test_caught_up_waits_through_an_outage(model, kind):
    habit = NOTE_OUTCOME + "setTimeout(() => noteOutcome(caughtUp(room)), 8000)"
    scene = {"members": [PHONE], "uptime_s": 60, "is_idle": True, "length_s": 110}

    run = play(model, habit, disruptions=[disrupt(kind, 5, 60)], **scene)

    [(at_ms, outcome)] = run.journals[0].notes
    assert outcome == "resolved"
    assert 65 < (at_ms - run.start_ms) / 1000 < 100


def test_caught_up_rejects_when_the_peer_closes_and_afterwards(model):
    habit = """
    for (const ms of [8000, 12_000]) setTimeout(() => noteOutcome(caughtUp(room)), ms)
    setTimeout(() => core.close(), 10_000)"""
    scene = {"members": [PHONE], "disruptions": [disrupt("cut", 5, 60)], "is_idle": True}

    run = play(model, NOTE_OUTCOME + habit, **scene)

    assert list_notes(run.journals[0]) == ["closed", "closed"]


def test_caught_up_rejects_with_servers_that_have_no_pages(model):
    habit = NOTE_OUTCOME + "noteOutcome(caughtUp(room))"
    scene = replace(PAIR, members=[PHONE], is_idle=True, length_s=10)

    run = model.run(scene, 1, "reference", module=MODULE, habit=habit)

    assert list_notes(run.journals[0]) == ["unsupported"]


def test_caught_up_says_what_it_needs(model):
    habit = "caughtUp(peer).catch(error => note(String(error)))"

    run = play(model, habit, members=[PHONE], is_idle=True, length_s=1)

    assert list_notes(run.journals[0]) == [
        "TypeError: caughtUp() needs the room that `await subcluster()` returns"
    ]


# --- much to read


class OffBeat(Cores):
    """Its wall clock's seconds begin apart from those of its uptime, as on a real server."""

    def start(self, entries, mono_us, wall_ms):
        super().start(entries, mono_us, wall_ms + 500)

    def age(self, packets, mono_us, wall_ms):
        super().age(packets, mono_us, wall_ms + 500)

    def step(self, identity, mono_us, wall_ms, datagram):
        return super().step(identity, mono_us, wall_ms + 500, datagram)


@pytest.mark.long
def test_a_member_that_returns_to_more_packets_than_it_remembers_gets_each_once(model):
    """The packets are dated before Bob's first start, so that start must leave no visit."""
    bob = replace(PHONE, start="device.storage.wipe()\n" + CONNECT)
    habit = """
    const ids = []
    await room.on('aged', (_, { packetId }) => void ids.push(packetId.toString('hex')))
    if (!isFirstStart) caughtUp(room).then(() => note([ids.length, new Set(ids).size]))"""
    closings = [disrupt("restart", 1, FOR_GOOD_S), disrupt("restart", 1, 1, member=1)]
    cores = OffBeat({"cache_max_bytes": 128_000_000})
    aged = {"members": [PHONE, bob], "aged_hours": 0.05, "every_s": 0.0036, "turns_per_publish": 1}

    run = play(
        model, SENDER + habit, cores=cores, disruptions=closings, is_idle=True, length_s=420, **aged
    )

    held = cores.nodes[0].counters()["cache_inserted"]
    assert held > 99_000
    assert list_notes(run.journals[1]) == [[held, held]]


def test_catching_up_opens_each_event_once(model):
    """Opening and verifying are most of its cost, which only the peer's internals show."""
    habit = """
    const opened = []
    const open = core.encryption.open.bind(core.encryption)
    core.encryption.open = (...values) => opened.push(0) && open(...values)
    if (!isFirstStart) caughtUp(room).then(() => note(opened.length))"""

    run = play_return(model, EMIT + habit)

    assert list_notes(run.journals[1]) == [len(EVENTS)]


# --- a room that the program opens late


@pytest.mark.parametrize("way", ["cached", "evicted", "in a saved state"])
def test_a_room_that_is_opened_after_an_outage_gets_what_the_peer_has_carried(model, way):
    """Without a server, Ann gives Bob the events of a room that he has not opened yet."""
    habit = f"""
    if ({str(way == "evicted").lower()}) core.cache.maxSize = 4
    const sharedKey = await Encryption.createSharedKey('second')
    const second = isSender && (await peer.subcluster({{ sharedKey }}))
    for (const size of [1, 2, 3000]) at(85, () => second.emit('x', 'x'.repeat(size)))
    if (!isSender) setTimeout(async () => {{
      const opened = await peer.subcluster({{ sharedKey }})
      opened.on('x', value => note(value.length))
    }}, isFirstStart ? 140_000 : 5000)"""
    members = [Member(PORT), Member(PORT, start=FROM_SAVED_STATE)]
    restarts = [disrupt("restart", 135, member=1)] * (way == "in a saved state")
    scene = {"outages": [Outage(0, 15, 95)], "disruptions": restarts, "length_s": 150}

    run = play(model, SENDER + habit, members=members, is_idle=True, **scene)

    assert sorted(list_notes(run.journals[1])) == [1, 2, 3000]


# --- two users of a tablet


USER = "['bob', 'cy', 'bob', 'cy', 'bob'][device.starts - 1]"
KEYS = {
    "seeded": f"options.signingKeys = await Encryption.createKeyPair({USER})\n",
    "stored": f"""
    const keys = (device.keys ??= {{}})
    options.signingKeys = keys[{USER}] ??= await Encryption.createKeyPair()
    """,
}


@pytest.mark.parametrize("peer_id", [DRAW_ID, ""], ids=["new IDs", "one ID"])
@pytest.mark.parametrize("keys", KEYS.values(), ids=KEYS)
def test_each_user_with_signing_keys_of_their_own_gets_each_event_once(model, keys, peer_id):
    """Both users have been there before the events."""
    bob = replace(PHONE, start=STARTS + peer_id + keys + CONNECT)
    habit = "at(14, () => emitMany('event', 15))\nroom.on('said', () => note(device.starts))"
    closings = [disrupt("restart", 20, FOR_GOOD_S), disrupt("restart", 5, 0, member=1)]
    closings += [disrupt("restart", *each, member=1) for each in [(11, 19), (36, 0), (43, 0)]]

    run = play_return(model, habit, bob, disruptions=closings, length_s=50)

    assert Counter(list_notes(run.journals[1])) == {3: 15, 4: 15}


# --- what the last release has stored


@pytest.mark.parametrize(
    "start",
    [
        FROM_SAVED_STATE,
        CONNECT,
        DRAW_ID + CONNECT,
        DRAW_ID + KEEP_KEYS + CONNECT,
        KEEP_KEYS + CONNECT,
    ],
    ids=["state", "kept ID", "new ID", "kept keys", "both kept"],
)
def test_a_visit_of_the_last_release_counts_after_the_upgrade(model, start):
    bob = replace(PHONE, start=start, module=[RELEASE, RELEASE, MODULE, MODULE])
    further = [disrupt("restart", 36, 1), disrupt("restart", 43, 1)]

    run = play_return(model, EMIT, bob, further, length_s=50)

    assert run.journals[1].received == EVENTS


def test_a_photo_that_is_unfinished_in_a_state_of_the_last_release_arrives(model):
    bob = replace(PHONE, start=STARTS + FROM_SAVED_STATE, module=[RELEASE, RELEASE, MODULE])
    habit = """
    at(8, () => room.emit('photo', 'x'.repeat(200_000)))
    const onPublish = core._onPublish
    const loseTheRest = (packet, ...rest) => packet.index > 100 || onPublish(packet, ...rest)
    if (device.starts === 2) core._onPublish = loseTheRest
    if (!isSender) room.on('photo', value => note([device.starts, value.length]))"""

    run = play_return(model, habit, bob, [disrupt("restart", 38, 1)], length_s=45)

    assert list_notes(run.journals[1]) == [[3, 200_000]]
