"""The files that a node leaves with systemd, also on a Python without os.memfd_create."""

import io
import os
from itertools import repeat

import pytest

from srpnode.daemon.state import cache_records
from srpnode.daemon.state.cache_records import CacheRecord
from srpnode.daemon.state.handover import MAGIC, Handover
from srpnode.process import systemd
from srpnode.process.journal import Journal
from tests.support.core.applications import Host

pytestmark = pytest.mark.full  # needs systemd-python


def test_the_cache_is_saved_without_the_wrapper(monkeypatch):
    stored = []

    def store(_, fd):
        stored.append((os.readlink(f"/proc/self/fd/{fd}"), os.pread(fd, len(MAGIC), 0)))

    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setattr(systemd, "is_managed", lambda: True)
    monkeypatch.setattr(systemd, "store_named", store)
    handover, core = Handover(Journal(stream=io.StringIO())), Host().node
    handover.restore({"a": core})
    handover.save("a", core)
    assert stored == [("/memfd:cache-a (deleted)", MAGIC)]


def test_purged_packets_are_bounded_and_end_with_their_expiry(monkeypatch):
    stored, now_s = {}, cache_records.now_s()
    monkeypatch.setattr(systemd, "is_managed", lambda: True)
    monkeypatch.setattr(systemd, "store_named", lambda name, fd: stored.update({name: fd}))
    monkeypatch.setattr(systemd, "forget_named", lambda name: stored.pop(name, None))
    handover = Handover(Journal(stream=io.StringIO()))
    with pytest.raises(OSError, match="too many"):
        handover.keep_purged("a", repeat(CacheRecord(now_s + 600, bytes(1000))))
    handover.expire_purged()
    assert list(stored) == ["cache-a.purged"]
    monkeypatch.setattr(cache_records, "now_s", lambda: now_s + 600)
    handover.expire_purged()
    assert not stored
