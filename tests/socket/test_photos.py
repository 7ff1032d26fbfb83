"""A large event reaches its reader whole and once, or the reader is told, in virtual time.

Ann is the first member. Her photos count their bytes in a cycle, so a misplaced fragment shows.
"""

from dataclasses import replace
from ipaddress import IPv4Address

import pytest

from srpnode.archive.cores import Arrival
from srpnode.core import codec
from srpnode.core.access_settings import AccessSettings
from tests.socket.days import AgedServers
from tests.socket.scenes import (
    DRAW_ID,
    FROM_SAVED_STATE,
    PHONE,
    SENDER,
    disrupt,
    list_codes,
    list_notes,
    play,
)
from tests.support.lab.model.populations import PORT, Leap, Member
from tests.support.lab.model.runner import RELEASE, Cores
from tests.support.lab.model.watched import read_type

pytestmark = pytest.mark.full

DAY_S = 86_400
FOR_GOOD_S = 10**6
LINE_BYTES = 400  # of the datagram
HOME = Member(PORT)
SAVER = replace(PHONE, start=FROM_SAVED_STATE)
SAMPLE = replace(PHONE, start=DRAW_ID + "return connect(options, entries)")
PHOTOS = f"""{SENDER}
const CYCLE = Buffer.from(Array.from({{ length: 251 }}, (_, at) => at))
const makePhoto = size => Buffer.allocUnsafe(size).fill(CYCLE)
const emitPhoto = (size, options) => room.emit('photo', makePhoto(size), options)
if (!isSender) await room.on('photo', value => {{
  note(makePhoto(value.length).equals(value) ? value.length : 'spoilt')
}})
"""
# In Ann's first start, only the packets with an index from LOST to 100 leave her device.
SEND_THE_START = """
const readIndex = data => Buffer.from(data).readInt32BE(15)
const isLate = data => data[4] === 5 && (readIndex(data) < LOST || readIndex(data) > 100)
if (isSender && isFirstStart) {
  const send = core.socket.send.bind(core.socket)
  core.socket.send = (data, ...to) => isLate(data) ? to.at(-1)() : send(data, ...to)
}
"""


def play_photos(model, habit, cache_bytes=64_000_000, **changes):
    changes = {"cores": Cores({"cache_max_bytes": cache_bytes}), "uptime_s": 60} | changes
    return play(model, PHOTOS + habit, is_idle=True, **changes)


def list_photos(run, member=1):
    return list_notes(run.journals[member])


@pytest.mark.parametrize("size", [1_000_000, pytest.param(8_000_000, marks=pytest.mark.long)])
@pytest.mark.parametrize("member", [HOME, PHONE], ids=["direct", "relayed"])
def test_each_online_reader_downloads_a_photo_once(model, member, size):
    length_s = 12 + size / 300_000

    run = play_photos(
        model, f"at(8, () => emitPhoto({size}))", members=[member] * 3, length_s=length_s
    )

    assert [list_photos(run, each) for each in (1, 2)] == [[size]] * 2
    assert max(each.received_bytes for each in run.journals[1:]) < 1.5 * size
    assert run.errors == []


@pytest.mark.one_version
def test_a_photo_of_8_mb_arrives_days_later(model):
    closings = [disrupt("restart", 40, FOR_GOOD_S), disrupt("restart", 3, 47, member=1)]

    run = play_photos(
        model,
        "at(5, () => emitPhoto(8_000_000))",
        disruptions=closings,
        leaps=[Leap(45, 2 * DAY_S)],
        length_s=85,
    )

    assert (list_photos(run), run.errors) == ([8_000_000], [])
    assert run.journals[1].received_bytes < 1.5 * 8_000_000


@pytest.mark.one_version
@pytest.mark.parametrize("size", [300_000, pytest.param(7_500_000, marks=pytest.mark.long)])
def test_the_photos_of_three_members_at_once_all_arrive(model, size):
    """The small ones overflow a small cache, as the large ones do the real one."""
    habit = f"""
    core.cache.maxSize = Math.min(core.cache.maxSize, {size // 1200})
    if (device.address !== '198.18.101.100') setTimeout(() => emitPhoto({size}), 8000)"""

    run = play_photos(model, habit, members=[PHONE] * 4, length_s=15 + size / 100_000)

    assert (list_photos(run), run.errors) == ([size] * 3, [])


@pytest.mark.one_version
def test_a_line_does_not_wait_behind_a_photo_at_a_reader_with_1_mbit_per_second(model):
    habit = """
    if (!isSender) device.limitRate(1_000_000)
    at(5, () => emitPhoto(1_000_000))
    for (let time = 7; time < 17; time++) at(time, () => room.emit('said', `${Date.now()}`))"""

    run = play_photos(model, habit, length_s=30)

    reader = run.journals[1]
    waits_ms = [
        ms - int(text) for text, ms in zip(reader.received, reader.received_ms, strict=True)
    ]
    assert len(waits_ms) == 10
    assert max(waits_ms) - min(waits_ms) < 500
    assert (list_photos(run), run.errors) == ([1_000_000], [])
    assert reader.received_bytes < 1.5 * 1_000_000


@pytest.mark.one_version
@pytest.mark.parametrize("away_s", [0, DAY_S], ids=["at once", "on the next day"])
def test_missed_lines_do_not_wait_behind_the_photos_before_them(model, away_s):
    """Bob opens the program after 30 s. Each photo takes him about 20 s."""
    habit = """
    if (!isSender) device.limitRate(1_000_000)
    at(5, () => emitPhoto(1_000_000))
    at(12, () => emitMany('first', 70))
    at(16, () => emitPhoto(1_000_001))
    at(23, () => emitMany('second', 3))
    if (!isFirstStart) caughtUp(room).then(() => note('caught up'))"""
    closings = [disrupt("restart", 26, FOR_GOOD_S), disrupt("restart", 3, 27, member=1)]

    run = play_photos(model, habit, disruptions=closings, leaps=[Leap(28, away_s)], length_s=85)

    reader = run.journals[1]
    lines = [f"first {n}" for n in range(70)] + [f"second {n}" for n in range(3)]
    assert (reader.received, run.errors) == (lines, [])
    assert list_photos(run) == [1_000_000, 1_000_001, "caught up"]
    assert reader.notes[0][0] - reader.received_ms[-1] > 6000
    assert reader.received_bytes < 1.5 * 2_000_000 + 73 * LINE_BYTES


class Album(Cores):
    """Stores Ann's photo another 100 times, under other IDs, before her first line."""

    keeps_cache = True

    def __init__(self):
        super().__init__({"cache_max_bytes": 64_000_000})
        self.photo = {}  # the datagrams, by index
        self.stored_bytes = 0

    def step(self, identity, mono_us, wall_ms, datagram):
        if datagram and read_type(datagram[0]) == codec.PUBLISH and not self.stored_bytes:
            data = bytes.fromhex(datagram[0])
            index = codec.decode(data)["index"]
            if index >= 0:
                self.photo[index] = data
            else:
                self._store_copies(datagram[1])
        return super().step(identity, mono_us, wall_ms, datagram)

    def _store_copies(self, address):
        archive = self._disks[0].archive
        archive.settings = replace(archive.settings, max_bytes=1_000_000_000)
        packets = [(data, codec.decode(data)) for _, data in sorted(self.photo.items())]
        for number in range(1, 101):
            copies = [Arrival(0, int(IPv4Address(address)), rename(*it, number)) for it in packets]
            archive.submit(lambda store, new=copies: store.add(new, store.clock.now_s()))
            archive.write()
        self.stored_bytes = sum(map(len, self._disks[0].list_packets()))


def rename(data, packet, number):
    ids = {packet[name] for name in ("packet_id", "previous_id", "next_id")}
    for old in (each for each in ids if len(each) == 32):
        data = data.replace(old, bytes([old[0] ^ number]) + old[1:])
    return data


@pytest.mark.long
@pytest.mark.one_version
def test_the_lines_behind_100_mb_of_photos_arrive_within_seconds_of_a_first_visit(model):
    """Bob comes after 30 s and a day. The photos would take him a quarter of an hour."""
    bob = replace(PHONE, start="device.storage.wipe()\nreturn connect(options, entries)")
    habit = """
    if (!isSender) device.limitRate(1_000_000)
    at(5, () => emitPhoto(1_000_000))
    at(20, () => emitMany('line', 20))"""
    closings = [disrupt("restart", 26, FOR_GOOD_S), disrupt("restart", 3, 27, member=1)]
    changes = {"cores": Album(), "disruptions": closings, "leaps": [Leap(28, DAY_S)]}

    run = play_photos(model, habit, members=[PHONE, bob], length_s=60, **changes)

    reader = run.journals[1]
    assert changes["cores"].stored_bytes > 100_000_000
    assert (reader.received, run.errors) == ([f"line {n}" for n in range(20)], [])
    assert (reader.received_ms[-1] - run.start_ms) / 1000 - DAY_S - 30 < 10


@pytest.mark.parametrize(
    ("reader", "lost"),
    [(SAMPLE, 0), (PHONE, 0), (SAVER, 0), (PHONE, 1), (PHONE, 20)],
    ids=["new ID", "kept ID", "state", "without the head", "without the start"],
)
def test_a_reader_who_looks_while_the_sender_has_closed_amid_a_photo_gets_it_later(
    model, reader, lost
):
    """Bob looks after half a day, and after a day and a half. Ann is back after a day."""
    closings = [
        disrupt("restart", 10, 25),
        disrupt("restart", 3, 17, member=1),
        disrupt("restart", 27, 23, member=1),
        disrupt("restart", 57, 5, member=1),
    ]
    leaps = [Leap(at_s, DAY_S // 2) for at_s in (15, 30, 47, 60)]

    run = play_photos(
        model,
        SEND_THE_START.replace("LOST", str(lost)) + "at(8, () => emitPhoto(200_000))",
        members=[PHONE, reader],
        disruptions=closings,
        leaps=leaps,
        length_s=70,
    )

    assert (list_photos(run), list_codes(run)[1]) == ([200_000], [])


@pytest.mark.one_version
@pytest.mark.parametrize("login", ["", DRAW_ID], ids=["kept ID", "new ID"])
def test_a_restarted_sender_gets_its_own_photo_without_downloading_it(model, login):
    ann = replace(PHONE, start=login + "return connect(options, entries, { replay: true })")
    habit = """
    if (isSender && !isFirstStart) {
      await room.on('photo', value => note(makePhoto(1_000_000).equals(value)))
    }
    at(8, () => emitPhoto(1_000_000))"""
    mishaps = [disrupt("disconnect", 5, 10), disrupt("restart", 12, 5)]

    run = play_photos(model, habit, members=[ann, PHONE], disruptions=mishaps, length_s=60)

    assert (list_photos(run, 0), list_photos(run), run.errors) == ([True], [1_000_000], [])
    assert run.journals[0].received_bytes < 400_000  # pongs, listings, and the first fragments


@pytest.mark.one_version
def test_a_reader_whose_photo_the_server_evicts_meanwhile_gets_the_notice(model):
    habit = "if (!isSender) device.limitRate(500_000)\nat(35, () => emitPhoto(600_000))"
    cores = AgedServers(AccessSettings(), {}, 200_000)

    run = play_photos(model, habit, cores=cores, length_s=160)

    assert (list_photos(run), list_codes(run)[1]) == ([], ["events_missed"])


@pytest.mark.parametrize(("ttl_s", "expected"), [(12, []), (40, [300_000])])
def test_a_photo_arrives_only_if_its_last_fragment_comes_within_its_ttl(model, ttl_s, expected):
    """Bob's line needs about 15 s for the photo."""
    habit = f"""
    if (!isSender) device.limitRate(250_000, 1000)
    at(5, () => emitPhoto(300_000, {{ ttl: {1000 * ttl_s} }}))"""

    run = play_photos(model, habit, length_s=60)

    assert list_photos(run) == expected


def test_a_room_with_the_released_module_and_a_plain_peer_shares_photos(model):
    """A plain peer of 0.5.4 spoils room.emit(), and gets its own large event in parts."""
    members = [PHONE, replace(PHONE, module=RELEASE), replace(PHONE, module=False), PHONE]
    habit = """
    const sizes = { 100: 100_000, 101: 100_001, 102: 100_002 }
    const size = sizes[device.address.split('.')[2]]
    options.sharedKey = sharedKey
    const emitter = module ? room : peer
    if (size) setTimeout(() => emitter.emit('photo', makePhoto(size)), 8000)"""

    run = play_photos(model, habit, members=members, length_s=70)

    assert {100_000, 100_001} <= set(list_photos(run, 2))
    for member in (1, 3):
        assert sorted(list_photos(run, member)) == [100_000, 100_001, 100_002]


def test_several_large_direct_messages_arrive_whole(model):
    habit = """
    room.on('#join', member => {
      for (const size of [500_000, 500_001]) at(5, () => member.emit('photo', makePhoto(size)))
    })"""

    run = play_photos(model, habit, members=[HOME] * 2, length_s=40)

    assert (sorted(list_photos(run)), run.errors) == ([500_000, 500_001], [])


# --- full tables and bad input

# Such packets would take long to send, so this hands them to the peer as if they had arrived.
RECEIVE = """
const [template] = await room.emit('other', 'x')
const makeId = number => Buffer.from(`${number}`.padEnd(32))
let serial = 0
function receive(head, index, message) {
  const packetId = makeId(index === 0 ? head : `f${(serial++).toString(36)}`)
  const fields = { packetId, previousId: makeId(head), index, message, hops: 16 }
  return core._onPublish(Object.assign(template.copy(), fields), 1, '198.18.0.1')
}
"""


def test_too_many_unfinished_events_cost_no_later_photo(model):
    habit = f"""
    if (!isSender) setTimeout(async () => {{ {RECEIVE}
      for (let head = 0; head < 7; head++) {{
        await receive(head, 0, {{ indexes: 7800, size: 7_900_000, meta: {{}} }})
        for (let index = 1; index < 7800; index++) await receive(head, index, template.message)
        await sleep(0.01)
      }}
    }}, 3000)
    at(8, () => emitPhoto(100_000))"""

    run = play_photos(model, habit, length_s=12)

    assert (list_photos(run), list_codes(run)[1]) == ([100_000], [])


def test_a_damaged_head_does_no_harm(model):
    habit = f"""
    if (!isSender) setTimeout(async () => {{ {RECEIVE}
      const heads = [
        null,
        Buffer.from('no JSON'),
        {{ indexes: 0, size: 1, meta: {{}} }},
        {{ indexes: 1, size: 2 ** 40, meta: {{}} }},
        {{ indexes: 1, size: 10, meta: null }}
      ]
      for (const [head, content] of heads.entries()) {{
        await receive(head, 0, content)
        await receive(head, 1, template.message)
      }}
    }}, 3000)
    at(8, () => emitPhoto(3000))"""

    run = play_photos(model, habit, length_s=12)

    assert (list_photos(run), run.errors) == ([3000], [])
