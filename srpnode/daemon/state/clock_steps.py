"""Keeps the deadlines of restored packets when the clock is corrected after the start.

Only the wall clock tells how long a machine was off. Without a battery it resumes where it has
stopped, or in 1970, so the restored packets seem too young. A later step ahead reveals the missing
time, and we take it off each ttl that a sender has chosen.

Other packets keep their age. So no step, however wrong, costs an event without a ttl.
"""

import struct
from collections.abc import Callable

from srpnode.core import node
from srpnode.daemon.state.chunk_file import Clocks

CORRECTION = struct.Struct("3I")  # of core/cache/deadlines.pxd
ROUNDING_S = 2  # of two clocks that count whole seconds
STEP_MAX_S = 2**32 - 1


class RestoredDeadlines:
    def __init__(self, restored_at: Clocks, last_write_wall_s: int) -> None:
        self._restored_at_s = restored_at.boot_s
        # The replay has taken a clock that is behind the last write for the time of that write.
        self._booted_wall_s = max(restored_at.wall_s, last_write_wall_s) - restored_at.boot_s

    def follow(self, ask: Callable[[int, bytes], tuple[int, bytes]], now: Clocks) -> None:
        """Runs the commands with `ask`, which may raise OperatorError."""
        missing_s = now.wall_s - now.boot_s - self._booted_wall_s
        if missing_s <= ROUNDING_S:
            return
        self._booted_wall_s += missing_s
        age_s = now.boot_s - self._restored_at_s
        correction = CORRECTION.pack(min(missing_s, STEP_MAX_S), age_s, 0)
        has_more = 1
        while has_more:
            has_more, correction = ask(node.SHORTEN_TTLS, correction)
