"""`read` and `follow` leave out the records of other names, and hide no loss by that."""

import asyncio
import sqlite3
from contextlib import closing

import pytest

from srpnode.core.logwire import NAMES_MAX, PART_BYTES, START
from srpnode.history.engines import database_path
from srpnode.history.serving import followers
from srpnode.history.serving.room import RoomLog
from srpnode.history.serving.shared_pages import PAGES_MAX, SharedPages
from tests.support.servers.stage import next_ms, refusal, staged
from tests.support.wire.log_client import EVENT

COMMAND = b"c" * 32
NAMES = [COMMAND.hex()]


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
    with closing(sqlite3.connect(database_path(sqlite.config))) as database, database:
        database.execute("UPDATE records SET data = ?", [record.replace(COMMAND, EVENT)])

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
def reads(monkeypatch):
    """The cursors after which the service reads its engine. No poll makes it forget a page."""
    cursors = []
    read = RoomLog._read

    def count(log, bounds, after, limit):
        cursors.append(after)
        return read(log, bounds, after, limit)

    monkeypatch.setattr(RoomLog, "_read", count)
    monkeypatch.setattr(SharedPages, "clear", lambda _: None)
    return cursors


@staged
async def test_the_readers_of_many_names_share_one_read_of_the_room(stage, reads):
    room = await stage.room()
    names = [bytes([number]) * 32 for number in range(1, 41)]
    cursors = [await room.append(room.make(event=name)) for name in names]
    requests = [room.ask("read", after=START, names=[name.hex()]) for name in names]

    together = await asyncio.gather(*requests[:20])
    in_turn = [await request for request in requests[20:]]

    assert [listed(page) for page in together + in_turn] == [[cursor] for cursor in cursors]
    assert reads == [START]


@staged
async def test_a_shared_page_hides_no_append_and_no_erasure(stage, reads):
    room = await stage.room()
    first = await room.append(room.make(event=COMMAND))
    await room.ask("read", names=NAMES)

    second = await room.append(room.make(event=COMMAND))
    assert listed(await room.ask("read", names=NAMES)) == [first, second]
    await stage.trim(room, await next_ms())
    assert listed(await room.ask("read", names=NAMES)) == []


@staged
async def test_a_page_with_a_damaged_record_is_not_kept(sqlite, reads):
    room = await sqlite.room()
    await room.append(record := room.make(event=COMMAND))
    with closing(sqlite3.connect(database_path(sqlite.config))) as database, database:
        database.execute("UPDATE records SET data = ?", [record.replace(COMMAND, EVENT)])

    await room.ask("read", after=START, names=NAMES)
    await room.ask("read", after=START, names=NAMES)

    assert reads == [START, START]


@staged
async def test_only_the_newest_pages_are_shared(sqlite, reads):
    room = await sqlite.room()
    _, cursors = await room.fill(PAGES_MAX + 2)

    for cursor in *cursors[:-1], cursors[1], cursors[0]:
        await room.ask("read", after=cursor, names=NAMES)

    assert reads == [*cursors[:-1], cursors[0]]


@pytest.mark.parametrize("names", ["", {}, [7], ["ab"], NAMES * (NAMES_MAX + 1)])
@staged
async def test_a_bad_filter_is_refused(sqlite, names):
    assert await refusal((await sqlite.room()).ask("read", names=names)) == "malformed"
