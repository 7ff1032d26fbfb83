"""`read` and `follow` leave out the records of other names, and hide no loss by that."""

import asyncio
import random
import sqlite3
from contextlib import closing
from unittest import mock

import pytest

from srpnode.core.logwire import NAMES_MAX, PAGE_BYTES, PART_BYTES, START
from srpnode.history.engines import database_path
from srpnode.history.serving import followers, name_index
from srpnode.history.serving import room as room_log
from tests.support.servers.stage import next_ms, refusal, staged
from tests.support.wire.log_client import EVENT

COMMAND = b"c" * 32
NAMES = [COMMAND.hex()]


def change_database(stage, statement, *values):
    with closing(sqlite3.connect(database_path(stage.config))) as database, database:
        database.execute(statement, values)


def listed(frame):
    return [cursor for cursor, _, _ in frame.header["records"]]


@staged
async def test_a_page_has_the_wanted_and_the_large_records_and_passes_the_others(stage):
    room = await stage.room()
    records = room.make(), room.make(70_000), room.make(), room.make(3_000, COMMAND), room.make()
    cursors = [await room.append(each) for each in records]

    page = await room.page(after=START, names=NAMES)
    short = await room.page(after=START, names=NAMES, limit=1)

    assert (page["data"], page["cursor"]) == ([records[1], records[3]], cursors[-1])
    assert (short["data"], short["cursor"], short["more"]) == ([], cursors[0], True)
    assert (await room.page(after=START, names=[]))["data"] == [records[1]]


@pytest.mark.parametrize("after", [None, START], ids=["no_cursor", "gap"])
@pytest.mark.parametrize("wait", [False, True])
@staged
async def test_a_page_that_continues_no_cursor_lists_its_first_record(sqlite, after, wait):
    room = await sqlite.room()
    await room.fill(1)
    await sqlite.trim(room, await next_ms())
    records, _ = await room.fill(3)

    page = await (room.wait if wait else room.page)(after=after, names=NAMES)

    assert (page["data"], page["gap"]) == (records[:1], after is not None)


@staged
async def test_a_record_whose_name_is_damaged_is_listed(sqlite):
    room = await sqlite.room()
    cursor = await room.append(record := room.make(event=COMMAND))
    change_database(sqlite, "UPDATE records SET data = ?", record.replace(COMMAND, EVENT))

    (row,) = (await room.ask("read", after=START, names=NAMES)).header["records"]

    assert (row[0], row[2]) == (cursor, PART_BYTES + 1)


@staged
async def test_followers_of_one_room_get_messages_only_for_their_names(stage, monkeypatch):
    monkeypatch.setattr(followers, "PROGRESS_S", 3_600)
    room = await stage.room()
    other = await (await stage.connect()).open(stage.room_name)
    commands = await other.follow(after=START, names=NAMES)
    everything = await room.follow(after=START)

    records = [room.make(), room.make(), room.make(event=COMMAND)]
    cursors = [await room.append(each) for each in records]

    assert listed(await commands.take()) == cursors[2:]
    assert await everything.records(3) == records


@pytest.mark.parametrize("credit", [1, 100_000])
@staged
async def test_a_follower_learns_the_cursor_after_other_names(sqlite, monkeypatch, credit):
    monkeypatch.setattr(followers, "PROGRESS_S", 0.01)
    room = await sqlite.room()
    pages = await room.follow(credit, after=START, names=NAMES)
    other = await (await sqlite.connect()).open(sqlite.room_name)

    cursor = await other.append(room.make())
    progress = await pages.take()
    command = await other.append(room.make(event=COMMAND))
    await room.ask("refill", credit=1_000)

    assert progress.header == {"records": [], "cursor": cursor, "more": False, "gap": False}
    assert listed(await pages.take()) == [command]


@pytest.mark.parametrize("follows_first", [True, False])
@staged
async def test_a_follower_learns_at_once_of_its_own_append(stage, monkeypatch, follows_first):
    monkeypatch.setattr(followers, "PROGRESS_S", 3_600)
    room = await stage.room()
    pages = follows_first and await room.follow(after=START, names=NAMES)

    cursor = await room.append(room.make())

    pages = pages or await room.follow(after=START, names=NAMES)
    progress = await pages.take()
    assert progress.header == {"records": [], "cursor": cursor, "more": False, "gap": False}


@staged
async def test_a_follower_that_catches_up_learns_at_once_of_the_end(sqlite, monkeypatch):
    monkeypatch.setattr(followers, "PROGRESS_S", 3_600)
    room = await sqlite.room()
    _, cursors = await room.fill(2)

    pages = await room.follow(after=START, names=NAMES, limit=1)

    headers = [(await pages.take()).header for _ in cursors]
    assert [each["cursor"] for each in headers] == cursors
    assert [each["more"] for each in headers] == [True, False]


@pytest.fixture
def small_pages(monkeypatch):
    """Only a room of several pages gets an index."""
    monkeypatch.setattr(room_log, "PAGE_RECORDS", 8)


def name_of(number):
    return bytes([number + 1]) * 32


async def append_all(room, numbers):
    """Returns the cursors of one record for each number, which stands for its name."""
    return await asyncio.gather(*(room.append(room.make(event=name_of(n))) for n in numbers))


async def read_pages(room, *numbers, after=START):
    names = [name_of(number).hex() for number in numbers]
    pages = [await room.ask("read", after=after, names=names)]
    while pages[-1].header["more"]:
        pages.append(await room.ask("read", after=pages[-1].header["cursor"], names=names))
    return pages


async def read_cursors(room, *numbers, after=START):
    return [each for page in await read_pages(room, *numbers, after=after) for each in listed(page)]


@staged
async def test_the_readers_of_many_names_need_one_scan_and_few_requests(stage, small_pages):
    """It counts the checks of records, which are most of a scan's work."""
    room = await stage.room()
    cursors = await append_all(room, [*range(40)] * 4)

    with mock.patch.object(room_log, "is_intact", wraps=room_log.is_intact) as check:
        readers = await asyncio.gather(*(read_pages(room, number) for number in range(40)))

    found = [[each for page in pages for each in listed(page)] for pages in readers]
    assert found == [cursors[number::40] for number in range(40)]
    assert check.call_count < 3 * len(cursors)
    assert sum(map(len, readers)) < 2 * len(readers)


@staged
async def test_readers_at_different_cursors_do_not_take_turns(sqlite, small_pages):
    """On NATS, each page takes many round trips."""
    room = await sqlite.room()
    cursors = await append_all(room, [0] * 60)
    starts = cursors[40::-10]
    (log,) = sqlite.service._store.rooms.values()
    index = name_index.NameIndex()
    others = asyncio.Barrier(len(starts) - 1)

    async def read_slowly(bounds, after, limit, read=log._read):
        await (asyncio.sleep(0) if after == starts[0] else others.wait())
        return await read(bounds, after, limit)

    log._read = read_slowly
    pages = await asyncio.gather(*(log.read_names(at, (), lambda _: index) for at in starts))

    assert [page.header["records"][0][0] for page in pages] == cursors[41::-10]


@pytest.mark.parametrize("index_bytes", [2_000, 2_000_000])
@staged
async def test_readers_get_their_records_from_any_cursor_of_a_growing_room(
    stage, small_pages, monkeypatch, index_bytes
):
    monkeypatch.setattr(name_index, "INDEX_BYTES", index_bytes)
    choices = random.Random(1)
    room = await stage.room()
    numbers = choices.choices(range(12), weights=[20, *[1] * 11], k=240)
    cursors = await append_all(room, numbers[:160])
    wishes = [(choices.sample(range(12), 2), choices.randrange(100)) for _ in range(12)]

    readers = [read_cursors(room, *wanted, after=cursors[start]) for wanted, start in wishes]
    *found, added = await asyncio.gather(*readers, append_all(room, numbers[160:]))

    cursors += added
    for (wanted, start), early in zip(wishes, found, strict=True):
        expected = [cursors[at] for at in range(start + 1, 240) if numbers[at] in wanted]
        assert await read_cursors(room, *wanted, after=cursors[start]) == expected
        assert early == expected[: len(early)]
        assert len(early) >= sum(number in wanted for number in numbers[start + 1 : 160])


@staged
async def test_a_page_from_the_index_has_the_large_records_and_a_bounded_size(sqlite, small_pages):
    room = await sqlite.room()
    await append_all(room, [0] * 20)
    cursors = [await room.append(room.make(40_000, name_of(1))) for _ in range(5)]
    cursors.append(await room.append(room.make(70_000)))
    await read_pages(room, 2)

    pages = await read_pages(room, 1)

    assert [each for page in pages for each in listed(page)] == cursors
    assert max(len(page.body) for page in pages) <= PAGE_BYTES


@pytest.mark.parametrize("after", [None, START], ids=["no_cursor", "gap"])
@staged
async def test_the_index_hides_no_expiry(sqlite, small_pages, after):
    room = await sqlite.room()
    await append_all(room, [1] * 20)
    before_ms = await next_ms()
    cursors = await append_all(room, [0] * 20 + [1])
    await read_pages(room, 2)
    await sqlite.trim(room, before_ms)

    pages = await read_pages(room, 1, after=after)

    assert [each for page in pages for each in listed(page)] == [cursors[0], cursors[-1]]
    assert pages[0].header["gap"] == (after is not None)


@staged
async def test_the_index_hides_no_lost_or_damaged_record(sqlite, small_pages):
    room = await sqlite.room()
    cursors = await append_all(room, [0] * 10 + [1, 2] + [0] * 10)
    await read_pages(room, 3)
    change_database(sqlite, "UPDATE records SET data = x'00' WHERE position = 11")
    damaged, *_ = await read_pages(room, 1)
    change_database(sqlite, "DELETE FROM records WHERE position = 12")

    lost = await read_pages(room, 2)

    assert [(row[0], row[2]) for row in damaged.header["records"]] == [
        (cursors[10], PART_BYTES + 1)
    ]
    assert any(page.header["gap"] for page in lost)


@staged
async def test_the_index_does_not_outlast_a_log_that_went_backwards(sqlite, small_pages):
    room = await sqlite.room()
    cursors = await append_all(room, [0] * 30)
    await read_pages(room, 1)
    change_database(sqlite, "DELETE FROM records WHERE position > 10")
    change_database(sqlite, "UPDATE rooms SET head = ?", cursors[9])

    added = await append_all(room, [1] * 30)

    assert await read_cursors(room, 1) == added


def test_an_index_ends_with_its_lifetime_or_is_counted_when_it_is_evicted(monkeypatch):
    evicted = mock.Mock()
    indexes = name_index.NameIndexes(evicted)
    first, second, *_ = map(indexes.of, range(name_index.INDEXES_MAX))

    assert indexes.of(0) is first
    indexes.of("one too many")
    indexes.expire()
    assert (indexes.of(0), evicted.call_count) == (first, 1)
    assert indexes.of(1) is not second

    monkeypatch.setattr(name_index, "LIFETIME_S", 0)
    indexes.expire()
    assert indexes.of(0) is not first


@pytest.mark.parametrize("names", ["", {}, [7], ["ab"], NAMES * (NAMES_MAX + 1)])
@staged
async def test_a_bad_filter_is_refused(sqlite, names):
    assert await refusal((await sqlite.room()).ask("read", names=names)) == "malformed"
