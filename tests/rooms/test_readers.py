"""on() and latest(): each reader has its own position, and pays only for what it reads."""

import asyncio
from unittest import mock

import pytest

from srpnode import GapError, StalledError
from srpnode.core import logwire
from srpnode.peer.wire.authorship import Proof
from srpnode.rooms.records import Records
from tests.rooms.virtual import KEY, collect, delivered, expire, join, outage, send_all
from tests.support.clients.simulated import simulated


@simulated
async def test_on_starts_now_and_gets_own_events_in_the_servers_order(world):
    room, other = await join(world), await join(world)
    await send_all(other, "said", range(100))
    await asyncio.sleep(1)
    await room.send("said", "just before")

    found = collect(room, ["said", "left"])
    await other.send("said", "a")
    await room.send("left", "b")
    await other.send("unwanted", "c")
    await asyncio.sleep(1)

    assert found == ["a", "b"]
    assert delivered(world) < 12


@simulated
async def test_on_finds_its_moment_after_an_outage(world):
    writer = await join(world)
    await writer.send("said", "old")
    await asyncio.sleep(5)
    world.is_down = True  # only for new connections

    found = collect(await join(world, "state"), "said")
    await send_all(writer, "said", range(30))
    await asyncio.sleep(600)
    world.is_down = False
    await asyncio.sleep(10)

    assert found == list(range(30))


@simulated
async def test_on_reports_a_gap_if_its_first_outage_outlasts_the_retention(world):
    await world.configure(history="1h")
    writer = await join(world)
    await writer.send("said", "old")
    world.is_down = True
    gaps = []

    collect(await join(world, "state"), "said", on_gap=gaps.append)
    await writer.send("said", "missed")
    await asyncio.sleep(3600)
    await expire(world)
    world.is_down = False
    await asyncio.sleep(10)

    assert len(gaps) == 1


@pytest.mark.parametrize("seed", range(3))
@simulated
async def test_readers_that_come_pause_and_go_take_nothing_from_each_other(world, seed):
    writer, room = await join(world), await join(world)
    values = [f"{number:4000}" for number in range(120)]
    lower, slow, late = [], [], []
    subcluster = await room.client.network.subcluster(KEY, presence=False)
    subcluster.on("said", lambda message: lower.append(message.json()))
    may_go_on = asyncio.Event()
    room.on("said", lambda event: slow.append(event.data) or may_go_on.wait())

    sends = []
    for number, value in enumerate(values):
        sends.append(asyncio.create_task(writer.send("said", value)))
        await asyncio.sleep(0.05 * world.random.random())
        if number % 40 == 20:
            late.append(collect(room, "said", after="start"))
            asyncio.get_running_loop().call_later(0.5, room.on("said", repr))
        if number == 90 and seed:
            world.cut()
    await asyncio.sleep(10)
    assert (lower, late, slow) == (values, [values] * 3, values[:1])
    may_go_on.set()
    await asyncio.sleep(10)

    assert slow == values


@simulated
async def test_the_readers_of_a_client_share_one_download(world):
    room = await join(world)
    readers = [collect(room, "said") for _ in range(5)]
    await asyncio.sleep(1)

    await send_all(room, "said", range(20))
    await asyncio.sleep(1)

    assert readers == [list(range(20))] * 5
    assert delivered(world) == 20


@simulated
async def test_a_callback_may_fail_and_may_close_its_room(world, caplog):
    room = await join(world)
    await send_all(room, "said", range(3))
    finished = []

    async def listen(event):
        if event.data == 0:
            raise KeyError("text")
        await room.close()
        finished.append(event.data)

    room.on("said", listen, after="start")
    await asyncio.sleep(5)

    assert finished == [1]
    assert caplog.messages == ["the callback of on('said') failed"]


@simulated
async def test_on_reports_a_gap_and_goes_on(world, caplog):
    room = await join(world)
    first, _ = await send_all(room, "said", range(2))
    await expire(world)
    await room.send("said", 2)
    gaps = []

    handled = collect(room, "said", after=first.cursor, on_gap=gaps.append)
    logged = collect(room, "said", after=first.cursor)
    await asyncio.sleep(1)

    assert handled == logged == [2]
    assert [type(gap) for gap in gaps] == [GapError]
    assert caplog.text.count("pass on_gap") == 1


@simulated
async def test_latest_downloads_only_the_newest_events(world):
    room = await join(world)
    sent = await send_all(room, "said", range(100))

    newest = await room.latest("said", 10)

    assert (newest, newest.complete, delivered(world)) == (sent[-10:], True, 10)
    assert await room.latest("said", 1000) == sent
    assert await room.latest("said", 0) == []


@simulated
async def test_latest_passes_other_names_without_their_download(world, monkeypatch):
    """Pages of four records stand in for a large room."""
    monkeypatch.setattr(logwire, "PAGE_RECORDS", 4)
    room = await join(world)
    rare = await room.send("rare")
    await send_all(room, "said", range(60))

    with mock.patch.object(Records, "open", autospec=True, side_effect=Records.open) as opened:
        found = await room.latest("rare", 2)

    assert (found, found.complete) == ([rare], True)
    assert opened.call_count <= 17  # the oldest of each page


@simulated
async def test_latest_has_a_timeout(world):
    room = await join(world)

    async with outage(world):
        with pytest.raises(StalledError, match="unavailable"):
            await room.latest("said")


@simulated
async def test_payloads_of_the_lower_layer_arrive_as_json_text_or_bytes(world):
    lower = await world.join(key=KEY)
    values = [{"a": 1}, "plain text", b"\x80"]
    for value in values:
        await lower.emit("said", value)
    await lower.flush()

    assert [event.data for event in await (await join(world)).latest("said", 3)] == values


@simulated
async def test_a_record_without_a_proof_is_skipped_counted_and_logged(world, monkeypatch, caplog):
    room = await join(world)
    with monkeypatch.context() as patch:
        patch.setattr(Proof, "for_packet", lambda _: {})
        await room.send("said", "anonymous")
    proved = await room.send("said", "proved")

    assert await room.latest("said", 2) == [proved]
    assert room.client.network.counters()["drop_history_unproved"] == 1
    assert "without a valid signature" in caplog.text


@simulated
async def test_latest_pages_back_from_a_cursor(world):
    room = await join(world)
    for number in range(5):
        await asyncio.gather(room.send("said", number), room.send("other"))

    pages = [await room.latest("said", 2)]
    while pages[-1]:
        pages.append(await room.latest("said", 2, before=pages[-1][0].cursor))

    assert [[event.data for event in page] for page in pages] == [[3, 4], [1, 2], [0], []]
    with pytest.raises(ValueError, match="before must be an event's cursor"):
        await room.latest("said", before=pages[0][0])
