"""A failure shows its seed and the node's log, and the seed repeats the test's choices."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.full

FAILING = """
from tests.support.base import replay

def test_fails(node):
    node.end()
    assert not f"choice {replay.dice.random()}"
"""
# Each collection finds garbage whose finalizer parses source, as a logged traceback does.
FAILING_AMID_GARBAGE = (
    """
import ast
import inspect

class Garbage:
    def __init__(self):
        self.cycle = self

    def __del__(self):
        ast.parse("a + b")
        Garbage()

def test_fails():
    Garbage()
    inspect.getsource(Garbage)
    assert not "the reason"
"""
    + 2000 * "x = 1\n"
)
BREAKING_PYTEST = """
from tests.support.base import replay

def test_fails():
    assert not "the reason"

def test_breaks_the_next_start():
    replay.start_test = None

def test_never_starts():
    pass
"""
# The thread of srpnode.sync still reports a failed handler when the test has passed.
LOGGING_LATE = """
import logging
import time

import srpnode.sync
from srpnode.rooms.blocking import background

def fail_late(record):
    time.sleep(0.5)
    raise OSError("the handler's error")

async def warn():
    logging.getLogger("srpnode").warning("news")

def test_logs():
    logging.getLogger("srpnode").addFilter(fail_late)
    background.run(warn)
"""


def run(folder, source, seed="1"):
    (folder / "test_failing.py").write_text(source)
    command = [sys.executable, "-m", "pytest", "-cpyproject.toml", "-ptests.conftest", folder]
    environment = os.environ | {"SRPNODE_SEED": seed}
    root = Path(__file__).parents[1]
    done = subprocess.run(command, cwd=root, env=environment, capture_output=True, text=True)
    return done.stdout + done.stderr


def test_a_failure_shows_the_log_and_a_seed_that_repeats_it(tmp_path):
    first = run(tmp_path, FAILING, "485403454")
    second = run(tmp_path, FAILING, re.search(r"SRPNODE_SEED=(\d+)", first)[1])

    assert re.search(r"Node log.* ready: ", first, re.DOTALL)
    assert re.search(r"choice 0\.\d+", first)[0] in second


def test_a_finalizer_breaks_neither_a_test_nor_its_report(tmp_path):
    output = run(tmp_path, FAILING_AMID_GARBAGE)
    assert "INTERNALERROR" not in output
    assert "AssertionError: assert not 'the reason'" in output


def test_failures_are_shown_after_an_internal_error(tmp_path):
    output = run(tmp_path, BREAKING_PYTEST)
    assert re.search(r"INTERNALERROR.*the reason.*\nFAILED \S*::test_fails", output, re.DOTALL)


def test_a_late_log_record_of_a_passed_test_is_not_printed(tmp_path):
    output = run(tmp_path, LOGGING_LATE)
    assert "1 passed" in output
    assert "Logging error" not in output
