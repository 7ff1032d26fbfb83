"""Servers in virtual time whose disk goes bad, and whose link is cut."""

import contextlib
import errno
import os
from dataclasses import dataclass
from types import SimpleNamespace
from unittest import mock

from srpnode.core.access_settings import AccessSettings
from tests.socket.days import AgedServers
from tests.socket.scenes import RESTART

DISK_FAULTS = FULL, READ_ONLY, STALLED = "full", "read-only", "stalled"


@dataclass(frozen=True)
class BadDisk:
    fault: str
    server: int
    from_s: float
    until_s: float  # a restart at this moment still finds the disk bad, and starts on a sound one


def refuse_write(*_):
    raise OSError(errno.EROFS, os.strerror(errno.EROFS))


def spoil_disk(fault):
    """A full disk still takes a write in place. tests/daemon has real file systems."""
    if fault == FULL:
        return mock.patch("shutil.disk_usage", return_value=SimpleNamespace(free=0))
    writes = "pwrite", "ftruncate", "fdatasync", "fsync", "rename", "unlink"
    return mock.patch.multiple(os, **dict.fromkeys(writes, refuse_write))


class TroubledServers(AgedServers):
    """All times count from `uptime_s` after the first start. `cut` is a pair of them."""

    def __init__(self, uptime_s, restarts_s, cache_bytes, bad_disk=None, cut=None):
        changes = {uptime_s + at_s: RESTART for at_s in restarts_s}
        super().__init__(AccessSettings(), changes, cache_bytes, keeps_cache=True)
        self._uptime_s = uptime_s
        self._bad_disk = bad_disk
        self._cut = cut
        self._fault = None  # of the bad disk, now

    def step(self, identity, mono_us, wall_ms, datagram):
        now_s = (mono_us - self._started_us) / 1e6 - self._uptime_s
        if self._cut and self._cut[0] <= now_s < self._cut[1] and datagram:
            own = self.running_entries[identity]["address"]
            if datagram[1] != own and datagram[1] in self._addresses:
                datagram = []
        result = super().step(identity, mono_us, wall_ms, datagram)
        disk = self._bad_disk
        self._fault = disk.fault if disk and disk.from_s <= now_s < disk.until_s else None
        return result

    def _find_fault(self, identity):
        return self._fault if self._fault and identity // 2 == self._bad_disk.server else None

    def _step_disk(self, identity):
        fault = self._find_fault(identity)
        if fault != STALLED:
            with spoil_disk(fault) if fault else contextlib.nullcontext():
                super()._step_disk(identity)

    def _close_disk(self, identity):
        fault = self._find_fault(identity)
        if fault == STALLED:
            self._disks[identity].crash()
        else:
            with spoil_disk(fault) if fault else contextlib.nullcontext():
                super()._close_disk(identity)

    def _restore_caches(self):
        self._fault = None
        super()._restore_caches()
