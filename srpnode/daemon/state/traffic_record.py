"""The bytes in and out of each day and month (UTC), as a provider bills them.

Unlike the volume of the quota, they include the traffic of refused clients. volume.py saves both.
"""

import calendar
import time
from typing import Annotated, NamedTuple, TypedDict

from srpnode.process.exchange import Count, Time, matching

DAYS_MAX = 62
MONTHS_MAX = 12
DAY_S = 86_400
RATE_DAYS = 7  # whole days before today, so that a forecast covers a weekend
RATE_LEAST_S = 60

Day = Annotated[str, matching(r"\d{4}-\d\d-\d\d")]
Month = Annotated[str, matching(r"\d{4}-\d\d")]


class Carried(NamedTuple):
    """The traffic of one process since its start, with headers."""

    started_s: float  # tells it from its predecessor
    in_bytes: int
    out_bytes: int


class SavedRecord(TypedDict):
    since: Time
    days: dict[Day, tuple[Count, Count]]  # in and out
    months: dict[Month, tuple[Count, Count]]
    earlier: dict[Month, Count]  # the volume before `since`, which has no direction
    readings: dict[str, tuple[float, Count, Count]]  # the last Carried of each process


class Period(TypedDict):
    """A day or a month, as `srpnode traffic --json` prints it."""

    date: str
    in_bytes: int
    out_bytes: int
    total_bytes: int


class Report(TypedDict):
    since: float
    days: list[Period]
    months: list[Period]
    forecast: Period | None  # for the whole of this month


class TrafficRecord:
    def __init__(self, saved: SavedRecord | None, earlier: dict[str, int]) -> None:
        """earlier: for a record that begins now"""
        self.saved = saved or SavedRecord(
            since=time.time(), days={}, months={}, earlier=earlier, readings={}
        )
        for month in self.saved["earlier"]:
            self.saved["months"].setdefault(month, (0, 0))

    def add(self, process: str, carried: Carried) -> None:
        """Adds what a process has carried since its last reading.

        A process that is older than the record may have run for months, so it counts from now on.
        """
        last = Carried(*self.saved["readings"].get(process, (0, 0, 0)))
        if last.started_s != carried.started_s:
            is_older = carried.started_s < self.saved["since"]
            last = carried if is_older else Carried(carried.started_s, 0, 0)
        new_in = max(carried.in_bytes - last.in_bytes, 0)
        new_out = max(carried.out_bytes - last.out_bytes, 0)
        reading = carried.started_s, last.in_bytes + new_in, last.out_bytes + new_out
        self.saved["readings"][process] = reading
        today = _name_day(time.time())
        _add_to(self.saved["days"], today, new_in, new_out, DAYS_MAX)
        _add_to(self.saved["months"], today[:7], new_in, new_out, MONTHS_MAX)
        for month in self.saved["earlier"].keys() - self.saved["months"].keys():
            del self.saved["earlier"][month]

    def total_of(self, month: str) -> int:
        return self._describe(month, self.saved["months"].get(month, (0, 0)))["total_bytes"]

    def report(self) -> Report:
        """The oldest periods come first."""
        return {
            "since": self.saved["since"],
            "days": [self._describe(*item) for item in sorted(self.saved["days"].items())],
            "months": [self._describe(*item) for item in sorted(self.saved["months"].items())],
            "forecast": self._forecast(time.time()),
        }

    def _describe(self, date: str, counted: tuple[int, int]) -> Period:
        total = sum(counted) + self.saved["earlier"].get(date, 0)
        return Period(date=date, in_bytes=counted[0], out_bytes=counted[1], total_bytes=total)

    def _forecast(self, now_s: float) -> Period | None:
        """The month so far, and the rest of it at the rate of the last week."""
        start_s = max(self.saved["since"], now_s - now_s % DAY_S - RATE_DAYS * DAY_S)
        if now_s - start_s < RATE_LEAST_S:
            return None
        first, today = _name_day(start_s), _name_day(now_s)
        recent = [each for day, each in self.saved["days"].items() if first <= day <= today]
        year, month = time.gmtime(now_s)[:2]
        last_day_s = calendar.timegm((year, month, calendar.monthrange(year, month)[1], 0, 0, 0))
        factor = (last_day_s + DAY_S - now_s) / (now_s - start_s)
        in_bytes, out_bytes = self.saved["months"].get(today[:7], (0, 0))
        in_bytes += round(factor * sum(received for received, _ in recent))
        out_bytes += round(factor * sum(sent for _, sent in recent))
        return self._describe(today[:7], (in_bytes, out_bytes))


def _add_to(
    periods: dict[str, tuple[int, int]], date: str, in_bytes: int, out_bytes: int, most: int
) -> None:
    """Periods end by their number, so that a clock that jumps ahead does not erase them all."""
    old_in, old_out = periods.get(date, (0, 0))
    periods[date] = old_in + in_bytes, old_out + out_bytes
    while len(periods) > most:
        del periods[min(periods.keys() - {date})]


def _name_day(time_s: float) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(time_s))
