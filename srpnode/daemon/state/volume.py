"""Counts the traffic of the calendar month (UTC) over restarts, and compares it with the quota."""

import os
import time
from collections import Counter
from typing import NamedTuple, NotRequired, TypedDict

from srpnode.config.schema import Limits
from srpnode.daemon.state.traffic_record import Month, SavedRecord, TrafficRecord
from srpnode.process import journal
from srpnode.process.exchange import Count
from srpnode.process.journal import Journal
from srpnode.process.state_files import StateFile

# For each identity. This is enough to answer pings, so that peers find other nodes.
THROTTLED_BYTES_PER_SECOND = 16_384
HEADER_BYTES = 28  # IPv4 and UDP, as in core/access/volume.pxd


class Reading(NamedTuple):
    """The volume of one process."""

    started_s: float  # tells it from its predecessor, which in a container has the same PID
    total_bytes: int


class _Saved(TypedDict):
    month: Month
    used: Count
    readings: NotRequired[dict[str, tuple[float, Count]]]  # those processes may outlive us
    record: NotRequired[SavedRecord]  # since 0.19.0


class Volume:
    """Bytes that node, gateway and HTTP service received and sent this month."""

    def __init__(self, state_dir: str, log: Journal) -> None:
        self._file = StateFile(os.path.join(state_dir, "volume.json"), "volume", log)
        self._log = log
        self.month = _month()
        self._seen = 0
        self._warned = False
        self.exceeded = False
        saved = self._file.load(_Saved) or _Saved(month=self.month, used=0)
        self.used = saved["used"] if saved["month"] == self.month else 0
        self._readings = {name: Reading(*at) for name, at in saved.get("readings", {}).items()}
        earlier = {saved["month"]: saved["used"]} if saved["used"] else {}
        self.record = TrafficRecord(saved.get("record"), earlier)

    def add_reading(self, process: str, reading: Reading) -> None:
        """Adds what another process has carried since its last reading."""
        last = self._readings.get(process)
        counted = last.total_bytes if last and last.started_s == reading.started_s else 0
        if reading.total_bytes > counted:
            self.used += reading.total_bytes - counted
            self._readings[process] = reading

    def update(self, total: int, limits: Limits) -> bool:
        """Adds the traffic since the last call. `total` is that since the start of this process.

        Returns whether `exceeded` has changed.
        """
        month = _month()
        if month != self.month:
            self.month = month
            self.used = 0
            self._warned = False
        self.used += max(total - self._seen, 0)
        self._seen = max(total, self._seen)
        quota = limits.volume_bytes_per_month
        percent = 100 * self.used / quota if quota else 0.0
        if not quota or percent < limits.volume_warn_percent:
            self._warned = False
        elif not self._warned:
            self._warned = True
            text = f"{percent:.0f} % of this month's {quota} bytes are used"
            self._log.write(journal.VOLUME, text)
        exceeded = percent >= 100
        if exceeded == self.exceeded:
            return False
        self.exceeded = exceeded
        if exceeded:
            text = f"this month's {quota} bytes are used up: {limits.volume_action}"
            self._log.write(journal.VOLUME, text, level=journal.Level.ERROR)
        return True

    @property
    def is_unsaved(self) -> bool:
        """Whether the last save() failed."""
        return self._file.failed

    def save(self) -> None:
        """Writes the sum and the record to the state directory."""
        volume = {"month": self.month, "used": self.used, "readings": self._readings}
        self._file.write({**volume, "record": self.record.saved})


def volume_of(counters: Counter[str]) -> int:
    """The bytes that a core has added to the volume."""
    headers = HEADER_BYTES * (counters["in_datagrams"] + counters["out_datagrams"])
    return counters["in_bytes"] + counters["out_bytes"] + headers - counters["exempt_bytes"]


def carried_by(counters: Counter[str]) -> tuple[int, int]:
    """The bytes that cores have received and sent, except to each other."""
    inner = counters["sibling_bytes"] + HEADER_BYTES * counters["sibling_datagrams"]
    return (
        counters["in_bytes"] + HEADER_BYTES * counters["in_datagrams"] - inner,
        counters["out_bytes"] + HEADER_BYTES * counters["out_datagrams"] - inner,
    )


def _month() -> str:
    return time.strftime("%Y-%m", time.gmtime(time.time()))
