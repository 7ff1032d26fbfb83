"""How far a reader has come with one name, in commit times. Unlike cursors, they outlast a restore.

Invariants:
  - `last` follows the handled events, and each gap makes it the `horizon`.
  - The horizon stays when newer events come, since an import can put old ones behind them.
  - In doubt, an event is not old. So beyond IDS_MAX in one millisecond, a restore repeats events.

tests/policy/progress.json holds srpnode.js to the same behaviour.
"""

from dataclasses import dataclass
from typing import Any, NamedTuple, Self

MARGIN_MS = 250  # between the clocks of the servers of one history
DRIFT = 0.001  # between our clock and the server's
IDS_MAX = 256  # the records of one commit
ID_DIGITS = 8


class Mark(NamedTuple):
    """Covers the events that were committed before `time_ms`, and `ids` of that millisecond.

    seen_ms   when that time had passed, by our monotonic clock; None if in an earlier run
    """

    time_ms: int
    ids: tuple[str, ...] = ()
    seen_ms: float | None = None

    def by_clock(self, server_ms: int, now_ms: float) -> Self | None:
        """If the server's clock has gone back, the mark must too, or it would cover new events."""
        age_ms = 0 if self.seen_ms is None else now_ms - self.seen_ms
        margin_ms = MARGIN_MS + DRIFT * age_ms
        if self.time_ms <= server_ms - age_ms + margin_ms:
            return self
        if self.seen_ms is None:
            return None
        return self._replace(time_ms=int(server_ms - age_ms - margin_ms), ids=())


@dataclass
class Progress:
    """`last` is None while the time of the position is unknown."""

    last: Mark | None = None
    horizon: Mark | None = None

    @classmethod
    def load(cls, saved: list[Any]) -> Self:
        return cls(*(each and Mark(each[0], tuple(each[1:])) for each in saved))

    def dump(self) -> list[Any]:
        return [mark and [mark.time_ms, *mark.ids] for mark in (self.last, self.horizon)]

    def is_old(self, event_id: str, time_ms: int) -> bool:
        if self.horizon is None or time_ms > self.horizon.time_ms:
            return False
        return time_ms < self.horizon.time_ms or event_id[:ID_DIGITS] in self.horizon.ids

    def note_event(self, event_id: str, time_ms: int, now_ms: float) -> None:
        last = self.last
        if last and 0 < last.time_ms - time_ms <= MARGIN_MS:
            return  # concurrent commits can have their times out of order
        ids = last.ids if last and last.time_ms == time_ms else ()
        self.last = Mark(time_ms, (*ids, event_id[:ID_DIGITS])[-IDS_MAX:], now_ms)

    def note_gap(self) -> None:
        self.horizon = self.last

    def note_clock(self, server_ms: int, now_ms: float) -> None:
        self.horizon = self.horizon and self.horizon.by_clock(server_ms, now_ms)
