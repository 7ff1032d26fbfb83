"""A start of SQLite waits for no work that grows with the history.

A history that is large enough to show this takes minutes, so these tests stall its statements.
"""

import asyncio
import sqlite3
import threading
from contextlib import closing
from functools import partial

import pytest

from srpnode.history.engines import database, database_path
from tests.support.base.waiting import DEADLINE_S
from tests.support.servers.stage import staged, until


class Stall:
    """Holds the statements with some text, until it is released or they are interrupted."""

    def __init__(self, monkeypatch, text):
        self.began, self.released = began, released = threading.Event(), threading.Event()

        def hold(statement):
            if text in statement:
                began.set()
                released.wait(DEADLINE_S)

        class Connection(sqlite3.Connection):
            def __init__(self, *arguments, **options):
                super().__init__(*arguments, **options)
                self.set_trace_callback(hold)

            def interrupt(self):
                began.wait(DEADLINE_S)
                super().interrupt()
                released.set()

        monkeypatch.setattr(sqlite3, "connect", partial(sqlite3.connect, factory=Connection))


@staged
async def test_the_check_of_the_file_reads_no_page_after_its_time(sqlite, monkeypatch):
    """The page is of an index that serving does not need, so only the check could find it."""
    records, _ = await (await sqlite.room()).fill(3)
    await sqlite.aclose()
    path = database_path(sqlite.config)
    with closing(sqlite3.connect(path)) as db:
        query = "SELECT (rootpage - 1) * page_size FROM sqlite_master, pragma_page_size"
        (offset,) = db.execute(f"{query} WHERE name = 'tombstone_rooms'").fetchone()
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(b"x" * 100)
    monkeypatch.setattr(database, "CHECK_S", 0)
    monkeypatch.setattr("srpnode.history.serving.service.History.trim", lambda *_: asyncio.sleep(0))
    stall = Stall(monkeypatch, "quick_check")

    room = await sqlite.room()

    assert stall.released.is_set()
    assert await room.read_all() == records
    with pytest.raises(database.DamageError):  # every backup and export begins with this
        await sqlite.service._store.engine.audit()


@pytest.mark.parametrize("search", ["SELECT count(*) FROM records", "SELECT room FROM records"])
@staged
async def test_events_are_stored_during_the_search_for_expired_ones(sqlite, monkeypatch, search):
    stall = Stall(monkeypatch, search)
    room = await sqlite.room()
    await until(stall.began.is_set)

    async with asyncio.timeout(DEADLINE_S / 2):
        records, _ = await room.fill(2)

    assert not stall.released.is_set()
    assert await room.read_all() == records


@staged
async def test_the_first_search_reads_the_open_file_although_it_was_moved(tmp_path):
    """SQLite opens the write-ahead log by its name, at a connection's first read."""
    (tmp_path / "moved").mkdir()
    opened = database.Database(tmp_path / "history.sqlite", lambda: None)
    await opened.open()
    for file in list(tmp_path.glob("history.sqlite*")):
        file.rename(tmp_path / "moved" / file.name)

    try:
        assert await opened.search("SELECT count(*) FROM records") == [(0,)]
        assert not list(tmp_path.glob("history.sqlite*"))
    finally:
        await opened.close()
