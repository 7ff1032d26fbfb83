"""Finds out why the kernel drops an identity's datagrams, and when it last refused to send one."""

import time
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from srpnode.net import filter as net_filter

# An identity is overloaded if its overruns of the last minute were both frequent and many.
# A single burst, or a pause of the machine, has ended before an operator could act.
WINDOW_S = 60
OVERLOAD_SPAN_S = 10
OVERLOAD_UPDATES = 3
OVERLOAD_SHARE = 0.01  # of the datagrams


class Interval(NamedTuple):
    """The datagrams between two updates."""

    end_s: float
    received: int
    overruns: int


class Losses:
    """Follows the counters of one I/O loop. Call update() about once a second."""

    def __init__(self, read_counters: Callable[[], dict[str, int]]) -> None:
        self.overruns = 0  # datagrams that found the receive buffer full
        self._read_counters = read_counters
        self._machine_overruns = net_filter.overruns()
        self._counters = read_counters()
        self._forbidden_s: float | None = None
        self._intervals: deque[Interval] = deque()  # of the window

    def update(self) -> int:
        """Returns the number of overruns since the last call."""
        machine_overruns = net_filter.overruns()  # first, so that its interval includes ours
        counters = self._read_counters()
        new = self._count_overruns(counters["in_kernel_drops"] - self._counters["in_kernel_drops"])
        self.overruns += new
        self._note_interval(counters["in_datagrams"] - self._counters["in_datagrams"], new)
        if counters["out_drop_forbidden"] > self._counters["out_drop_forbidden"]:
            self._forbidden_s = time.monotonic()
        self._machine_overruns = machine_overruns
        self._counters = counters
        return new

    def is_overloaded(self) -> bool:
        """Whether the loop keeps falling behind its socket."""
        lossy_s = [each.end_s for each in self._intervals if each.overruns]
        if len(lossy_s) < OVERLOAD_UPDATES or lossy_s[-1] - lossy_s[0] < OVERLOAD_SPAN_S:
            return False
        lost = sum(each.overruns for each in self._intervals)
        received = sum(each.received for each in self._intervals)
        return lost >= OVERLOAD_SHARE * (lost + received)

    def forbidden_age_s(self) -> float | None:
        """The time since a firewall last refused a datagram, or None if none has."""
        if self._read_counters()["out_drop_forbidden"] > self._counters["out_drop_forbidden"]:
            return 0.0
        if self._forbidden_s is None:
            return None
        return round(time.monotonic() - self._forbidden_s, 3)

    def _note_interval(self, received: int, overruns: int) -> None:
        now_s = time.monotonic()
        self._intervals.append(Interval(now_s, received, overruns))
        while now_s - self._intervals[0].end_s > WINDOW_S:
            self._intervals.popleft()

    def _count_overruns(self, dropped: int) -> int:
        """A socket's drops include bad checksums and filtered garbage. The machine's do not."""
        if dropped <= 0:
            return 0
        before = self._machine_overruns
        now = net_filter.overruns()
        return dropped if before is None or now is None else min(dropped, now - before)
