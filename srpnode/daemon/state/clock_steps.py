"""Keeps a wrong wall clock from costing packets, and from prolonging their deadlines.

Only the wall clock tells how long a machine was off, and it dates the packets for returning
programs. It can be wrong in three ways:

* It steps ahead after the start. A machine without a battery resumes its old time, so the restored
  packets seem too young. We take the missing time off each ttl that a sender has chosen. Other
  packets keep their age, so no step costs an event without a ttl.
* It steps far back, so it was ahead. That is a misdating (core/cache/reach.pxd).
* It is far behind the file at the start. That is a misdating too, until the clock catches up, as
  after a boot in 1970. Meanwhile the file continues its own time, because a later start would take
  the difference for downtime. After DOUBT_S, we believe the clock.
"""

import struct
from collections.abc import Callable

from srpnode.core import node
from srpnode.daemon.state.cache_export import Ask
from srpnode.daemon.state.cache_replay import AGE_MAX_S
from srpnode.daemon.state.chunk_file import Clocks

CORRECTION = struct.Struct("3I")  # of core/cache/deadlines.pxd
MISDATING = struct.Struct("2I")  # of cext/losses.h
ROUNDING_S = 2  # of two clocks that count whole seconds
BACK_MAX_S = node.OVERLAP_S  # returning programs read so much again, which covers a smaller error
DOUBT_S = 7 * 86_400


class ClockWatch:
    """Its methods raise OperatorError if the core does not respond."""

    def __init__(self, ask: Ask, read_clocks: Callable[[], Clocks]) -> None:
        self._ask = ask
        self._read_clocks = read_clocks
        self._checked_at = read_clocks()
        self._restored_at: Clocks | None = None  # by the time that the restored ages assume
        self._counted_s = 0  # of later steps ahead, which the ttls have lost already
        self._downtime_s = 0  # that the start has added to the ages
        self._undo = b""  # while the clock is far behind the file: the previous misdating

    def note_restored(self, now: Clocks, last_write_wall_s: int) -> bool:
        """Follows a replay at this time. Returns whether that has changed the reach."""
        behind_s = last_write_wall_s - now.wall_s
        self._restored_at = Clocks(max(now.wall_s, last_write_wall_s), now.boot_s)
        self._downtime_s = max(-behind_s, 0)
        if behind_s > BACK_MAX_S:
            self._undo = self._note_misdating(now, behind_s)
        return bool(self._undo)

    def read_file_clocks(self) -> Clocks:
        """The time for new chunks. Any thread may call this."""
        now, restored_at = self._read_clocks(), self._restored_at
        if self._undo and restored_at:
            continued_s = restored_at.wall_s + now.boot_s - restored_at.boot_s
            return Clocks(max(now.wall_s, continued_s), now.boot_s)
        return now

    def follow(self) -> bool:
        """Reacts to a step since the last call. Returns whether that has changed the reach."""
        now = self._read_clocks()
        back_s = -measure_step_s(self._checked_at, now)
        self._checked_at = now
        has_changed = False
        if self._restored_at:
            self._shorten_ttls(self._restored_at, now)
            has_changed = self._end_doubt(self._restored_at, now)
        if back_s > BACK_MAX_S:
            self._note_misdating(now, min(back_s, self._downtime_s))
            has_changed = True
        return has_changed

    def _note_misdating(self, now: Clocks, overaged_s: int) -> bytes:
        """Returns the previous one."""
        misdating = MISDATING.pack(now.boot_s, min(overaged_s, AGE_MAX_S))
        return self._ask(node.SWAP_MISDATING, misdating)[1]

    def _end_doubt(self, restored_at: Clocks, now: Clocks) -> bool:
        """Returns whether the clock has just caught up with the file."""
        if not self._undo:
            return False
        has_caught_up = measure_step_s(restored_at, now) >= -BACK_MAX_S
        if has_caught_up:
            self._ask(node.SWAP_MISDATING, self._undo)
        if has_caught_up or now.boot_s - restored_at.boot_s > DOUBT_S:
            self._undo = b""
        return has_caught_up

    def _shorten_ttls(self, restored_at: Clocks, now: Clocks) -> None:
        missing_s = measure_step_s(restored_at, now) - self._counted_s
        if missing_s <= ROUNDING_S:
            return
        self._counted_s += missing_s
        age_s = now.boot_s - restored_at.boot_s
        correction = CORRECTION.pack(min(missing_s, AGE_MAX_S), age_s, 0)
        has_more = 1
        while has_more:
            has_more, correction = self._ask(node.SHORTEN_TTLS, correction)


def measure_step_s(before: Clocks, now: Clocks) -> int:
    """By how much the wall clock was set ahead in between."""
    return (now.wall_s - before.wall_s) - (now.boot_s - before.boot_s)
