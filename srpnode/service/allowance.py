"""Bounds the part of the monthly quota that files can use on a node that refuses some clients.

A page loads before it can show a token, so anybody may fetch the files.
"""

import heapq
import math
import time
from operator import itemgetter

SHARE = 0.1  # of the quota: half of it at once, and half spread over the month
MONTH_S = 31 * 86_400
NETWORKS = 16  # it takes so many to use up the allowance
REMEMBERED_MAX = 4096  # networks


class Allowance:
    """A token bucket for all networks and one for each. A file may overdraw them."""

    def __init__(self) -> None:
        self._full_s = -math.inf
        self._network_full_s: dict[bytes, float] = {}

    def take(self, network: bytes, size: int, quota_bytes: int) -> bool:
        """Whether this network may fetch another file."""
        now_s = time.monotonic()
        network_full_s = self._network_full_s.get(network, now_s)
        if max(self._full_s, network_full_s) >= now_s + MONTH_S:
            return False
        cost_s = MONTH_S * size / (SHARE / 2 * quota_bytes)
        self._full_s = max(self._full_s, now_s) + cost_s
        self._network_full_s[network] = max(network_full_s, now_s) + NETWORKS * cost_s
        if len(self._network_full_s) > REMEMBERED_MAX:
            self._forget_lighter_half()
        return True

    def _forget_lighter_half(self) -> None:
        """The common bucket bounds the sum of all debts, so a forgotten debt is small."""
        heaviest = heapq.nlargest(REMEMBERED_MAX // 2, self._network_full_s.items(), itemgetter(1))
        self._network_full_s = dict(heaviest)
