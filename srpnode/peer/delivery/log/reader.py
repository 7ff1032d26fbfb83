"""Follows the log of one room from its cursor, at the pace of the application."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Protocol

from srpnode.core.logwire import Listed
from srpnode.peer.delivery.log.archive import Archive, Page, Tail
from srpnode.peer.delivery.log.bookmark import Bookmark, Release
from srpnode.peer.delivery.log.retries import is_transient
from srpnode.peer.errors import HistoryError
from srpnode.peer.waiting import Waiters

DOWNLOADS_MAX = 256  # large records that wait for their turn
BATCH = 32  # records opened before other tasks get a turn


class Sink(Protocol):
    """Receives what a reader finds."""

    def knows(self, data: bytes) -> bool: ...
    async def take_record(self, record: Listed, data: bytes, release: Release) -> None: ...
    def note_page(self, page: Page) -> None: ...
    def note_synced(self, is_synced: bool) -> None: ...
    def report_gap(self) -> None: ...
    def report_error(self, error: HistoryError) -> None: ...


class Reader:
    """follow() and download() run as two tasks, so a large record holds up no small one.

    is_ordered    a large record keeps its place instead
    """

    def __init__(self, archive: Archive, bookmark: Bookmark, sink: Sink, is_ordered: bool) -> None:
        self._is_ordered = is_ordered
        self._archive = archive
        self._bookmark = bookmark
        self._sink = sink
        self._downloads: deque[tuple[Listed, Release]] = deque()
        self._waiters = Waiters()
        self._is_at_end = False
        self._tail: Tail | None = None

    async def follow(self, latest: int | None) -> None:
        if latest is not None and not self._bookmark.cursor:
            await self._persist(lambda: self._skip_all_but(latest))
        await self._persist(self._read_stragglers)
        try:
            while True:
                await self._persist(self._read_page)
        finally:
            self._close_tail()

    async def download(self) -> None:
        while True:
            await self._waiters.wait(lambda: self._downloads, None)
            await self._persist(self._download_next)

    async def _persist(self, work: Callable[[], Awaitable[None]]) -> None:
        await self._archive.retries.run(work, is_repeated=self._report)

    def _report(self, error: HistoryError) -> bool:
        if not is_transient(error):
            self._sink.report_error(error)
        return True

    async def _skip_all_but(self, latest: int) -> None:
        before = None
        missing = latest + 1  # the one more is where reading starts
        while records := (await self._archive.back(before, missing)).records:
            before = records[0].cursor
            missing -= len(records)
            if missing <= 0:
                self._bookmark.horizon_s = records[0].time_ms / 1000
                self._bookmark.advance(before)
                return

    async def _read_stragglers(self) -> None:
        stragglers = self._bookmark.stragglers
        while stragglers:
            after, release = stragglers[0]
            page = await self._archive.next(after)
            if page.has_gap or not page.records:
                self._sink.report_gap()
                release()
            else:
                await self._deliver(page.records[0], release)
            del stragglers[0]

    async def _read_page(self) -> None:
        try:
            self._tail = self._tail or await self._archive.tail(self._bookmark.cursor or None)
            page = await self._tail.take()
            self._is_at_end = False
            await self._take(page)
        except HistoryError:
            self._close_tail()
            self._is_at_end = False
            self._sink.note_synced(False)
            raise
        self._is_at_end = not page.has_more
        self._report_end()

    def _close_tail(self) -> None:
        if self._tail:
            self._tail.close()
            self._tail = None

    async def _take(self, page: Page) -> None:
        self._sink.note_page(page)
        if page.has_gap:
            self._sink.report_gap()
        for number, record in enumerate(page.records):
            if number % BATCH == 1:
                await asyncio.sleep(0)
            release = self._bookmark.hold(record.time_ms)
            if record.data is None and not self._is_ordered:
                await self._waiters.wait(lambda: len(self._downloads) < DOWNLOADS_MAX, None)
                self._downloads.append((record, release))
                self._waiters.check()
            else:
                await self._deliver(record, release)
            self._bookmark.advance(record.cursor)
        self._bookmark.advance(page.cursor)

    async def _download_next(self) -> None:
        await self._deliver(*self._downloads[0])
        self._downloads.popleft()
        self._waiters.check()
        self._report_end()

    async def _deliver(self, record: Listed, release: Release) -> None:
        if data := await self._archive.download(record, self._sink.knows):
            await self._sink.take_record(record, data, release)
        else:
            self._sink.report_gap()
            release()

    def _report_end(self) -> None:
        if self._is_at_end and not self._downloads:
            self._sink.note_synced(True)
