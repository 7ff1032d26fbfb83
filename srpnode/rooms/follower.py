"""The listener of on(): hands a reader's events to a callback until it is removed."""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import TypeVar

from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.log.reader import REFUSED_S
from srpnode.peer.errors import HistoryError
from srpnode.rooms.errors import GapError
from srpnode.rooms.event import Names
from srpnode.rooms.listener import Callback, call_logged
from srpnode.rooms.lookback import Moment
from srpnode.rooms.reader import Reader
from srpnode.rooms.records import Records

T = TypeVar("T")


class Follower:
    def __init__(self, log: LogClient, records: Records, names: Names) -> None:
        self._log = log
        self._records = records
        self._names = names
        self._label = f"on({', '.join(map(repr, names.values()))})"
        self._task: asyncio.Task[None] | None = None
        self._is_calling = False
        self._is_stopped = False

    def start(self, after: str | Moment, callback: Callback, on_gap: Callback | None) -> None:
        work = self._follow(after, callback, on_gap or _log_gap)
        self._task = asyncio.Task(work)  # never eager, so on() returns first

    def stop(self) -> None:
        """A running callback goes on, since it may be our caller."""
        self._is_stopped = True
        if self._task and not self._is_calling:
            self._task.cancel()

    async def _follow(self, after: str | Moment, callback: Callback, on_gap: Callback) -> None:
        if isinstance(after, Moment):
            moment = after
            after = await self._persist(lambda: moment.find(self._log, self._records.archive))
        with contextlib.closing(Reader(self._log, self._records, self._names, after)) as reader:
            while not self._is_stopped:
                batch = await self._persist(reader.take)
                if batch.has_gap:
                    text = f"{self._label} has missed events, which expired or were removed"
                    await self._call(on_gap, GapError(text))
                for event in batch.events:
                    await self._call(callback, event)
                if not batch.is_end:
                    await asyncio.sleep(0)

    async def _call(self, callback: Callback, argument: object) -> None:
        if not self._is_stopped:
            self._is_calling = True
            await call_logged(self._label, callback, argument)
            self._is_calling = False

    async def _persist(self, work: Callable[[], Awaitable[T]]) -> T:
        while True:
            try:
                return await work()
            except HistoryError as error:
                self._log.warn_once("on() cannot read its room, and keeps trying: %s", error)
            await asyncio.sleep(REFUSED_S)


def _log_gap(gap: GapError) -> None:
    logging.getLogger("srpnode").warning("%s: pass on_gap to handle that", gap)
