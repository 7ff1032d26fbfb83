"""A position in a room's log, which moves forwards at the pace of its user.

Invariants:
  - Batches are consecutive, across lost connections too. A missing record shows as a gap.
  - A reader holds one page, and at most one large event.
"""

import asyncio
from collections import OrderedDict, deque
from typing import NamedTuple

from srpnode.core import logwire
from srpnode.core.logwire import Listed, position
from srpnode.peer.delivery.log.appender import PAUSE_S
from srpnode.peer.delivery.log.archive import Page, Tail
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.log.connection import TRANSIENT
from srpnode.peer.delivery.log.reader import BATCH
from srpnode.peer.errors import HistoryError
from srpnode.rooms.event import Event, Names
from srpnode.rooms.lookback import OLDEST
from srpnode.rooms.records import Missing, Records

RECENT_MAX = 1024  # the log stores a repeated append soon after the original
NO_HASH = logwire.START.removeprefix("0")


class Batch(NamedTuple):
    """A gap lies before the events. `cursor` follows them, and any records of other names."""

    has_gap: bool
    events: list[Event]
    cursor: str
    is_end: bool


def check_after(after: object) -> None:
    """Raises ValueError."""
    try:
        if after not in ("start", "now"):
            position(after)
    except logwire.LogError:
        text = f'after must be an event\'s cursor, "start" or "now", not {after!r}'
        raise ValueError(text) from None


def has_gap_after(cursor: str, page: Page) -> bool:
    """The server knows no cursor that _cursor_before() has made, so that one needs a comparison."""
    return page.has_gap and cursor != _cursor_before(page)


def _cursor_before(page: Page) -> str:
    """Stands for the start of a page. Unlike OLDEST, it reveals if the page's records expire."""
    if not page.records:
        return page.cursor
    return f"{position(page.records[0].cursor) - 1}{NO_HASH}"


class Reader:
    def __init__(self, log: LogClient, records: Records, names: Names, after: str) -> None:
        self._log = log
        self._records = records
        self._names = names
        self._after = after  # the end of the current page
        self._has_more = True
        self._unread: deque[Listed] = deque()
        self._recent: OrderedDict[str, None] = OrderedDict()
        self._tail: Tail | None = None

    async def take(self) -> Batch:
        """Waits for the next batch. Raises HistoryError if refused, and can be called again."""
        if not self._unread:
            page = await self._read_page()
            is_first = self._after == OLDEST
            # A cursor that the server does not know would lead back to the oldest record.
            start = _cursor_before(page) if is_first or not page.records else self._after
            has_gap = has_gap_after(self._after, page)
            self._unread.extend(page.records)
            self._after = page.cursor
            self._has_more = page.has_more
            if has_gap or is_first or not page.records:
                return self._make_batch(has_gap, [], start)
        return await self._open_records()

    def close(self) -> None:
        if self._tail:
            self._tail.close()
            self._tail = None

    async def _read_page(self) -> Page:
        while True:
            try:
                self._tail = self._tail or await self._records.archive.tail(self._after or None)
                return await self._tail.take()
            except HistoryError as error:
                self.close()
                if error.code not in TRANSIENT:
                    raise
            await asyncio.sleep(PAUSE_S)

    async def _open_records(self) -> Batch:
        """Only a large record can wait, fail or be gone, so it forms a batch of its own."""
        unread = self._unread
        events = []
        for _ in range(BATCH):
            event = await self._records.open(unread[0], self._names)
            record = unread.popleft()
            if isinstance(event, Event) and self._admit(event):
                events.append(event)
            if not unread or record.data is None or unread[0].data is None:
                break
        return self._make_batch(event is Missing.GONE, events, record.cursor)

    def _make_batch(self, has_gap: bool, events: list[Event], cursor: str) -> Batch:
        self._log.counters["history_gaps"] += has_gap
        return Batch(has_gap, events, cursor, not self._unread and not self._has_more)

    def _admit(self, event: Event) -> bool:
        """False for a recent repeat."""
        if event.id in self._recent:
            self._log.counters["drop_history_replay"] += 1
            return False
        self._recent[event.id] = None
        if len(self._recent) > RECENT_MAX:
            self._recent.popitem(last=False)
        return True
