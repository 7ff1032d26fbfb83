"""A position in a room's log, which moves forwards at the pace of its user.

Invariants:
  - Batches are consecutive, across lost connections too. A missing record shows as a gap.
  - A reader holds one page, and at most one large event.
"""

import math
from collections import OrderedDict, deque
from typing import NamedTuple

from srpnode.core import logwire
from srpnode.core.logwire import Listed, position
from srpnode.peer.delivery.log.archive import Archive, Page, Tail
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.log.reader import BATCH
from srpnode.peer.errors import HistoryError
from srpnode.rooms.event import Event, Names
from srpnode.rooms.lookback import NO_HASH, OLDEST
from srpnode.rooms.records import Missing, Records

RECENT_MAX = 1024  # the log stores a repeated append soon after the original


class Gap(NamedTuple):
    code: str = ""  # as in GapError
    next_ms: float = math.inf  # the commit time of the record after it


class Batch(NamedTuple):
    """A gap lies before the events. `cursor` follows them, and any records of other names."""

    gap: Gap | None
    events: list[Event]
    times_ms: dict[str, int]  # of their commits, by ID
    cursor: str
    is_end: bool

    @property
    def has_gap(self) -> bool:
        return self.gap is not None


def check_cursor(cursor: object, name: str, *words: str) -> None:
    """Raises ValueError."""
    try:
        if cursor not in words:
            position(cursor)
    except logwire.LogError:
        choices = " or ".join(["an event's cursor", *(f'"{word}"' for word in words)])
        raise ValueError(f"{name} must be {choices}, not {cursor!r}") from None


def find_gap(after: str, page: Page) -> Gap | None:
    """The server knows no cursor that _cursor_before() has made, so that one needs a comparison."""
    if not page.has_gap or after == (start := _cursor_before(page)):
        return None
    if after == OLDEST:
        return Gap()
    code = "expired" if position(start) > position(after) else "restored"
    return Gap(code, page.records[0].time_ms if page.records else math.inf)


async def count_after(archive: Archive, after: str) -> int:
    """The records that a reader would pass from there. Raises HistoryError."""
    start = _cursor_before(await archive.next(after))
    end = (await archive.back(None, 0)).cursor
    return max(0, position(end) - position(start))


def _cursor_before(page: Page) -> str:
    """Stands for the start of a page. Unlike OLDEST, it reveals if the page's records expire.

    With a filter, only a page with a gap or from OLDEST is certain to list its first record.
    """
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
            page = await self._log.retries.run(self._read_page, self._records.archive.on_outcome)
            is_first = self._after == OLDEST
            # A cursor that the server does not know would lead back to the oldest record.
            start = _cursor_before(page) if is_first or not page.records else self._after
            gap = find_gap(self._after, page)
            self._unread.extend(page.records)
            self._after = page.cursor
            self._has_more = page.has_more
            if gap or is_first or not page.records:
                return self._make_batch(gap, [], {}, start)
        return await self._open_records()

    def close(self) -> None:
        if self._tail:
            self._tail.close()
            self._tail = None

    async def _read_page(self) -> Page:
        try:
            if not self._tail:
                names = frozenset(self._names)
                self._tail = await self._records.archive.tail(self._after or None, names)
            return await self._tail.take()
        except HistoryError:
            self.close()
            raise

    async def _open_records(self) -> Batch:
        """Only a large record can wait, fail or be gone, so it forms a batch of its own."""
        unread = self._unread
        events = []
        times_ms = {}
        for _ in range(BATCH):
            event = await self._records.open(unread[0], self._names)
            record = unread.popleft()
            if isinstance(event, Event) and self._admit(event):
                events.append(event)
                times_ms[event.id] = record.time_ms
            if not unread or record.data is None or unread[0].data is None:
                break
        gap = Gap() if event is Missing.GONE else None
        return self._make_batch(gap, events, times_ms, record.cursor if unread else self._after)

    def _make_batch(
        self, gap: Gap | None, events: list[Event], times_ms: dict[str, int], cursor: str
    ) -> Batch:
        self._log.counters["history_gaps"] += gap is not None
        return Batch(gap, events, times_ms, cursor, not self._unread and not self._has_more)

    def _admit(self, event: Event) -> bool:
        """False for a recent repeat."""
        if event.id in self._recent:
            self._log.counters["drop_history_replay"] += 1
            return False
        self._recent[event.id] = None
        if len(self._recent) > RECENT_MAX:
            self._recent.popitem(last=False)
        return True
