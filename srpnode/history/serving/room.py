"""The log of one open room: it batches appends, turns cursors into pages, and wakes readers."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from srpnode.core.logwire import PAGE_BYTES, PAGE_RECORDS, PART_BYTES, LogError, position
from srpnode.history.engine import (
    NOTHING_NEW,
    START,
    Append,
    Bounds,
    Engine,
    Growth,
    Record,
    Room,
    Stored,
)
from srpnode.history.scan import find_readable, is_intact, load
from srpnode.history.serving.name_index import FOUND_MAX, NameIndex, is_dense
from srpnode.history.serving.pages import Names, Page, make_last_page, make_page
from srpnode.history.serving.turns import Turn
from srpnode.history.serving.witness import Witness

SHARED_PAGE_BYTES = 4_096
SHARED_PAGES = 16
ATTEMPTS = 3
LINGER_S = 0.01
LINGER_RECORDS = 16


class Listener(Protocol):
    def note_change(self, after: str, page: Page | None) -> None:
        """The room has grown by this page after that cursor. Without a page, read the room."""


class RoomLog:
    """Shared by the connections that have the room open. Raises LogError."""

    def __init__(self, engine: Engine, room: Room, on_damage: Callable[[Room], None]) -> None:
        self.room = room
        self.users = 0
        self.last_bytes = 0  # the room's size, when a client last read it back or added to it
        self.witness = Witness()
        self.listeners: dict[Listener, None] = {}
        self._engine = engine
        self._on_damage = on_damage
        self._checked = ""  # the cursor of the large record that was last found intact
        self._queue: deque[tuple[Append, Turn, asyncio.Future[Stored | None]]] = deque()
        self._is_writing = False
        self._writer: asyncio.Task[None] | None = None
        # What waiting readers share until the next change.
        self._bounds: Bounds | asyncio.Task[Bounds] | None = None
        self._pages: dict[tuple[str | None, int], Page] = {}

    def notify(self, growth: Growth | None = None) -> None:
        """The room may have changed. Growth that continues the known bounds needs no query."""
        self.witness.note(growth)
        known = self._bounds if isinstance(self._bounds, Bounds) else None
        if known and growth and known.head == growth.head:
            return
        self._bounds = None
        self._pages = {}
        page = None
        if known and growth and known.head == growth.previous:
            size = known.size + growth.size
            self._bounds = Bounds(known.floor, growth.head, size, growth.address)
            if self.listeners and growth.size <= PAGE_BYTES:
                records = growth.records if growth.is_trusted else self._check(growth.records)
                page = make_last_page(records, growth.head)
        for listener in list(self.listeners):
            listener.note_change(known.head if known else "", page)

    def forget_pages(self) -> None:
        self._pages.clear()

    async def poll(self) -> None:
        """Makes up for a lost notice, and lets waiting readers find out that the engine is down."""
        if isinstance(known := self._bounds, Bounds):
            try:
                if known == await self._engine.glance(self.room):
                    return
            except LogError:
                pass
            self.notify()

    async def verify(self, cursor: str) -> tuple[bool, str]:
        """Whether a cursor is still in the log or was dropped from it, and the one to ask next."""
        for attempt in range(ATTEMPTS):
            bounds = await self._engine.bounds(self.room, certain=attempt > 0)
            is_dropped = position(cursor) < position(bounds.floor)
            if is_intact := is_dropped or await self._has_cursor(bounds, cursor):
                break
        # An empty room is forgotten in the end.
        return is_intact, START if bounds.head == bounds.floor else bounds.head

    async def append(self, append: Append, turn: Turn) -> Stored | None:
        """None if the record is no repeat, and does not fit its room."""
        # A large record must not hold up the queue. And the queue goes on after a refusal, so a
        # later record of the writer would overtake one that has to wait for the daily limit.
        if append.record.is_large or append.room_bytes_max == NOTHING_NEW:
            await turn.wait()
            (stored,) = await self._engine.append(self.room, [append])
            return stored
        await turn.wait(self._queue)
        if self._is_writing:
            done: asyncio.Future[Stored | None] = asyncio.Future()
            self._queue.append((append, turn, done))
            return await done
        # In an idle room, the caller commits. A task takes over those that queue up meanwhile.
        self._is_writing = True
        try:
            (stored,) = await self._engine.append(self.room, [append])
        except Exception as error:
            turn.end(has_failed=True)
            self._fail_queue(error)
            raise
        finally:
            self._is_writing = bool(self._queue)
            self._writer = asyncio.create_task(self._write()) if self._queue else None
        return stored

    async def erase(self, cursor: str) -> bool:
        """Removes the records up to a cursor for good. False if they were dropped already."""
        if await self._engine.drop(self.room, cursor, erases=True):
            return True
        if position(cursor) > position((await self._engine.bounds(self.room, certain=True)).floor):
            raise LogError("gone", "the room has no record with that cursor; read the room again")
        return False

    async def read(self, after: str | None, limit: int) -> Page:
        return await self._read(await self._engine.bounds(self.room), after, limit)

    async def read_names(
        self, after: str | None, names: Names, index_of: Callable[[Room], NameIndex]
    ) -> Page:
        """Like read(), but it may pass the records of other names, and so reach further."""
        bounds = await self._engine.bounds(self.room)
        if position(bounds.head) - position(after or bounds.floor) <= PAGE_RECORDS:
            return await self._read(bounds, after, PAGE_RECORDS)
        index = index_of(self.room)
        is_in_use = index.lock.locked()  # then a reader from elsewhere scans beside the others
        async with index.lock:
            if position(index.end) > position(bounds.head):  # another reader had newer bounds
                bounds = await self._engine.bounds(self.room)
            found = await self._look_up(index, bounds, after, names)
            if not found and (not is_in_use or after == index.end):
                return await self._read_into(index, bounds, after)
            end = index.end
            is_sparse = found and not is_dense(found, PAGE_RECORDS)
            # Each request adds a page, so the index soon reaches the end of the log.
            if is_sparse and not index.is_full and end != bounds.head:
                await self._read_into(index, bounds, end)
        page = await self._read_found(bounds, found, end) if is_sparse else None
        return page or await self._read(bounds, after, PAGE_RECORDS)

    async def read_news(self, after: str | None, limit: int) -> Page | None:
        """Like read(), for listeners. None unless the page has a record or a gap."""
        pages = self._pages
        bounds = await self._shared_bounds()
        if after == bounds.head:
            return None
        page = pages.get((after, limit)) or await self._read(bounds, after, limit)
        if not page.header["records"] and not page.header["gap"]:
            return None
        has_space = len(pages) < min(self.users - 1, SHARED_PAGES)
        if has_space and len(page.body) <= SHARED_PAGE_BYTES:
            pages[after, limit] = page
        return page

    async def back(self, before: str | None, limit: int, certain: bool = False) -> Page:
        """Unless `certain`, the page may lack the newest records during a failover."""
        for attempt in range(ATTEMPTS):
            is_certain = certain or attempt > 0
            load_bounds = self._engine.readable_bounds if is_certain else self._engine.bounds
            bounds = await load_bounds(self.room)
            self.last_bytes = bounds.size
            floor = position(bounds.floor)
            head = position(bounds.head)
            last = head if before is None else position(before) - 1
            seems_emptied = 0 < floor == head
            if (last > head or seems_emptied) and not is_certain:
                continue
            older = range(min(last, head), floor, -1)
            records = await self._engine.read(self.room, bounds, older[:limit])
            if records or not older[:limit]:
                return self._page(records[::-1], cursor=bounds.head, more=len(records) < len(older))
        await self._confirm_damage(bounds)
        return self._page([], cursor=bounds.head, more=False, gap=True)

    async def find(self, mark: bytes) -> Page:
        at = await self._engine.find(self.room, mark)
        record = await self._get(await self._engine.bounds(self.room), at)
        if at and not record:
            record = await self._get(await self._engine.bounds(self.room, certain=True), at)
        return self._page([record] if record and record.mark == mark else [])

    async def fetch(self, cursor: str, offset: int) -> bytes:
        for certain in (False, True):
            loading = self._engine.bounds(self.room, True) if certain else self._shared_bounds()
            record = await self._get(await loading, position(cursor))
            if record and record.cursor == cursor:
                if record.is_hole:
                    break
                if not await self._is_intact(record):
                    if certain:
                        await self._report_unless_dropped(record)
                    continue
                if not record.is_large or offset % PART_BYTES or offset >= record.size:
                    raise LogError("malformed", "the record has no part at this offset")
                if part := await self._engine.read_part(self.room, record, offset):
                    return part
        raise LogError("gone", "the record has expired, was removed, or is damaged")

    async def _shared_bounds(self) -> Bounds:
        if isinstance(self._bounds, Bounds):
            return self._bounds
        if not self._bounds:
            self._bounds = asyncio.create_task(self._engine.bounds(self.room))
            self._bounds.add_done_callback(self._keep_bounds)
        query = self._bounds
        await asyncio.wait([query])  # a reader that is cancelled leaves the query to the others
        return query.result()

    def _keep_bounds(self, query: asyncio.Task[Bounds]) -> None:
        """Also keeps asyncio from logging the error of a query whose readers have all gone."""
        has_failed = query.cancelled() or query.exception()
        if self._bounds is query:
            self._bounds = None if has_failed else query.result()

    async def _read(self, bounds: Bounds, after: str | None, limit: int) -> Page:
        for attempt in range(ATTEMPTS):
            if attempt:
                bounds = await self._engine.readable_bounds(self.room)
            gap = after is not None and not await self._has_cursor(bounds, after)
            if gap and not attempt:
                self.witness.note(None)
                continue
            start = bounds.floor if gap or after is None else after
            newer = range(position(start) + 1, position(bounds.head) + 1)
            records = await self._engine.read(self.room, bounds, newer[:limit]) if newer else []
            if records or not newer:
                cursor = records[-1].cursor if records else start
                return self._page(records, cursor=cursor, more=cursor != bounds.head, gap=gap)
        await self._confirm_damage(bounds)
        rest = range(await find_readable(self._engine, self.room, bounds, newer[0]), newer.stop)
        records = await self._engine.read(self.room, bounds, rest[:limit]) if rest else []
        cursor = records[-1].cursor if records else bounds.head
        return self._page(records, cursor=cursor, more=cursor != bounds.head, gap=True)

    async def _look_up(
        self, index: NameIndex, bounds: Bounds, after: str | None, names: Names
    ) -> list[int]:
        """The index's positions after a cursor. Empty if the log lacks it, or the index's end."""
        start = after or bounds.floor
        found = index.find(names, position(start) + 1)
        if not found or not await self._has_cursor(bounds, start):
            return []
        return found if await self._has_cursor(bounds, index.end) else []

    async def _read_into(self, index: NameIndex, bounds: Bounds, after: str | None) -> Page:
        page = await self._read(bounds, after, PAGE_RECORDS)
        index.add(after, page)
        return page

    async def _read_found(self, bounds: Bounds, found: list[int], end: str) -> Page | None:
        """The records that an index has found up to its end. None if one is missing."""
        records: list[Record] = []
        size = 0
        for at in found:
            if not (record := await self._get(bounds, at)):
                return None
            if (size := size + record.page_bytes) > PAGE_BYTES:
                break
            records.append(record)
        is_cut = len(records) < len(found) or len(found) == FOUND_MAX
        cursor = records[-1].cursor if is_cut else end
        return self._page(records, cursor=cursor, more=cursor != bounds.head, gap=False)

    async def _confirm_damage(self, bounds: Bounds) -> None:
        """A record within the bounds is missing. That is damage, unless it was dropped."""
        if (await self._engine.readable_bounds(self.room)).floor != bounds.floor:
            raise LogError("busy", "the room is being trimmed; try again")
        self._on_damage(self.room)

    def _page(self, records: Sequence[Record], **more: object) -> Page:
        return make_page(self._check(records), **more)

    def _check(self, records: Sequence[Record]) -> list[Record]:
        """Lists a hole or a damaged record as a large one, so clients get `gone` and a gap."""
        records = list(records)
        for index, record in enumerate(records):
            if not record.is_large and not is_intact(self.room, record):
                if not record.is_hole:
                    self._on_damage(self.room)
                records[index] = record._replace(size=PART_BYTES + 1)
        return records

    async def _is_intact(self, record: Record) -> bool:
        if record.cursor != self._checked:
            if not is_intact(self.room, await load(self._engine, self.room, record)):
                return False
            self._checked = record.cursor
        return True

    async def _report_unless_dropped(self, record: Record) -> None:
        if position((await self._engine.bounds(self.room, certain=True)).floor) < record.position:
            self._on_damage(self.room)

    async def _has_cursor(self, bounds: Bounds, cursor: str) -> bool:
        if cursor in (bounds.floor, bounds.head):
            return True
        record = await self._get(bounds, position(cursor))
        return record is not None and record.cursor == cursor

    async def _get(self, bounds: Bounds, at: int) -> Record | None:
        if not position(bounds.floor) < at <= position(bounds.head):
            return None
        return next(iter(await self._engine.read(self.room, bounds, range(at, at + 1))), None)

    async def _write(self) -> None:
        while self._queue:
            size_max = PAGE_BYTES if self.listeners else self._engine.commit_bytes  # they get pages
            group = []
            size = 0
            for _ in range(min(len(self._queue), PAGE_RECORDS)):
                if (size := size + self._queue[0][0].record.size) > size_max:
                    break
                group.append(self._queue.popleft())
            try:
                results = await self._engine.append(self.room, [append for append, *_ in group])
            except Exception as error:
                self._queue.extendleft(reversed(group))
                self._fail_queue(error)
            else:
                for (*_, done), result in zip(group, results, strict=True):
                    if not done.done():
                        done.set_result(result)
                if 0 < len(self._queue) < LINGER_RECORDS and size <= PAGE_BYTES:
                    await asyncio.sleep(LINGER_S)  # a busy room is cheaper in larger batches
        self._is_writing = False
        self._writer = None

    def _fail_queue(self, error: Exception) -> None:
        """The rest fails too, which keeps each writer's order and saves a timeout each."""
        for _, turn, done in self._queue:
            turn.end(has_failed=True)
            if not done.done():
                done.set_exception(error)
        self._queue.clear()
