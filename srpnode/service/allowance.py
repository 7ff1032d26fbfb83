"""Bounds the part of the monthly quota that files can use on a node that refuses some clients.

A page loads before it can show a token, so anybody may fetch the files.
"""

import math
import time

SHARE = 0.1  # of the quota: half of it at once, and half spread over the month
MONTH_S = 31 * 86_400
NETWORKS = 16  # it takes so many to use up the allowance
CELLS = 4096  # networks with the same hash share one


class Allowance:
    """A token bucket for all networks and one for each. A file may overdraw them."""

    def __init__(self) -> None:
        self._full_s = -math.inf
        self._network_full_s = [-math.inf] * CELLS

    def take(self, network: bytes, size: int, quota_bytes: int) -> bool:
        """Whether this network may fetch another file."""
        now_s, cell = time.monotonic(), hash(network) % CELLS
        if max(self._full_s, self._network_full_s[cell]) >= now_s + MONTH_S:
            return False
        cost_s = MONTH_S * size / (SHARE / 2 * quota_bytes)
        self._full_s = max(self._full_s, now_s) + cost_s
        self._network_full_s[cell] = max(self._network_full_s[cell], now_s) + NETWORKS * cost_s
        return True
