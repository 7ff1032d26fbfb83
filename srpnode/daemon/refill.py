"""Knows whether a node that has started still receives the cache of another server."""

import math

PATIENCE_S = 15.0  # besides one keep-alive, which repeats a lost start
PROGRESS_PACKETS = 1_000  # a synchronisation brings several hundred a second
LONGEST_S = 900.0


class Refill:
    """Servers before 0.3.0 do not report the end, so it also ends when few packets arrive."""

    def __init__(self, keep_alive_s: float) -> None:
        self.is_running = False
        self.has_ended = False
        self._patience_s = keep_alive_s + PATIENCE_S
        self._packets = 0
        self._quiet_s = self._latest_s = math.inf

    def observe(self, now_s: float, packets: int, *, has_source: bool, is_synced: bool) -> None:
        """packets: all that were cached so far. has_source: a server is up, or may be soon."""
        if not self.is_running:
            self._latest_s = now_s + LONGEST_S
        if not self.is_running or packets >= self._packets + PROGRESS_PACKETS:
            self._packets, self._quiet_s = packets, now_s + self._patience_s
        self.has_ended |= is_synced or now_s >= min(self._quiet_s, self._latest_s)
        self.is_running = has_source and not self.has_ended
