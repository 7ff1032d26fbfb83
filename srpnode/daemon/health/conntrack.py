"""Counts the flows that the kernel drops because its connection tracking table is full."""

from pathlib import Path

SETTING = "net.netfilter.nf_conntrack_max"
# The sandbox hides /proc/sys and /proc/net, and with them the size of the table.
STATISTICS = Path("/proc/self/net/stat/nf_conntrack")
FULL_ENTRIES_MIN = 1_000  # the kernel chooses no table below 1024 entries


class Overflows:
    """Counts from its creation. A kernel without these statistics has no overflows."""

    def __init__(self) -> None:
        self._total = 0
        _, self._dropped = _read()

    def count(self) -> int:
        """Reads the statistics again. Returns the total."""
        entries, dropped = _read()
        if entries >= FULL_ENTRIES_MIN:
            self._total += max(dropped - self._dropped, 0)
        self._dropped = dropped
        return self._total


def _read() -> tuple[int, int]:
    """The entries in use, and the flows that were refused or evicted."""
    try:
        names, *lines = map(str.split, STATISTICS.read_text().splitlines())
        cpus = [dict(zip(names, (int(at, 16) for at in line), strict=True)) for line in lines]
        # `drop` also counts two packets that race for one entry, as does `insert_failed`.
        dropped = sum(cpu["drop"] - cpu["insert_failed"] + cpu["early_drop"] for cpu in cpus)
        return cpus[0]["entries"], dropped
    except (OSError, ValueError, LookupError):
        return 0, 0
