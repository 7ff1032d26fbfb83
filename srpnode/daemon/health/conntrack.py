"""Counts the flows that the kernel drops because its connection tracking table is full.

The kernel's statistics are exact, but the service's sandbox hides them, and some kernels have none.
Without them, the node opens a new flow to itself now and then, and sees whether that is refused.
A firewall that reloads refuses flows with the same error, so a few refusals do not count.
"""

import socket
from collections import deque
from pathlib import Path

SETTING = "net.netfilter.nf_conntrack_max"
STATISTICS = Path("/proc/self/net/stat/nf_conntrack")
FULL_ENTRIES_MIN = 1_000  # the kernel chooses no table below 1024 entries
PROBE_S = 2.0  # each probe holds an entry for 30 s
RECENT_PROBES = 30
REFUSALS_MIN = 5  # among the recent probes


class Overflows:
    """Counts from its creation."""

    def __init__(self) -> None:
        self._total = 0
        _, self._dropped = _read() or (0, 0)
        self._probe_due_s = 0.0
        self._has_passed = False  # until then, a refusal may be the firewall's
        self._refusals: deque[bool] = deque(maxlen=RECENT_PROBES)

    def count(self, now_s: float) -> int:
        """Looks again. Returns the total."""
        if statistics := _read():
            self._note(*statistics)
        elif now_s >= self._probe_due_s:
            self._probe_due_s = now_s + PROBE_S
            self._probe()
        return self._total

    def _note(self, entries: int, dropped: int) -> None:
        if entries >= FULL_ENTRIES_MIN:
            self._total += max(dropped - self._dropped, 0)
        self._dropped = dropped

    def _probe(self) -> None:
        try:
            with socket.socket(type=socket.SOCK_DGRAM) as sock:
                sock.bind(("127.0.0.1", 0))
                sock.sendto(b"", socket.MSG_DONTWAIT, sock.getsockname())
        except OSError as error:
            if isinstance(error, PermissionError) and self._has_passed:
                self._refusals.append(True)
                if sum(self._refusals) >= REFUSALS_MIN:
                    self._total += 1
        else:
            self._refusals.append(False)
            self._has_passed = True


def _read() -> tuple[int, int] | None:
    """The entries in use, and the flows that were refused or evicted."""
    try:
        names, *lines = map(str.split, STATISTICS.read_text().splitlines())
        cpus = [dict(zip(names, (int(at, 16) for at in line), strict=True)) for line in lines]
        # `drop` also counts two packets that race for one entry, as does `insert_failed`.
        dropped = sum(cpu["drop"] - cpu["insert_failed"] + cpu["early_drop"] for cpu in cpus)
        return cpus[0]["entries"], dropped
    except (OSError, ValueError, LookupError):
        return None
