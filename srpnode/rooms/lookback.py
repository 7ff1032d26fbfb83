"""Searches a room's log from its end: for the newest events, or for a moment in time."""

import logging
from collections.abc import AsyncIterator
from typing import NamedTuple

from srpnode.core.logwire import PAGE_RECORDS, START, Listed, position
from srpnode.net.clock import now_ns
from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.log.archive import Archive, Page
from srpnode.peer.delivery.log.client import LogClient
from srpnode.rooms.event import Event, EventList, Names
from srpnode.rooms.progress import DRIFT, MARGIN_MS, Mark
from srpnode.rooms.records import Missing, Records

OLDEST = ""  # in place of a cursor
NO_HASH = START.removeprefix("0")

logger = logging.getLogger("srpnode")


class Start(NamedTuple):
    cursor: str
    mark: Mark | None = None


class Moment:
    """Now, as a place in the log that can be found later.

    behind    the cursor of an event that is known to be older
    """

    def __init__(self, behind: str | None = None) -> None:
        self._behind = behind
        self._started_s = monotonic()
        self._started_ns = now_ns()  # this clock also runs during a suspend

    async def find(self, log: LogClient, archive: Archive) -> Start:
        """A place before all events that were sent after the moment. Raises HistoryError."""
        server_ms = await archive.time_ms()
        age_s = max(monotonic() - self._started_s, (now_ns() - self._started_ns) / 1e9)
        moment_ms = int(server_ms - 1000 * age_s * (1 + DRIFT) - MARGIN_MS)
        mark = Mark(moment_ms, (), 1000 * self._started_s)
        is_empty = True
        async for page in _pages_back(archive, 1):
            for record in reversed(page.records):
                if record.time_ms < moment_ms or record.cursor == self._behind:
                    return Start(record.cursor, max(mark, _mark_after(record)))
            is_empty = is_empty and not page.records and not page.has_gap
        if age_s > log.retention_s:
            return Start(START, mark)  # a reader then reports a gap if the log has lost any record
        return Start(page.cursor if is_empty else OLDEST, mark)


async def find_mark(archive: Archive, cursor: str) -> Mark | None:
    """None if the log does not have the cursor's record. Raises HistoryError."""
    page = await archive.back(f"{position(cursor) + 2}{NO_HASH}", 2)
    record = next((each for each in page.records if each.cursor == cursor), None)
    if record is None:
        return None
    last = page.records[-1]
    is_within_commit = last is not record and last.time_ms == record.time_ms
    mark = _mark_after(record)
    return mark._replace(time_ms=record.time_ms) if is_within_commit else mark


def _mark_after(record: Listed) -> Mark:
    return Mark(record.time_ms + 1, (), 1000 * monotonic())


async def latest(
    records: Records, names: Names, count: int, before: str | None = None
) -> EventList:
    """Raises HistoryError."""
    found: dict[str, Event] = {}
    result = EventList()
    has_gap = False
    async for page in _pages_back(records.archive, count, before, frozenset(names)):
        has_gap |= page.has_gap
        for record in reversed(page.records):
            if len(found) == count:
                break
            event = await records.open(record, names)
            has_gap |= event is Missing.GONE
            if isinstance(event, Event):
                found.pop(event.id, None)  # the oldest copy has the event's place
                found[event.id] = event
        if len(found) == count:
            break
    if has_gap:
        logger.warning("latest() lacks events that were removed or are damaged on the server")
        result.complete = False
    result.extend(reversed(found.values()))
    return result


async def _pages_back(
    archive: Archive, count: int, before: str | None = None, names: frozenset[bytes] | None = None
) -> AsyncIterator[Page]:
    """The first page has `count` records. Further ones start small, since few may be missing."""
    page = await archive.back(before, count, names)
    yield page
    count = max(4, count // 4)
    while page.has_more and page.records:
        page = await archive.back(page.records[0].cursor, count, names)
        yield page
        count = min(2 * count, PAGE_RECORDS)
