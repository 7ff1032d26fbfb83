"""The service pushes pages to followers that keep up, have no credit, or do not read."""

import asyncio
import gc
import socket

import pytest

from srpnode.core.logwire import START, LogError
from srpnode.history.serving.pages import Page
from srpnode.history.serving.room import RoomLog
from tests.support.servers.stage import next_ms, refusal, staged, until

LARGE_BYTES = 50_000  # with its packets, still within one part


def delivered(stage):
    return stage.service.status()["events"]["delivered"]


async def join(stage, address="192.0.2.1"):
    return await (await stage.connect(address)).open(stage.room_name)


async def stop_reading(stage, writer, room):
    """Appends until the kernel takes no more for the room's follower. Returns the records."""
    tcp = room.client.socket.get_extra_info("socket")
    tcp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
    await room.ask("ping")
    room.client.pause()
    records = []
    lag = 0
    while lag < 5:
        records.append(writer.make(LARGE_BYTES))
        before = delivered(stage)
        await writer.append(records[-1])
        lag = lag + 1 if delivered(stage) == before else 0
    return records


@staged
async def test_one_request_brings_the_old_records_and_then_those_of_any_service(stage):
    writer = await stage.room()
    old, cursors = await writer.fill(300)
    pages = await (await stage.room()).follow(after=cursors[9])
    assert await pages.records(290) == old[10:]

    for size in 1, 200, 500, LARGE_BYTES:
        await writer.append(record := writer.make(size))
        assert await pages.records(1) == [record]


@staged
async def test_followers_at_the_head_need_no_read_and_no_task(sqlite, monkeypatch):
    writer = await sqlite.room()
    rooms = [await join(sqlite) for _ in range(20)]
    before = len(asyncio.all_tasks())
    followers = [await room.follow(after=START) for room in rooms]
    await asyncio.gather(*(room.ask("ping") for room in rooms))
    await until(lambda: len(asyncio.all_tasks()) <= before)
    reads = []
    read = RoomLog._read
    monkeypatch.setattr(RoomLog, "_read", lambda *given: reads.append(given) or read(*given))

    await writer.append(record := writer.make(LARGE_BYTES))

    assert [await each.records(1) for each in followers] == [[record]] * 20
    assert (len(reads), delivered(sqlite)) == (0, 20)
    await until(lambda: len(asyncio.all_tasks()) == before)


@staged
async def test_a_follower_without_credit_continues_from_its_cursor(stage):
    room = await stage.room()
    pages = await room.follow(credit=1)
    first, _ = await room.fill(1)
    assert await pages.records(1) == first
    later, _ = await room.fill(300)
    assert delivered(stage) == 1

    await room.ask("refill", credit=pages.taken_bytes - 1)
    await room.page("back", limit=0)
    assert delivered(stage) == 1
    await room.ask("refill", credit=1_000_000)

    assert await pages.records(300) == later


@staged
async def test_a_follower_learns_of_records_that_expired_while_it_had_no_credit(sqlite):
    room = await sqlite.room()
    pages = await room.follow(credit=0, after=START)
    await room.fill(2)
    await sqlite.trim(room, await next_ms())
    await room.fill(1)

    await room.ask("refill", credit=1)

    page = (await pages.take()).header
    assert (page["gap"], len(page["records"])) == (True, 1)


@staged
async def test_a_follower_that_does_not_read_holds_one_page_and_delays_nobody(sqlite):
    """Only the budget shows what the service holds."""
    writer = await sqlite.room()
    room = await join(sqlite, "192.0.2.2")
    stalled = await room.follow()
    records = await stop_reading(sqlite, writer, room)
    other = await (await join(sqlite)).follow()
    records += (await writer.fill(5))[0]

    assert await other.records(len(records)) == records
    assert LARGE_BYTES < sqlite.service._store.buffers.used < 3 * LARGE_BYTES
    room.client.resume()
    assert await stalled.records(len(records)) == records
    await until(lambda: not sqlite.service._store.buffers.used)


@staged
async def test_a_page_that_the_budget_refuses_is_freed_while_its_refusal_waits(sqlite):
    """Only the heap shows a page that no budget counts."""
    writer = await sqlite.room()
    room = await join(sqlite, "192.0.2.2")
    await room.follow()
    await stop_reading(sqlite, writer, room)
    buffers = sqlite.service._store.buffers
    buffers._limit = buffers.used + LARGE_BYTES // 2

    def count_pages():
        return sum(isinstance(each, Page) and bool(each.body) for each in gc.get_objects())

    before = count_pages()
    await room.client.send("read", room=room.id.hex())
    await until(lambda: sqlite.service.status()["refusals"]["busy"])

    assert count_pages() <= before
    room.client.resume()


@pytest.mark.parametrize("credit", [0, 1_000_000], ids=["paused", "waiting"])
@pytest.mark.parametrize("op", ["close", "follow"])
@staged
async def test_closing_or_another_follow_ends_a_follow(sqlite, op, credit):
    room = await sqlite.room()
    _, cursors = await room.fill(1)
    pages = await room.follow(after=cursors[0], credit=credit)

    await room.client.send(op, room=room.id.hex(), credit=0)

    assert await refusal(pages.take()) == "closed"
    await (await join(sqlite)).fill(1)
    await room.client.ask("ping")
    assert pages.frames.empty()


@staged
async def test_a_failing_engine_ends_each_follow_and_a_new_one_works(sqlite, monkeypatch):
    async def fail(*_):
        raise LogError("unavailable", "the engine is down")

    room = await sqlite.room()
    followers = [await each.follow() for each in (room, await join(sqlite))]
    with monkeypatch.context() as patch:
        patch.setattr(RoomLog, "_read", fail)
        records, _ = await room.fill(1)
        assert [await refusal(each.take()) for each in followers] == ["unavailable"] * 2

    assert await (await room.follow()).records(1) == records
