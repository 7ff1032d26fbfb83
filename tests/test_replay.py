"""A failure shows its seed and the node's log, and the seed repeats the test's choices."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.full

FAILING = """
from tests import replay

def test_fails(node):
    node.end()
    assert not f"choice {replay.dice.random()}"
"""


def test_a_failure_shows_the_log_and_a_seed_that_repeats_it(tmp_path):
    def run(seed):
        command = [sys.executable, "-m", "pytest", "-cpyproject.toml", "-ptests.conftest", tmp_path]
        environment = os.environ | {"SRPNODE_SEED": seed}
        root = Path(__file__).parents[1]
        done = subprocess.run(command, cwd=root, env=environment, capture_output=True, text=True)
        return done.stdout

    (tmp_path / "test_failing.py").write_text(FAILING)

    first = run("485403454")
    second = run(re.search(r"SRPNODE_SEED=(\d+)", first)[1])

    assert re.search(r"Node log.* ready: ", first, re.DOTALL)
    assert re.search(r"choice 0\.\d+", first)[0] in second
