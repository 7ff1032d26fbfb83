"""Each program of bench/ starts. Most run for minutes, so the test stops them early."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.base import needs

pytestmark = [pytest.mark.long, needs.root("a namespace for each benchmark")]

ROOT = Path(__file__).parents[2]
PROGRAMS = sorted(path.stem for path in ROOT.glob("bench/[a-z]*.py"))
ARGUMENTS = {"aging": ["python"], "crowd": ["drivers"], "pages": ["stream"]}
RUN_S = 15
# The end of its PID namespace also ends every server that a program has started.
ISOLATED = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
WITH_LOOPBACK = ["sh", "-ec", 'ip link set lo up; exec "$@"', "sh"]


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_benchmark_starts(name, tmp_path):
    program = [sys.executable, "-m", f"bench.{name}", *ARGUMENTS.get(name, [])]
    command = [*ISOLATED, *WITH_LOOPBACK, "env", f"TMPDIR={tmp_path}", *program]

    try:
        done = subprocess.run(command, cwd=ROOT, capture_output=True, timeout=RUN_S, check=False)
        status, errors = done.returncode, done.stderr
    except subprocess.TimeoutExpired as stopped:
        status, errors = 0, stopped.stderr or b""

    assert status == 0, errors.decode()
    assert b"Traceback" not in errors, errors.decode()
