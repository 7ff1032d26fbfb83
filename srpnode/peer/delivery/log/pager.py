"""Pages backwards through a room's log, from where its reader began."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from srpnode.core.logwire import position
from srpnode.peer.delivery.log.archive import Archive, Page
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.reading.ledger import IdSet, id_of
from srpnode.peer.errors import HistoryError
from srpnode.peer.message import Message
from srpnode.peer.wire.history import trace_of

# The log stores a repeated append soon after the original, so only IDs near the edge matter.
BROUGHT_MAX = 4096
RETURNED_MAX = 32_768


@dataclass
class Edge:
    position: int  # records up to here are older than all that the reader brings
    before: str | None = None


class Pager:
    def __init__(
        self,
        log: LogClient,
        archive: Archive,
        report_gap: Callable[[], None],
        needs_log: bool = False,
    ) -> None:
        self._needs_log = needs_log  # so there is no empty result without history
        self._log = log
        self._archive = archive
        self._report_gap = report_gap
        self._edge: Edge | None = None
        self._turn = asyncio.Lock()
        self._brought = IdSet()  # the first events of the reader
        self._returned: dict[bytes, None] = {}

    def note_event(self, event_id: bytes) -> None:
        """Takes each event of the reader."""
        if len(self._brought) < BROUGHT_MAX:
            self._brought.add(event_id)

    def note_page(self, page: Page) -> None:
        """Takes each page of the reader."""
        first = page.records[0].cursor if page.records else None
        if page.has_gap or not self._edge:
            self._edge = Edge(position(first) - 1 if first else position(page.cursor))
            self._log.waiters.check()
        self._edge.before = self._edge.before or first

    async def older(self, count: int) -> list[Message]:
        """Concurrent calls get consecutive pages. Raises HistoryError."""
        log = self._log
        async with self._turn:
            await log.recheck_refusal()
            await log.waiters.wait(lambda: self._edge or self._is_absent() or log.refusal, None)
            if refusal := log.refusal:
                raise HistoryError(str(refusal), refusal.code)
            if self._edge is None or self._is_absent():
                return []
            return await self._page_back(self._edge, count)

    def _is_absent(self) -> bool:
        return self._log.has_history is False and not self._needs_log

    async def _page_back(self, edge: Edge, count: int) -> list[Message]:
        """A failure leaves the edge where it was, so the next call skips nothing."""
        found: dict[bytes, Message] = {}
        before = edge.before
        has_more = True
        while has_more and len(found) < count:
            page = await self._archive.back(before, count - len(found))
            for record in reversed(page.records):
                before = record.cursor
                data = position(before) <= edge.position and await self._archive.download(record)
                if data is None:
                    self._report_gap()
                if data and (message := self._archive.open(record, data)) is not None:
                    key = id_of(trace_of(message))
                    if key not in self._returned and key not in self._brought:
                        found.pop(key, None)  # the oldest copy has the event's place
                        found[key] = message
            if page.has_gap:
                self._report_gap()
            has_more = page.has_more and bool(page.records)
        edge.before = before or edge.before
        self._returned = dict.fromkeys([*self._returned, *found][-RETURNED_MAX:])
        return list(reversed(found.values()))
