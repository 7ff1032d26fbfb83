"""After construction the core takes no memory: counted by an interpreter of our own."""

from __future__ import annotations

import json
import os
import subprocess
import sysconfig

import pytest

from tests.support.base.c_files import ROOT, built
from tests.support.base.waiting import DEADLINE_S

pytestmark = pytest.mark.full


@pytest.mark.skipif(
    os.environ.get("SRPNODE_SANITIZE") == "1", reason="the sanitizer brings its own malloc"
)
def test_no_allocation_after_construction() -> None:
    """Datagrams of every kind, ticks, ejection, expiry, sync: not one call of malloc or mmap."""
    paths = [str(ROOT), sysconfig.get_paths()["purelib"], sysconfig.get_paths()["platlib"]]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(paths), "PYTHONHASHSEED": "0"}
    done = subprocess.run(
        [built("counting"), "-m", "tests.core.allocate"],
        cwd=ROOT,
        env=environment,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    report = json.loads(done.stdout)
    assert report["control"] >= 10, "the interpreter counts nothing"
    assert report["received"] > 10_000
    assert report["sent"] > 10_000
    assert all(
        report["counters"][f"in_{name}"] > 0
        for name in ("ping", "pong", "join", "publish", "stream", "sync", "query")
    )
    assert report["allocations"] == 0
