"""The one loop that repeats a client's failed requests to history.

A new request goes at once, and one that has lost its connection goes when there is another.
A refused request waits in line with those that were refused for the same cause.

Invariants:
  - After each pause, only the first in a line goes. So a lasting refusal costs the same for any
    number of requests. If that one fails again, it joins the end, so none can block the others.
  - Each success wakes several more, until the line is empty or the refusal is back.
  - The pause of reads is at most PAUSE_MAX_S, and everybody in line is reminded after each.
  - A request that a call waits for need not wait for its turn.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TypeVar

from srpnode.core.logwire import PART_BYTES
from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.log.connection import TRANSIENT, LimitError
from srpnode.peer.errors import HistoryError

PAUSE_S = 0.5
PAUSE_MAX_S = 5.0  # only the pause of a record grows further
# The first pause, the one up to which it doubles, and later its part of the refusal's age.
PAUSES_S = {"storage": (PAUSE_S, PAUSE_S, 0.01), "limit": (5, 5, 0.1), "other": (PAUSE_S, 5, 0.1)}
LASTING_BYTES_PER_S = 200  # of refused records: 17 MB a day, like a read every PAUSE_MAX_S
REFUSED_BYTES_PER_S = 50_000  # the same, while the refusal is new
CHEAP_BYTES_MAX = 1000  # such a record costs hardly more than a read
BURST_S = 3600  # of LASTING_BYTES_PER_S, which calls may use at once
WAKES = 8  # by one success; the server may have had room for that request alone

T = TypeVar("T")
OnOutcome = Callable[[HistoryError | None], None]
Cause = tuple[str, str, int]


def is_transient(error: HistoryError) -> bool:
    return error.code in TRANSIENT


def always(_: HistoryError) -> bool:
    """For a listener, which outlasts any refusal."""
    return True


def _ignore(_: object) -> None:
    pass


@dataclass(eq=False)
class Place:
    """Of one request in its line."""

    wake: Callable[[], None]
    remind: OnOutcome
    error: HistoryError
    cause: Cause
    size: int
    since_s: float  # when the request was first refused for this cause
    due_s: float  # when it goes if a call waits for it
    is_called: bool = False


def find_pause_s(error: HistoryError, size: int, age_s: float) -> float:
    row = "limit" if isinstance(error, LimitError) else "other"
    first_s, doubled_s, age_part = PAUSES_S["storage" if error.code == "unavailable" else row]
    longest_s = PAUSE_MAX_S + size / LASTING_BYTES_PER_S
    pause_s = max(first_s, min(age_s, doubled_s), min(age_part * age_s, longest_s))
    if isinstance(error, LimitError):  # an earlier attempt only helps if the operator raises it
        return min(pause_s, max(error.retry_s, PAUSE_S))
    return pause_s if is_transient(error) else max(pause_s, size / REFUSED_BYTES_PER_S)


class Retries:
    def __init__(
        self, is_connected: Callable[[], object], connected: Callable[[], Awaitable[object]]
    ) -> None:
        self._is_connected = is_connected
        self._connected = connected
        self._lines: dict[Cause, list[Place]] = {}  # none is empty, and each has a pause
        self._pauses: dict[Cause, asyncio.TimerHandle] = {}
        self._spent_s = -math.inf  # until when calls have used up their traffic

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
        place = None
        while True:
            if after:
                on_outcome(after)
                if self._is_connected():
                    turn = asyncio.Event()
                    place = self.defer(after, turn.set, size, place, on_outcome)
                    try:
                        await turn.wait()
                    finally:
                        self.leave(place)
                await self._connected()
            try:
                result = await attempt()
            except HistoryError as error:
                if not is_repeated(error):
                    raise
                after = error
                continue
            self.note_success(place)
            on_outcome(None)
            return result

    def defer(
        self,
        error: HistoryError,
        wake: Callable[[], None],
        size: int,
        last: Place | None,
        remind: OnOutcome = _ignore,
    ) -> Place:
        """For a queue that sends by itself. `last` is the request's previous place."""
        # Reads, small records and large ones wait apart, because their pauses differ.
        cause = error.code, str(error), (size > 0) + (size > PART_BYTES)
        since_s = last.since_s if last and last.cause == cause else monotonic()
        place = Place(wake, remind, error, cause, size, since_s, monotonic() + PAUSE_MAX_S)
        self._lines.setdefault(cause, []).append(place)
        if cause not in self._pauses:
            self._start_pause(cause)
        return place

    def leave(self, place: Place | None) -> bool:
        """Returns whether it was in line."""
        if not place or place not in (line := self._lines.get(place.cause, [])):
            return False
        line.remove(place)
        if not line:
            self._wake(place.cause, 0)
        return True

    def hasten(self, place: Place | None) -> None:
        """A call waits for this request. For larger records, all calls share a rate limit."""
        if not place or place.is_called:
            return
        if place.size > CHEAP_BYTES_MAX:
            if self._spent_s > monotonic():
                return
            self._spent_s = max(self._spent_s, monotonic() - BURST_S)
            self._spent_s += place.size / LASTING_BYTES_PER_S
        asyncio.get_running_loop().call_later(place.due_s - monotonic(), self._call, place)
        place.is_called = True

    def is_stale(self, place: Place | None) -> bool:
        """Whether the refusal is so old that a call waits for the next response instead."""
        if not place or not place.is_called or not self._is_connected():
            return False
        return place.size <= PART_BYTES and monotonic() > place.due_s

    def _call(self, place: Place) -> None:
        if self.leave(place):
            place.wake()

    def note_success(self, place: Place | None) -> None:
        if place and (line := self._lines.get(place.cause)):
            self._wake(place.cause, len(line) if place.error.code == "unavailable" else WAKES)

    def hurry(self) -> None:
        """There is a new connection, whose service may not refuse."""
        for cause in tuple(self._lines):
            self._wake(cause, 1)

    def _wake(self, cause: Cause, count: int) -> None:
        """Ends the pause for the first requests, and starts another for the rest."""
        if pause := self._pauses.pop(cause, None):
            pause.cancel()
        line = self._lines.pop(cause, [])
        if rest := line[count:]:
            self._lines[cause] = rest
            self._start_pause(cause)
        for place in line[:count]:
            place.wake()
        for place in rest:
            place.remind(line[0].error)

    def _start_pause(self, cause: Cause) -> None:
        first = self._lines[cause][0]
        pause_s = find_pause_s(first.error, first.size, monotonic() - first.since_s)
        self._pauses[cause] = asyncio.get_running_loop().call_later(pause_s, self._wake, cause, 1)
