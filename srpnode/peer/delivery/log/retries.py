"""The one loop that repeats a client's failed requests to history.

A new request goes at once, and one that has lost its connection goes when there is another.
A refused request waits in line with those that were refused for the same cause.

Invariants:
  - After each pause, only the first in a line goes. So a lasting refusal costs the same for any
    number of requests. If that one fails again, it joins the end, so none can block the others.
  - Each success wakes several more, until the line is empty or the refusal is back.
  - The pause of reads is at most PAUSE_MAX_S, and everybody in line is reminded after each.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import TypeVar

from srpnode.core.logwire import PART_BYTES
from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.log.connection import TRANSIENT, LimitError
from srpnode.peer.errors import HistoryError

PAUSE_S = 0.5
PAUSE_MAX_S = 5.0  # the pause doubles up to this; only that of an append grows further
AGE_PART = 0.1  # of the time that a refusal has lasted: the further growth
AGE_BYTES = 2_000_000  # a large record grows it faster: by the whole age for this size
OUTAGE_AGE_PART = 0.01  # of the time that the server's storage has failed: the pause
LASTING_BYTES_PER_S = 200  # of refused records: 17 MB a day, like a read every PAUSE_MAX_S
REFUSED_BYTES_PER_S = 50_000  # the same, while the refusal is new
WAKES = 8  # by one success; the server may have had room for that request alone
FORGET_S = 120.0  # after which a cause without a line counts as new

T = TypeVar("T")
OnOutcome = Callable[[HistoryError | None], None]


def is_transient(error: HistoryError) -> bool:
    return error.code in TRANSIENT


def always(_: HistoryError) -> bool:
    """For a listener, which outlasts any refusal."""
    return True


def _ignore(_: object) -> None:
    pass


def _find_pause_s(error: HistoryError, age_s: float, size: int) -> float:
    longest_s = PAUSE_MAX_S + size / LASTING_BYTES_PER_S
    if error.code == "unavailable":
        return min(max(PAUSE_S, OUTAGE_AGE_PART * age_s), longest_s)
    grown_s = max(AGE_PART, size / AGE_BYTES) * age_s
    pause_s = max(PAUSE_S, min(age_s, PAUSE_MAX_S), min(grown_s, longest_s))
    if isinstance(error, LimitError):  # an earlier attempt only helps if the operator raises it
        pause_s = max(pause_s, PAUSE_MAX_S + size / REFUSED_BYTES_PER_S)
        return min(pause_s, max(error.retry_s, PAUSE_S))
    return pause_s if is_transient(error) else max(pause_s, size / REFUSED_BYTES_PER_S)


class Line:
    """The requests that were refused for one cause."""

    def __init__(self, error: HistoryError) -> None:
        self._error = error
        self._waiting: dict[Callable[[], None], tuple[int, OnOutcome]] = {}  # by their wake
        self._since_s = monotonic()
        self._active_s = self._since_s  # when the last request came or went
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_stale(self) -> bool:
        return not self._waiting and monotonic() > self._active_s + FORGET_S

    def join(
        self, error: HistoryError, wake: Callable[[], None], size: int, remind: OnOutcome
    ) -> None:
        self._error = error
        self._active_s = monotonic()
        self._since_s = min(self._since_s, self._active_s)
        self._waiting[wake] = size, remind
        self._start_pause()

    def leave(self, wake: Callable[[], None]) -> None:
        self._waiting.pop(wake, None)
        if not self._waiting:
            self.wake(0)

    def note_success(self) -> None:
        self._since_s = math.inf
        self.wake(len(self._waiting) if self._error.code == "unavailable" else WAKES)

    def wake(self, count: int) -> None:
        """Ends the pause for the first requests, and starts another for the rest."""
        if self._timer:
            self._timer.cancel()
            self._timer = None
        woken = list(islice(self._waiting, count))
        for wake in woken:
            del self._waiting[wake]
            self._active_s = monotonic()
        self._start_pause()
        for wake in woken:
            wake()

    def _start_pause(self) -> None:
        if self._waiting and not self._timer:
            size, _ = next(iter(self._waiting.values()))
            pause_s = _find_pause_s(self._error, max(0, monotonic() - self._since_s), size)
            self._timer = asyncio.get_running_loop().call_later(pause_s, self._end_pause)

    def _end_pause(self) -> None:
        self.wake(1)
        for _, remind in tuple(self._waiting.values()):
            remind(self._error)


class Retries:
    def __init__(
        self, is_connected: Callable[[], object], connected: Callable[[], Awaitable[object]]
    ) -> None:
        self._is_connected = is_connected
        self._connected = connected
        self._lines: dict[tuple[str, str, int], Line] = {}

    async def run(
        self,
        attempt: Callable[[], Awaitable[T]],
        on_outcome: OnOutcome = _ignore,
        is_repeated: Callable[[HistoryError], bool] = is_transient,
        size: int = 0,
        after: HistoryError | None = None,
    ) -> T:
        """Calls `attempt` until it returns, which it should as soon as the server has responded.

        on_outcome     gets each error that is repeated, again while it lasts, and None at success
        is_repeated    is asked once for each HistoryError; otherwise the error is raised
        size           of the record that the attempt sends
        after          an error that the caller has met itself: the loop starts with its pause
        """
        line = None
        while True:
            if after:
                on_outcome(after)
                if self._is_connected():
                    line = await self._wait_in_line(after, size, on_outcome)
                await self._connected()
            try:
                result = await attempt()
            except HistoryError as error:
                if not is_repeated(error):
                    raise
                after = error
                continue
            if line:
                line.note_success()
            on_outcome(None)
            return result

    def defer(
        self, error: HistoryError, wake: Callable[[], None], size: int, remind: OnOutcome = _ignore
    ) -> Line:
        """For a queue that sends by itself. It calls note_success() of the result in the end.

        Reads, small records and large ones wait apart, because their pauses differ.
        """
        self._lines = {cause: line for cause, line in self._lines.items() if not line.is_stale}
        cause = error.code, str(error), (size > 0) + (size > PART_BYTES)
        line = self._lines.setdefault(cause, Line(error))
        line.join(error, wake, size, remind)
        return line

    def hurry(self) -> None:
        """There is a new connection, whose service may not refuse."""
        for line in tuple(self._lines.values()):
            line.wake(1)

    async def _wait_in_line(self, error: HistoryError, size: int, remind: OnOutcome) -> Line:
        turn = asyncio.Event()
        line = self.defer(error, turn.set, size, remind)
        try:
            await turn.wait()
        finally:
            line.leave(turn.set)
        return line
