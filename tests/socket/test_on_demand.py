"""Photos come when the user wants them, and never hide a line, in virtual time."""

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.cases import combine
from tests.socket.days import AgedServers
from tests.socket.gallery import PHOTO_BYTES, list_figures, list_said, play_gallery
from tests.socket.scenes import RESTART, SETTLED_S, disrupt, list_notes
from tests.socket.troubles import READ_ONLY, BadDisk, TroubledServers
from tests.socket.visits import DAY_S, FOR_GOOD_S
from tests.support.lab.model.populations import PORT, Leap, Outage
from tests.support.lab.model.runner import RELEASE

pytestmark = pytest.mark.full

MBIT = "device.limitRate(1_000_000)"
FAR = "device.delayMs = 50\n"  # a round trip of 100 ms
SERVERS = {"one server": 1, "one of two fails": 2}
HOMES = {"sender": {"nat": PORT}, "reader": {"nat": PORT}}
ONE_PHOTO = "at(8, () => emitPhoto(7))"
UPLOAD_S = 2  # for each photo


def fail_first(servers, at_s):
    return {"servers": servers, "outages": [Outage(0, at_s)] * (servers > 1)}


def stay_away(*spans_s):
    """Bob quits at the first second of each pair, and starts at the second."""
    return [disrupt("restart", from_s, until_s - from_s, member=1) for from_s, until_s in spans_s]


# --- the members of a sports club


@combine(["one server-3", "one of two fails-3"], servers=SERVERS, photos=[3, 60])
def test_after_the_photos_each_daily_look_shows_its_line_within_two_seconds(model, servers, photos):
    fetches_s = 10 + UPLOAD_S * photos
    looks_s = [fetches_s + 10 + 2 * photos + 10 * day for day in range(3)]
    ann = f"at(6, () => emitPhotos({photos}))\n"
    ann += "".join(f"at({at_s - 3}, () => room.emit('line', 'hi'))\n" for at_s in looks_s)
    bob = """showPhotos()
    room.on('line', async () => measure('line', Date.now() - startMs))
    if (start > 1) after(3, () => measure('requests', requests))"""
    changes = fail_first(servers, looks_s[1] - 6) | {
        "further": stay_away(*((at_s - 5, at_s) for at_s in looks_s)),
        "leaps": [Leap(at_s - 4.5, 7200) for at_s in looks_s],
        "length_s": looks_s[-1] + 4,
    }

    run = play_gallery(model, ann, bob, [fetches_s], line=FAR, **changes)

    assert list_said(run) == {1: list(range(photos))}
    assert [ms < 2000 for ms in list_figures(run, "line")] == [True] * 3
    assert max(list_figures(run, "requests")) <= 5


@combine(
    ["one server-4-on demand", "one of two fails-4-no handler"],
    servers=SERVERS,
    photos=[4, 60],
    handler={"on demand": "showTiles()", "no handler": ""},
)
def test_a_member_that_never_opens_the_gallery_pays_little(model, servers, photos, handler):
    first_s = 10 + UPLOAD_S * photos
    starts_s = range(first_s, first_s + 120, 20)
    bob = f"{handler}\nif (start) noteCaughtUp()\nif (start === 6) measure('tiles', tiles.length)"
    bob += "\nif (start === 1) measure('bytes before', startBytes)"
    changes = fail_first(servers, first_s + 30) | {"length_s": first_s + 110}
    changes["further"] = [disrupt("restart", first_s - 1, FOR_GOOD_S)]

    run = play_gallery(model, f"at(8, () => emitPhotos({photos}))", bob, starts_s, **changes)

    assert list_said(run) == {start: ["caught up"] for start in range(1, 7)}
    assert list_figures(run, "tiles") == [photos if handler else 0]
    visits_bytes = run.journals[1].received_bytes - list_figures(run, "bytes before")[0]
    assert visits_bytes < 70_000 * servers + 10_000 + 3500 * photos


@combine(["one server", "one of two fails"], servers=SERVERS)
def test_each_short_visit_on_a_slow_line_continues_the_last(model, servers):
    """Each photo needs 11 s of the line, and each visit has 10 s."""
    second = "await peer.subcluster({ sharedKey: await Encryption.createSharedKey('second') })"
    ann = f"""const second = {second}
    at(6, () => emitPhotos(1).then(() => emitPhoto(1, undefined, second)))"""
    bob = f"showPhotos(); showPhotos({second})\nafter(9, () => measure('stored', countStored()))"
    changes = fail_first(servers, 24) | {"further": [disrupt("restart", 14, FOR_GOOD_S)]}

    run = play_gallery(
        model, ann, bob, range(15, 65, 10), line=FAR + "device.limitRate(300_000)", **changes
    )

    assert [each for said in list_said(run).values() for each in said] == [0, 1]
    assert run.journals[1].received_bytes < 2 * 2 * PHOTO_BYTES
    assert list_figures(run, "stored")[-1] == 0


@combine(["one server-0", "one of two fails-0.05"], servers=SERVERS, loss=[0, 0.05])
def test_a_download_of_1_mb_fills_a_line_of_1_mbit_and_holds_up_no_line(model, servers, loss):
    ann = """at(5, () => emitPhoto(7, 1_000_000))
    for (let n = 0; n < 8; n++) at(17 + n, () => room.emit('line', `${Date.now()}`))"""
    bob = f"""showTiles()
    room.on('line', async value => measure('line', Date.now() - value))
    after(15, async () => {{
      const [calledMs, shares] = [Date.now(), []]
      device.loss = {loss}
      say(await open(tiles[0], {{ onProgress: share => shares.push(share) }}))
      measure('seconds', (Date.now() - calledMs) / 1000)
      measure('shares', shares)
    }})"""

    run = play_gallery(model, ann, bob, (), line=FAR + MBIT, length_s=38, **fail_first(servers, 19))

    [seconds], [shares] = list_figures(run, "seconds"), list_figures(run, "shares")
    assert list_said(run) == {0: [7]}
    assert seconds < (20 if loss else 12) + 3 * (servers > 1 and not loss)
    assert (shares == sorted(shares), len(shares) > 50, shares[-1]) == (True, True, 1)
    assert len(list_figures(run, "line")) == 8
    assert loss or servers > 1 or max(list_figures(run, "line")) < 400


@pytest.mark.long
@pytest.mark.one_version
def test_a_newcomer_to_200_photos_has_the_newest_line_within_nine_seconds(model):
    ann = "at(8, () => emitPhotos(200, 70_000).then(() => room.emit('line', 'newest')))"
    bob = (
        "showTiles(); room.on('line', () => measure('line', [Date.now() - startMs, tiles.length]))"
    )

    run = play_gallery(model, ann, bob, [260], line=FAR + MBIT)

    [(ms, tiles)] = list_figures(run, "line")
    assert (ms < 9000, tiles) == (True, 200)


# --- the announcement


@pytest.mark.parametrize("paths", [{}, HOMES], ids=["relayed", "direct"])
def test_a_live_photo_costs_only_its_announcement_until_the_program_asks(model, paths):
    bob = """showTiles()
    let packets = 0
    peer.on('#data', ({ type }) => (packets += type === 5))
    after(15, async () => {
      const [{ size, meta, bytes }] = tiles
      say([packets <= 8, size, meta.n, meta.preview.length, bytes])
      say([await open(tiles[0]), tiles.length])
    })"""

    run = play_gallery(model, ONE_PHOTO, bob, (), **paths)

    assert list_said(run) == {0: [[True, PHOTO_BYTES, 7, 600, None], [7, 1]]}
    assert run.errors == []


@pytest.mark.one_version
def test_a_small_event_comes_with_its_bytes_and_can_be_downloaded_too(model):
    ann = "at(8, () => emitPhoto(1, 50_000).then(() => room.emit('photo', makePhoto(2, 10))))"
    bob = """showTiles()
    for (const tile of start === 2 ? tiles : [])
      say([describe(tile.bytes), tile.size, await open(tile)])"""

    run = play_gallery(model, ann, bob, (15, 20))

    assert list_said(run) == {2: [[1, 50_000, 1], [2, 10, 2]]}


@pytest.mark.one_version
@pytest.mark.parametrize(
    ("other", "sender"),
    [("room.on('photo', () => {})", {}), ("", {"module": RELEASE})],
    ids=["a plain handler", "the last release"],
)
def test_the_bytes_come_at_once_beside(model, other, sender):
    bob = f"showTiles(); {other}\nafter(15, () => say(tiles.map(each => describe(each.bytes))))"

    assert list_said(play_gallery(model, ONE_PHOTO, bob, (), sender=sender)) == {0: [[7]]}


@pytest.mark.one_version
def test_a_gallery_that_opens_in_a_later_start_gets_the_announcements_in_order(model):
    bob = """if (start === 2) showTiles()
    if (start === 2) after(4, () => say(tiles.map(({ meta, bytes }) => [meta.n, bytes])))"""

    run = play_gallery(model, "at(6, () => emitPhotos(3, 70_000))", bob, (15, 20))

    assert list_said(run) == {2: [[[0, None], [1, None], [2, None]]]}
    assert run.journals[1].received_bytes < 100_000


@pytest.mark.one_version
def test_a_handler_takes_only_its_own_name_on_demand_and_also_once(model):
    ann = "at(8, () => emitPhoto(1, 70_000).then(() => room.emit('map', makePhoto(2, 70_000))))"
    bob = """const handler = bytes => say(bytes && describe(bytes))
    room.once('photo', handler, { onDemand: true })
    room.on('map', handler)"""

    assert list_said(play_gallery(model, ann, bob, ())) == {0: [None, 2]}


@pytest.mark.one_version
def test_while_no_server_responds_a_member_gets_the_whole_photo_directly(model):
    """The gallery gets the bytes too, because no server could serve its later download."""
    bob = """showTiles()
    after(30, () => say(tiles.map(({ bytes }) => bytes && describe(bytes))))
    room.on('map', bytes => say(describe(bytes)))"""
    ann = "at(20, () => emitPhoto(1, 70_000).then(() => room.emit('map', makePhoto(2, 70_000))))"

    run = play_gallery(model, ann, bob, (), outages=[Outage(0, 15)], length_s=35, **HOMES)

    assert list_said(run) == {0: [2, [1]]}


# --- download()


@pytest.mark.one_version
def test_a_call_goes_before_the_photos_of_a_plain_handler(model):
    ann = "at(6, () => room.emit('map', makePhoto(9, 100_000)).then(() => emitPhotos(2)))"
    bob = """showPhotos()
    room.on('map', (_, tile) => after(2, () => open(tile).then(say)), { onDemand: true })"""

    run = play_gallery(model, ann, bob, (15,), line=MBIT, length_s=26)

    assert list_said(run) == {1: [9, 0, 1]}


@pytest.mark.one_version
def test_a_download_waits_for_an_interrupted_upload(model):
    ann = f"at(7, () => {MBIT})\n{ONE_PHOTO}"
    bob = """room.on('photo', (_, tile) => open(tile).then(say), { onDemand: true })
    after(20, noteCaughtUp)"""

    run = play_gallery(model, ann, bob, (), further=[disrupt("restart", 9, 60)], length_s=105)

    assert list_said(run) == {0: ["caught up", 7]}


@pytest.mark.one_version
def test_a_cancelled_download_stops_and_leaves_nothing_stored(model):
    bob = """showTiles()
    after(15, async () => {
      const controller = new AbortController()
      after(1.5, () => say(countStored() > 0) && controller.abort())
      say(await open(tiles[0], { signal: controller.signal }))
      await sleep(1)
      const bytes = device.receivedBytes
      await sleep(3)
      say([device.receivedBytes - bytes < 5000, countStored()])
      say([await open(tiles[0], { signal: controller.signal }), await open(tiles[0])])
    })"""

    run = play_gallery(model, ONE_PHOTO, bob, (), line=MBIT, length_s=26)

    assert list_said(run) == {0: [True, "AbortError", [True, 0], ["AbortError", 7]]}


@pytest.mark.one_version
@pytest.mark.parametrize(
    ("trouble", "most"),
    [
        ("", 1.0),
        ("indexedDB.isStalled = true", 1.6),
        ("for (const it of indexedDB.tables.get('fragments').values()) it.bytes[900] ^= 1", 2.5),
    ],
    ids=["sound", "stalled", "damaged"],
)
def test_a_download_continues_in_the_next_start(model, trouble, most):
    bob = """showTiles()
    if (start === 1) after(2, () => open(tiles[0]))
    if (start === 2) {
      say(await open(tiles[0]))
      measure('bytes', device.receivedBytes - startBytes)
    }"""
    line = f"{MBIT}\nif (device.starts === 2) {{ {trouble} }}"

    run = play_gallery(model, ONE_PHOTO, bob, (15, 19.6), line=line, length_s=30)

    assert list_said(run) == {2: [7]}
    assert list_figures(run, "bytes")[0] < most * PHOTO_BYTES


@pytest.mark.one_version
def test_stored_fragments_have_a_limit_and_an_end(model):
    line = """if (device.starts === 1) for (const [serial, days] of [9, 3, 2, 1, 0].entries()) {
      const label = { name: `${days}`, atMs: Date.now() - days * 86_400_000, serial }
      const count = days === 9 ? 1 : 7000
      indexedDB.tables.get('fragments').set(JSON.stringify({ ...label, count }), {})
    }"""
    bob = """const listNames = () => [...indexedDB.tables.get('fragments').keys()].map(JSON.parse)
    if (start) after(3, () => say(listNames().map(each => each.name)))"""

    assert list_said(play_gallery(model, "", bob, (6,), line=line)) == {1: [["2", "1", "0"]]}


@pytest.mark.one_version
def test_a_download_rejects_with_a_clear_code(model):
    bob = """showTiles()
    if (start === 2) {
      const [{ id }] = tiles
      say(await open({ id: id.slice(0, -1) + (id.endsWith('0') ? '1' : '0') }))
      await download(room, 'photo').catch(error => say(String(error)))
      await download(peer, id).catch(error => say(String(error)))
    }
    if (start === 3) {
      say(await open(tiles[0]))
      const pending = open(tiles[0])
      core.close()
      say([await pending, await open(tiles[0])])
    }"""
    changes = {"leaps": [Leap(29, 8 * DAY_S)], "further": [disrupt("restart", 14, FOR_GOOD_S)]}

    run = play_gallery(model, "at(8, () => emitPhoto(7, 70_000))", bob, (15, 20, 30), **changes)

    assert list_said(run) == {
        2: [
            "damaged",
            "TypeError: download() needs the `id` that an event's handler gets",
            "TypeError: download() needs the room that `await subcluster()` returns",
        ],
        3: ["gone", ["closed", "closed"]],
    }


@pytest.mark.one_version
def test_a_photo_is_not_gone_while_the_only_server_that_has_it_is_silent(model):
    bob = """showTiles()
    if (start === 2) for (const s of [0, 70]) after(s, async () => say(await open(tiles[0])))"""
    changes = {
        "servers": 2,
        "outages": [Outage(1, 0, 24), Outage(0, 22, 230)],
        "further": [disrupt("restart", 14, FOR_GOOD_S)],
        "length_s": 280,
    }

    run = play_gallery(model, "at(8, () => emitPhoto(7, 70_000))", bob, (15, 200), **changes)

    assert list_said(run) == {2: ["unavailable", 7]}


@pytest.mark.one_version
def test_the_sender_downloads_its_unsent_photo_without_a_server(model):
    bob = """showTiles()
    if (!start) after(3, () => {
      device.isOffline = true
      room.emit('photo', makePhoto(5, 70_000))
    })
    if (start) after(2, async () => say(await open(tiles[0])))"""

    assert list_said(play_gallery(model, "", bob, (6,))) == {1: [5]}


# --- losses and mishaps


@pytest.mark.one_version
def test_owed_photos_that_the_server_no_longer_has_give_one_notice(model):
    ann = "at(6, () => emitPhotos(3, 70_000))\nat(23, () => room.emit('line', 'lost too'))"
    bob = "if (start >= 2) { showPhotos(); noteCaughtUp() }"
    changes = {"further": stay_away((20, 30), (40, 40)), "leaps": [Leap(28, 8 * DAY_S)]}

    run = play_gallery(model, ann, bob, (15,), length_s=45, **changes)

    assert list_said(run) == {2: ["notice", "caught up"], 3: ["caught up"]}


@pytest.mark.one_version
@combine(
    ["quits-8 days", "sleeps-6 days", "sleeps-just over a week"],
    sender=["quits", "sleeps"],
    pause_s={"6 days": 6 * DAY_S, "just over a week": 7 * DAY_S + 1800, "8 days": 8 * DAY_S},
)
def test_a_sender_is_told_if_its_upload_has_paused_beyond_the_week(model, sender, pause_s):
    ann = """peer.on('#error', ({ code }) => code === 'unconfirmed' && note('#error'))
    const report = subject => sent(subject).then(() => note('sent'), ({ code }) => note(code))
    device.isOffline = false
    if (!isFirstStart) report(peer)
    at(7, () => device.limitRate(300_000))
    at(8, () => report(emitPhoto(7, 100_000)))
    at(10, () => (device.isOffline = true))
    at(17, () => (device.isOffline = false))"""
    further = [disrupt("restart", 12, 5)] if sender == "quits" else []
    changes = {"leaps": [Leap(14, pause_s)], "further": further}

    run = play_gallery(model, ann, "showPhotos()", (30,), **changes)

    is_in_time = pause_s < 7 * DAY_S
    assert list_notes(run.journals[0]) == (["sent"] if is_in_time else ["unconfirmed", "#error"])
    assert (7 in list_said(run)[1]) == is_in_time


@pytest.mark.one_version
def test_a_live_photo_arrives_while_the_disk_of_the_server_fails(model):
    cores = TroubledServers(60, [], None, BadDisk(READ_ONLY, 0, 3, 1000))

    run = play_gallery(
        model, "at(10, () => emitPhoto(7, 100_000))", "showPhotos()", (), cores=cores
    )

    assert list_said(run) == {0: [7]}


@pytest.mark.one_version
@pytest.mark.parametrize("starts_s", [(12,), (12, 39)], ids=["in that start", "in the next"])
def test_a_member_returns_to_the_archive_once_its_disk_works_again(model, starts_s):
    """While the disk fails, the archive's last page has a cursor that leads into the cache."""
    cores = TroubledServers(60, [], None, BadDisk(READ_ONLY, 0, 3, 17))
    bob = f"""hear('line')
    if (start === {len(starts_s)}) after({40 - starts_s[-1]}, noteCaughtUp)"""

    run = play_gallery(
        model, "at(8, () => room.emit('line', 'hi'))", bob, starts_s, cores=cores, length_s=45
    )

    assert [each for said in list_said(run).values() for each in said] == ["hi", "caught up"]


# --- what a start costs


@pytest.mark.one_version
@pytest.mark.parametrize(("restarts", "listings"), [(False, [1, 2]), (True, [4, 5, 6])])
def test_a_start_with_nothing_new_lists_the_last_hours_only_after_a_restart(
    model, restarts, listings
):
    ann = "at(6, async () => { for (let n = 0; n < 200; n++) await room.emit('line', `${n}`) })"
    bob = "room.on('line', async () => {})\nif (start === 2) after(5, () => say(requests))"
    cores = AgedServers(AccessSettings(), {60 + 22: RESTART} if restarts else {}, keeps_cache=True)
    changes = {"further": [disrupt("restart", 14, FOR_GOOD_S), *stay_away((20, 26))]}

    run = play_gallery(model, ann, bob, (15,), cores=cores, length_s=32, **changes)

    assert list_said(run)[2][0] in listings


@pytest.mark.one_version
def test_an_event_that_always_fails_costs_each_start_a_few_requests(model):
    ann = """at(7, () => room.emit('line', 'poison'))
    at(8, async () => { for (let n = 0; n < 300; n++) await room.emit('line', `${n}`) })"""
    bob = """room.on('line', async value => {
      if (String(value) !== 'poison') return
      say('poison')
      throw new Error('of a handler')
    })
    if (start > 1) after(4, () => measure('requests', requests))"""
    changes = {"leaps": [Leap(24, 2 * DAY_S)], "further": [disrupt("restart", 14, FOR_GOOD_S)]}

    run = play_gallery(model, ann, bob, (15, 25, 31), **changes)

    assert list_said(run) == {1: ["poison"], 2: ["poison"], 3: ["poison"]}
    assert max(list_figures(run, "requests")) <= 4


@pytest.mark.one_version
def test_a_walk_follows_a_round_trip_that_has_jumped_to_four_seconds(model):
    bob = "after(8, () => { device.delayMs = 2100; noteCaughtUp() })"

    assert list_said(play_gallery(model, "", bob, (), length_s=30)) == {0: ["caught up"]}


@pytest.mark.one_version
@pytest.mark.parametrize(
    ("replay", "cache_bytes", "notices"),
    [("true", 16_384, 1), ("3_600_000", 16_384, 1), ("3_600_000", None, 0), ("true", None, 0)],
)
def test_a_replay_gets_the_notice_only_if_it_lacks_events(model, replay, cache_bytes, notices):
    ann = """at(3, async () => {
      for (let n = 0; n < 150; n++) await room.emit('line', `${n}`).then(() => sleep(0.04))
    })"""
    changes = {"cores": AgedServers(AccessSettings(), {}, cache_bytes), "length_s": 20}
    changes |= {"settings": f"{{ replay: device.starts === 1 && {replay} }}"}

    run = play_gallery(model, ann, "hear('line')", (), further=stay_away((15, 16)), **changes)

    said = list_said(run)[1]
    assert (said.count("notice"), len(said) == 150) == (notices, not notices)


@pytest.mark.one_version
@pytest.mark.parametrize("is_lost", [False, True], ids=["heard", "lost"])
def test_a_line_causes_a_walk_only_if_the_device_has_not_heard_it(model, is_lost):
    """Five rooms take turns, so each has one regular walk in five heartbeats."""
    rooms = [f"room {number}" for number in range(5)]
    ann = f"""if (roomName === 'room 0') for (let n = 0; n < 5; n++) {{
      setTimeout(() => room.emit('line', 'hi'), 1000 * ({SETTLED_S} + 45 + 30 * n))
    }}"""
    bob = f"""if (roomName === 'room 0') {{
      hear('line')
      const isLive = data => data[4] === 5 && Packet.decode(data).hops < 16
      device.drops = data => {str(is_lost).lower()} && isLive(data)
      let walks = 0
      const isOurs = packet => packet.subclusterId.equals(Buffer.from(room.subclusterId))
      peer.on('#send', packet => (walks += isRequest(packet) && isOurs(packet)))
      after({SETTLED_S} + 40, () => (walks = 0))
      after({SETTLED_S} + 200, () => measure('requests', walks))
    }}"""
    members = {"sender": {"rooms": rooms}, "reader": {"rooms": rooms}}

    run = play_gallery(model, ann, bob, (), length_s=SETTLED_S + 205, **members)

    assert list_said(run) == {0: ["hi"] * 5}
    assert (list_figures(run, "requests")[0] <= 2) != is_lost
