"""Explains the gaps of on() and consume(), and keeps them from going back to old events."""

import logging
from collections.abc import Mapping
from typing import Literal

from srpnode.core.logwire import START
from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.log.archive import Archive
from srpnode.rooms.errors import GapError
from srpnode.rooms.event import Event, Names
from srpnode.rooms.listener import Callback, check_callback
from srpnode.rooms.lookback import OLDEST, Start, find_mark
from srpnode.rooms.progress import MARGIN_MS, Mark, Progress
from srpnode.rooms.reader import Batch, Gap

IMPORTED_MS = 60_000  # without a gap, only an import brings events from so long before the start
CAUSES = {
    "expired": "events after its position have expired or were removed",
    "restored": "the server's history was restored or replaced, and lacks its position",
    "": "the server no longer has a part of the history",
}

OnGap = Callback | Literal["skip"] | None

logger = logging.getLogger("srpnode")


def check_on_gap(on_gap: object) -> None:
    """Raises TypeError."""
    if isinstance(on_gap, str):
        if on_gap != "skip":
            raise TypeError(f'on_gap must be a function or "skip", not {on_gap!r}')
    elif on_gap is not None:
        check_callback(on_gap, "on_gap")


class Gaps:
    """It also tracks the progress without `skips`, since a later run may need it.

    Its coroutines raise HistoryError, and can be called again.
    """

    def __init__(self, archive: Archive, call: str, names: Names, skips: bool) -> None:
        self.label = f"{call}({', '.join(map(repr, names.values()))})"
        self.skips = skips
        self.progress = {name: Progress() for name in names.values()}
        self._archive = archive
        self._unbroken: set[str] = set()  # the names that have met no gap since start_at()
        self._skipped = 0  # since the last log line
        self._first_skipped: str | None = None
        self._last_skipped: str | None = None

    def start_at(self, name: str, start: Start) -> None:
        mark = start.mark
        horizon = mark and mark._replace(time_ms=mark.time_ms - IMPORTED_MS)
        self.progress[name] = Progress(mark, horizon)
        self._unbroken.add(name)

    async def find_times(self, cursors: Mapping[str, str], is_stored: bool = False) -> None:
        """For positions that come without their time, while the server still has their records."""
        marks: dict[str, Mark | None] = {OLDEST: Mark(0), START: Mark(0)}
        for name, cursor in cursors.items():
            progress = self.progress[name]
            if (self.skips or is_stored) and not progress.last and cursor not in marks:
                marks[cursor] = await find_mark(self._archive, cursor)
            progress.last = progress.last or marks.get(cursor)

    def explain(self, gaps: Mapping[str, Gap], remedy: str) -> GapError:
        """`gaps` has the gap of each name that has met one."""
        codes = {self._find_cause(name, gap) for name, gap in gaps.items()}
        code = next((each for each in ("restored", "expired") if each in codes), "")
        error = GapError(f"{self.label} may have missed events: {CAUSES[code]}. {remedy}")
        error.code = code
        return error

    async def skip(self, gaps: Mapping[str, Gap]) -> bool:
        """Logs the gaps and goes on. False if it cannot tell which events are newer."""
        for name, gap in gaps.items():
            if gap.code:  # otherwise the reader has kept its place, as at a damaged record
                self.progress[name].note_gap()
                self._unbroken.discard(name)
        await self.check_clock()
        restored = [name for name, gap in gaps.items() if gap.code == "restored"]
        if not all(self.progress[name].horizon for name in restored):
            return False
        logger.warning("%s", self.explain(gaps, "It goes on with newer events"))
        return True

    def has_old(self, batch: Batch) -> bool:
        """If so, call check_clock() before admit()."""
        return any(self._is_old(event, batch) for event in batch.events)

    async def check_clock(self) -> None:
        asked_ms = 1000 * monotonic()
        server_ms = await self._archive.time_ms()
        for progress in self.progress.values():
            progress.note_clock(server_ms, asked_ms)

    def admit(self, event: Event, batch: Batch) -> bool:
        """False for an event to skip, which it counts."""
        if not self._is_old(event, batch):
            self.log_skipped()
            return True
        if not self._skipped:
            self._first_skipped = event.cursor
        self._last_skipped = event.cursor
        self._skipped += 1
        return False

    def note_handled(self, event: Event, batch: Batch) -> None:
        self.progress[event.name].note_event(event.id, batch.times_ms[event.id], 1000 * monotonic())

    def log_skipped(self) -> None:
        if self._skipped:
            text = "%s has skipped %d event(s) from before its position, at the cursors %s to %s"
            logger.warning(text, self.label, self._skipped, self._first_skipped, self._last_skipped)
            self._skipped = 0

    def _is_old(self, event: Event, batch: Batch) -> bool:
        """Without a gap, the author's clock must agree, since one server's clock may be behind."""
        time_ms = batch.times_ms[event.id]
        if event.name in self._unbroken:
            time_ms = max(time_ms, int(1000 * event.time.timestamp()))
        return self.skips and self.progress[event.name].is_old(event.id, time_ms)

    def _find_cause(self, name: str, gap: Gap) -> str:
        """An import can move old records beyond our position, which resembles an expiry."""
        last = self.progress[name].last
        goes_back = last is not None and gap.next_ms < last.time_ms - MARGIN_MS
        return "" if gap.code == "expired" and goes_back else gap.code
