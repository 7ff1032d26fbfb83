"""After construction the core takes no memory: counted by a preloaded library."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from tests.support.base.c_files import ROOT, built
from tests.support.base.waiting import DEADLINE_S

pytestmark = pytest.mark.full


@pytest.mark.skipif(
    os.environ.get("SRPNODE_SANITIZE") == "1", reason="the sanitizer brings its own malloc"
)
def test_no_allocation_after_construction() -> None:
    """Datagrams of every kind, ticks, ejection, expiry, sync: not one call of malloc or mmap."""
    environment = {**os.environ, "LD_PRELOAD": str(built("counting.so")), "PYTHONHASHSEED": "0"}
    done = subprocess.run(
        [sys.executable, "-m", "tests.core.allocate"],
        cwd=ROOT,
        env=environment,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    report = json.loads(done.stdout)
    assert report["control"] >= 10, "the library counts nothing"
    assert report["received"] > 10_000
    assert report["sent"] > 10_000
    assert all(
        report["counters"][f"in_{name}"] > 0
        for name in ("ping", "pong", "join", "publish", "stream", "sync", "query")
    )
    assert report["allocations"] == 0
