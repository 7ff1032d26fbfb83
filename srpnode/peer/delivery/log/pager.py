"""Pages backwards through a room's log, from where its reader began."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from dataclasses import dataclass

from srpnode.core.logwire import position
from srpnode.peer.delivery.log.archive import Archive, Page
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.log.ledger import RECENT_MAX, Ledger
from srpnode.peer.errors import HistoryError
from srpnode.peer.message import Message
from srpnode.peer.wire.history import trace_of


@dataclass
class Edge:
    position: int  # records up to here are older than all that the reader brings
    before: str | None = None


class Pager:
    def __init__(self, log: LogClient, archive: Archive, ledger: Ledger) -> None:
        self._log, self._archive, self._ledger = log, archive, ledger
        self._edge: Edge | None = None
        self._turn = asyncio.Lock()
        self._returned: OrderedDict[bytes, None] = OrderedDict()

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
            await log.waiters.wait(
                lambda: self._edge or log.has_history is False or log.refusal, None
            )
            if refusal := log.refusal:
                raise HistoryError(str(refusal), refusal.code)
            return (
                await self._page_back(self._edge, count) if self._edge and log.has_history else []
            )

    async def _page_back(self, edge: Edge, count: int) -> list[Message]:
        """A failure leaves the edge where it was, so the next call skips nothing."""
        found: dict[bytes, Message] = {}
        before, has_more = edge.before, True
        while has_more and len(found) < count:
            page = await self._archive.back(before, count - len(found))
            for record in reversed(page.records):
                before = record.cursor
                data = position(before) <= edge.position and await self._archive.download(record)
                if data and (message := self._archive.open(record, data)) is not None:
                    trace = trace_of(message)
                    if trace.key not in self._returned and not self._ledger.has_since_start(trace):
                        found.pop(trace.key, None)  # the oldest copy has the event's place
                        found[trace.key] = message
            has_more = page.has_more and bool(page.records)
        edge.before = before or edge.before
        self._returned.update(dict.fromkeys(found))
        while len(self._returned) > RECENT_MAX:
            self._returned.popitem(last=False)
        return list(reversed(found.values()))
