"""Remembers how far a room without history was read, so that the next start continues there.

visit.js is its twin, and tests/policy/visits.json holds both to the same rules. The core reads the
pages, and reports their times (core/client/visits.pxd). These are seconds of the nodes' wall clock.

Invariants:
  - The saved times never pass an event that the application has not finished.
  - The tags that count are at most a day older than a saved `since_s`. The ledger has each such
    event that was delivered, so a replay is recognised as it is within the usual 30 hours.
  - An absence beyond the nodes' reach is reported once.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

FIRST_VISIT_S = 21_600  # how far back it reads
SKEW_S = 86_400  # clocks may be a day apart
ABSENCE_S = 7200  # longer than any pause between two walks
TAG_LAG_S = 3600  # the other node may bring events that the first one lacked


class Times(NamedTuple):
    """Both are 0 before the first visit.

    since_s    the next start begins here
    read_s     we have had all packets that arrived before
    """

    since_s: int = 0
    read_s: int = 0


class Reading(NamedTuple):
    """The times after a page. The node has lost no packet that arrived after `reach_s`.

    read_s    0 while the node awaits the cache of another one
    """

    since_s: int
    read_s: int
    reach_s: int
    has_more: bool


class Unsaved(NamedTuple):
    times: Times
    received: int  # the number of messages that had arrived by then


class Visit:
    """The times of one room. No I/O.

    oldest_tag_s    a tag from this time on is valid at any age. 0: none is
    was_away        no node has been read to its end since the start, or since an outage
    """

    def __init__(self, saved: Times, save: Callable[[Times], None]) -> None:
        self.saved = saved
        self.oldest_tag_s = _oldest_tag_s(saved)
        self._save = save
        self._latest = saved
        self._unsaved: list[Unsaved] = []  # the oldest and the newest
        self.was_away = True
        self._has_reported = False
        self._tags_moved_s: float | None = None

    def note_offline(self) -> None:
        self.was_away = True

    def note_reading(self, reading: Reading, received: int, now_s: float) -> bool:
        """Returns whether to tell the application that it has missed events."""
        latest = self._latest
        if reading.read_s == 0:
            if self.saved.since_s == 0:  # or else the next start would be a first visit too
                self._latest = Times(reading.since_s, reading.since_s + FIRST_VISIT_S)
                self._store(self._latest)
            return False
        if reading.has_more and reading.read_s < latest.read_s:  # the other node was further
            return False
        self._move_oldest_tag(now_s)
        self.was_away |= reading.read_s - latest.read_s > ABSENCE_S
        has_gap = self.was_away and 0 < latest.read_s < reading.reach_s
        is_news = has_gap and not self._has_reported
        self._has_reported = reading.has_more and (self._has_reported or has_gap)
        self.was_away &= reading.has_more
        self._latest = Times(reading.since_s, reading.read_s)
        self._unsaved[1:] = [Unsaved(self._latest, received)]
        if self.saved.since_s == 0:
            self._store(self._latest)
        return is_news

    def save_finished(self, is_finished: Callable[[int], bool]) -> None:
        """is_finished: whether the application has finished this many messages, in order."""
        while self._unsaved and is_finished(self._unsaved[0].received):
            self._store(self._unsaved.pop(0).times)

    def _store(self, times: Times) -> None:
        if times != self.saved:
            self.saved = times
            self._save(times)

    def _move_oldest_tag(self, now_s: float) -> None:
        if self._tags_moved_s is None or now_s - self._tags_moved_s >= TAG_LAG_S:
            self._tags_moved_s = now_s
            self.oldest_tag_s = _oldest_tag_s(self.saved)


def _oldest_tag_s(times: Times) -> int:
    return max(times.since_s - SKEW_S, 0)
