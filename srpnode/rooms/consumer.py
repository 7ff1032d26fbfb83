"""One call of consume(), which runs in its caller's task.

The rule: the position passes an event only when the handler has returned, and the room is still
open. A gap counts as an event whose handler is `on_gap`.

Each name has a cursor, and reading starts at the oldest of them. A name whose cursor lies ahead
gets no events until the reader is there. From then on, its cursor moves with the reader.
"""

import asyncio
import contextlib
from collections.abc import Coroutine
from dataclasses import dataclass
from typing import Any, TypeVar

from srpnode.core.logwire import position
from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.errors import ClosedError
from srpnode.rooms.event import Event, Names
from srpnode.rooms.gaps import Gaps, OnGap
from srpnode.rooms.listener import Callback, call
from srpnode.rooms.lookback import OLDEST, Moment
from srpnode.rooms.positions import Positions
from srpnode.rooms.reader import Batch, Gap, Reader, find_gap
from srpnode.rooms.records import Records
from srpnode.rooms.waits import Stop, Waits

TURN_S = 0.01  # of handlers that never await, before the event loop gets a turn
PAUSE_S = 1e-6  # unlike sleep(0), a timer lets the handler of a pending signal run first
REMEDY = (
    'Pass on_gap="skip" to go on with newer events, or a function to go on with the oldest one '
    "that is left"
)
NO_TIME = (
    "It cannot tell which events are newer, because its position has no commit time, or the "
    "server's clock is behind. Pass a cursor as `after`, or a function as on_gap to go on with "
    "the oldest event"
)

T = TypeVar("T")


@dataclass(frozen=True)
class Job:
    """The arguments of Room.consume(). A word in `after` has become OLDEST or a Moment."""

    names: Names
    handler: Callback
    after: str | Moment
    stops_at_end: bool
    stop: Stop | None
    on_gap: OnGap
    on_cursor: Callback | None
    timeout_s: float | None


class EndedError(Exception):
    """The room is closed, or `stop` is set. Unlike ClosedError, no handler raises it."""


class Consumer:
    def __init__(
        self, log: LogClient, records: Records, positions: Positions, waits: Waits, job: Job
    ) -> None:
        self._log = log
        self._records = records
        self._positions = positions
        self._waits = waits
        self._job = job
        self._gaps = Gaps(records.archive, "consume", job.names, job.on_gap == "skip")
        self._cursors: dict[str, str] = {}  # by name
        self._ahead: dict[str, int] = {}  # the positions that the reader has not reached
        self._cursor = OLDEST  # up to which all names are handled
        self._turn_end_s = 0.0
        self._is_writable = False  # the state, as far as this call has seen
        self._is_calling = False  # it stays set if the callback fails

    async def run(self) -> str:
        """Returns the last cursor, or OLDEST if it has none."""
        with self._positions.claim(self._job.names.values(), self._waits) as self._cursors:
            # Otherwise "start" keeps its meaning, since the next caller may need every event.
            must_resume = bool(self._cursors) or isinstance(self._job.after, Moment)
            try:
                with contextlib.suppress(EndedError):
                    await self._find_start()
                    await self._read()
            except BaseException:
                if must_resume or self._is_calling:
                    self._positions.note_failure(self._cursors, self._gaps.progress)
                raise
            finally:
                self._gaps.log_skipped()
        return self._cursor

    async def _read(self) -> None:
        reader = Reader(self._log, self._records, self._job.names, self._cursor)
        with contextlib.closing(reader):
            while True:
                batch = await self._wait(reader.take())
                await self._handle(batch)
                if batch.is_end and self._job.stops_at_end:
                    return

    async def _load_positions(self) -> None:
        after = self._job.after
        gaps = self._gaps
        is_cursor = isinstance(after, str) and after != OLDEST
        new = [each for each in gaps.progress if is_cursor or each not in self._cursors]
        if isinstance(after, str):
            self._cursors.update(dict.fromkeys(new, after))
        for name, cursor in self._cursors.items():
            gaps.progress[name] = self._positions.take_progress(name, cursor)
        if new and isinstance(after, Moment):
            start = await self._wait(after.find(self._log, self._records.archive))
            for name in new:
                self._cursors[name] = start.cursor
                gaps.start_at(name, start)
        if new:
            self._positions.commit(self._cursors, gaps.progress)

    async def _find_start(self) -> None:
        await self._load_positions()
        if len(set(self._cursors.values())) == 1:  # the result if we are stopped meanwhile
            self._cursor = next(iter(self._cursors.values()))
        await self._wait(self._gaps.find_times(self._cursors, self._positions.is_stored))
        if len(set(self._cursors.values())) > 1 and (lost := await self._find_lost(self._cursors)):
            await self._pass_gaps(lost)
            self._cursors.update(dict.fromkeys(lost, OLDEST))
        self._cursor = min(self._cursors.values(), key=lambda each: position(each) if each else -1)
        self._ahead = {
            name: position(each) for name, each in self._cursors.items() if each != self._cursor
        }

    async def _find_lost(self, cursors: dict[str, str]) -> dict[str, Gap]:
        """The names whose cursors the log does not have, as after a restore."""
        lost = {}
        for cursor in set(cursors.values()) - {OLDEST}:
            if gap := find_gap(cursor, await self._wait(self._records.archive.next(cursor))):
                lost[cursor] = gap
        return {name: lost[cursor] for name, cursor in cursors.items() if cursor in lost}

    async def _handle(self, batch: Batch) -> None:
        if batch.gap:
            lost = await self._find_lost({name: self._cursors[name] for name in self._ahead})
            reached = self._cursors.keys() - self._ahead.keys()
            await self._pass_gaps(dict.fromkeys(reached, batch.gap) | lost)
            for name in lost:
                del self._ahead[name]
        if self._gaps.has_old(batch):
            await self._wait(self._gaps.check_clock())
        for event in batch.events:
            await self._handle_event(event, batch)
        if batch.is_end:
            self._gaps.log_skipped()
        if batch.cursor != self._cursor:
            if self._job.on_cursor:
                await self._call(self._job.on_cursor, batch.cursor)
            self._advance(batch.cursor)

    async def _handle_event(self, event: Event, batch: Batch) -> None:
        assert event.cursor
        is_handled = position(event.cursor) <= self._ahead.get(event.name, 0)
        if is_handled or not self._gaps.admit(event, batch):
            return
        if not self._is_writable and not self._waits.is_closed:
            # On a full disk, each start would otherwise handle this event and then fail.
            self._positions.write(self._cursors, self._gaps.progress)
            self._is_writable = True
        await self._call(self._job.handler, event)
        self._gaps.note_handled(event, batch)
        self._advance(event.cursor)

    async def _pass_gaps(self, found: dict[str, Gap]) -> None:
        on_gap = self._job.on_gap
        if callable(on_gap):
            await self._call(on_gap, self._gaps.explain(found, REMEDY))
        elif on_gap is None:
            raise self._gaps.explain(found, REMEDY)
        elif not await self._wait(self._gaps.skip(found)):
            raise self._gaps.explain(found, NO_TIME)

    async def _call(self, callback: Callback, argument: object) -> None:
        """Returns only if the position may pass."""
        if monotonic() >= self._turn_end_s:
            await asyncio.sleep(PAUSE_S)
            self._turn_end_s = monotonic() + TURN_S
        stop = self._job.stop
        if self._waits.is_closed or (stop and stop.is_set()):
            raise EndedError
        self._is_calling = True
        await call(callback, argument)
        self._is_calling = False
        if self._waits.is_closed:
            raise EndedError

    def _advance(self, cursor: str) -> None:
        self._cursor = cursor
        self._ahead = {name: at for name, at in self._ahead.items() if at > position(cursor)}
        for name in self._cursors.keys() - self._ahead.keys():
            self._cursors[name] = cursor
        self._positions.save(self._cursors, self._gaps.progress)

    async def _wait(self, work: Coroutine[Any, Any, T]) -> T:
        job = self._job
        timeout_s = job.timeout_s if job.stops_at_end else None
        try:
            result = await self._waits.run(work, timeout_s, job.stop, is_call=job.stops_at_end)
        except ClosedError:
            raise EndedError from None
        self._turn_end_s = monotonic() + TURN_S
        return result
