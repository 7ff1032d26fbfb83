"""The cache handover works on a Python that was built without os.memfd_create."""

import io
import os

from srpnode.daemon import systemd
from srpnode.daemon.handover import MAGIC, Handover
from srpnode.daemon.journal import Journal
from tests.core.test_handover import Host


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
