"""The listener of on(): hands a reader's events to a callback until it is removed."""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import TypeVar

from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.errors import HistoryError
from srpnode.rooms.event import Names
from srpnode.rooms.gaps import Gaps, OnGap
from srpnode.rooms.listener import Callback, call_logged, start_logged
from srpnode.rooms.lookback import Moment
from srpnode.rooms.reader import Batch, Gap, Reader
from srpnode.rooms.records import Records

GOES_ON = "It goes on with the oldest event that is left"

T = TypeVar("T")


class Follower:
    def __init__(self, log: LogClient, records: Records, names: Names) -> None:
        self._log = log
        self._records = records
        self._names = names
        self._gaps = Gaps(records.archive, "on", names, skips=False)
        self._task: asyncio.Task[None] | None = None
        self._is_calling = False
        self._is_stopped = False

    def start(self, after: str | Moment, callback: Callback, on_gap: OnGap) -> None:
        self._gaps.skips = on_gap == "skip" or (on_gap is None and isinstance(after, Moment))
        work = self._follow(after, callback, on_gap if callable(on_gap) else _log_gap)
        self._task = start_logged(self._gaps.label, work)

    def stop(self) -> None:
        """A running callback goes on, since it may be our caller."""
        self._is_stopped = True
        if self._task and not self._is_calling:
            self._task.cancel()

    async def _follow(self, after: str | Moment, callback: Callback, on_gap: Callback) -> None:
        cursor = await self._persist(lambda: self._find_start(after))
        with contextlib.closing(Reader(self._log, self._records, self._names, cursor)) as reader:
            while not self._is_stopped:
                batch = await self._persist(reader.take)
                if batch.gap:
                    await self._pass_gap(batch.gap, on_gap)
                await self._deliver(batch, callback)
                if batch.is_end:
                    self._gaps.log_skipped()
                else:
                    await asyncio.sleep(0)

    async def _find_start(self, after: str | Moment) -> str:
        if isinstance(after, str):
            await self._gaps.find_times(dict.fromkeys(self._names.values(), after))
            return after
        start = await after.find(self._log, self._records.archive)
        for name in self._names.values():
            self._gaps.start_at(name, start)
        return start.cursor

    async def _pass_gap(self, gap: Gap, on_gap: Callback) -> None:
        found = dict.fromkeys(self._names.values(), gap)
        is_skipped = self._gaps.skips and await self._persist(lambda: self._gaps.skip(found))
        if not is_skipped:
            await self._call(on_gap, self._gaps.explain(found, GOES_ON))

    async def _deliver(self, batch: Batch, callback: Callback) -> None:
        if self._gaps.has_old(batch):
            await self._persist(self._gaps.check_clock)
        for event in batch.events:
            if self._gaps.admit(event, batch):
                await self._call(callback, event)
                self._gaps.note_handled(event, batch)

    async def _call(self, callback: Callback, argument: object) -> None:
        if not self._is_stopped:
            self._is_calling = True
            await call_logged(self._gaps.label, callback, argument)
            self._is_calling = False

    async def _persist(self, work: Callable[[], Awaitable[T]]) -> T:
        return await self._log.retries.run(work, self._records.archive.on_outcome, self._warn)

    def _warn(self, error: HistoryError) -> bool:
        self._log.warn_once("on() cannot read its room, and keeps trying: %s", error)
        return True


def _log_gap(gap: Exception) -> None:
    logging.getLogger("srpnode").warning("%s: pass on_gap to handle that", gap)
