"""Finds out why the kernel drops an identity's datagrams, and when it last refused to send one."""

import time
from collections.abc import Callable

from srpnode.net import filter as net_filter


class Losses:
    """Follows the counters of one I/O loop. Call update() about once a second."""

    def __init__(self, read_counters: Callable[[], dict[str, int]]) -> None:
        self.overruns = 0  # datagrams that found the receive buffer full
        self._read_counters = read_counters
        self._machine_overruns = net_filter.overruns()
        self._counters = read_counters()
        self._forbidden_s: float | None = None

    def update(self) -> int:
        """Returns the number of overruns since the last call."""
        machine_overruns = net_filter.overruns()  # first, so that its interval includes ours
        counters = self._read_counters()
        new = self._count_overruns(counters["in_kernel_drops"] - self._counters["in_kernel_drops"])
        self.overruns += new
        if counters["out_drop_forbidden"] > self._counters["out_drop_forbidden"]:
            self._forbidden_s = time.monotonic()
        self._machine_overruns = machine_overruns
        self._counters = counters
        return new

    def forbidden_age_s(self) -> float | None:
        """The time since a firewall last refused a datagram, or None if none has."""
        if self._read_counters()["out_drop_forbidden"] > self._counters["out_drop_forbidden"]:
            return 0.0
        if self._forbidden_s is None:
            return None
        return round(time.monotonic() - self._forbidden_s, 3)

    def _count_overruns(self, dropped: int) -> int:
        """A socket's drops include bad checksums and filtered garbage. The machine's do not."""
        if dropped <= 0:
            return 0
        before = self._machine_overruns
        now = net_filter.overruns()
        return dropped if before is None or now is None else min(dropped, now - before)
