"""A pytest plugin that runs tests without some conditions, in the copy with the switches.

Each test first runs unchanged, which shows its cost and the conditions that decide something in it.
Then the tests run again, the cheapest first, without all those conditions that no test has noticed
yet. One passing run clears them all. After a failure, each half of them is tried by itself.
One removal can hide another, so survivors that few tests reach are finally tried alone.
"""

import contextlib
import functools
import hashlib
import math
import mmap
import os
import resource
import signal
import tempfile
from collections import Counter, defaultdict
from itertools import zip_longest
from pathlib import Path
from typing import NoReturn

import pytest

from tools.mutants import results
from tools.mutants.results import RESULTS, Result
from tools.mutants.switches import CONDITIONS_MAX, SWITCHES_VARIABLE

# A test that takes this many times its usual CPU time is in an endless loop.
SLOWDOWN_MAX = 5
# A test that takes this many times its CPU limit on the wall clock is blocked.
WAITING_MAX = 30
FIRST_RUN_MAX_S = 600
FEW_TESTS = 60


class ExitOnFailure:
    """Ends the process before pytest spends time on the report of a failure."""

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> None:
        if call.excinfo:
            os._exit(1)


def run_and_exit(items: list[pytest.Item], limit_s: int) -> NoReturn:
    try:
        os.setpgid(0, 0)
        resource.setrlimit(resource.RLIMIT_CPU, (limit_s, limit_s))
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        signal.alarm(WAITING_MAX * limit_s)
        for output in (1, 2):
            os.dup2(os.open(os.devnull, os.O_WRONLY), output)
        for item, following in zip_longest(items, items[1:]):
            item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
        os._exit(0)
    finally:
        os._exit(1)


def run(items: list[pytest.Item], removed: list[int], limit_s: int) -> Result:
    """Runs a test in a process of its own, because a mutant may crash."""
    with tempfile.NamedTemporaryFile(prefix="srpnode-switches-") as file:
        file.truncate(2 * CONDITIONS_MAX)
        with mmap.mmap(file.fileno(), 0) as switches:
            for number in removed:
                switches[number] = 1
            os.environ[SWITCHES_VARIABLE] = file.name
            child = os.fork()
            if child == 0:
                run_and_exit(items, limit_s)
            try:
                _, status, usage = os.wait4(child, 0)
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(child, signal.SIGKILL)  # the processes that the test has left
            decided = [number for number, flag in enumerate(switches[CONDITIONS_MAX:]) if flag]
    cpu_s = usage.ru_utime + usage.ru_stime
    return Result(items[0].nodeid, version_of(items[0]), cpu_s, status == 0, decided)


@functools.cache
def digest_file(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()[:16]


def version_of(item: pytest.Item) -> str:
    """Covers the whole file, which also holds the test's helpers, fixtures and parameters."""
    return digest_file(item.path)


def try_without(removed: list[int], items: list[pytest.Item], result: Result) -> None:
    """Adds each of these conditions to those that the test notices, or to those that survive it."""
    if not removed:
        return
    limit_s = math.ceil(1 + SLOWDOWN_MAX * result.cpu_s)
    outcome = run(items, removed, limit_s)
    if outcome.passes:
        # The removal of one condition can keep the test from reaching another.
        reached = [number for number in removed if number in outcome.decided] or removed
        result.survived = sorted({*result.survived, *reached})
        result.survived_alone += removed if len(removed) == 1 else []
        try_without([number for number in removed if number not in reached], items, result)
    elif len(removed) == 1:
        # One failure may be chance. Unless it is confirmed, the next run tries again.
        if run(items, [], limit_s).passes and not run(items, removed, limit_s).passes:
            result.noticed += removed
    else:
        # Neighbours often repeat each other, so that a test fails only without both.
        try_without(removed[0::2], items, result)
        try_without(removed[1::2], items, result)


def try_and_save(
    removed: set[int], items: list[pytest.Item], result: Result, noticed: set[int]
) -> None:
    """Skips the conditions in `noticed`, and adds those that this test notices."""
    if removed <= noticed:
        return
    try_without(sorted(removed - noticed), items, result)
    results.save(RESULTS, [result], "a")
    if not noticed.issuperset(result.noticed):
        noticed.update(result.noticed)
        print(f"{len(noticed)} conditions noticed, the last by {result.test}", flush=True)


def group_tests(items: list[pytest.Item]) -> dict[str, list[pytest.Item]]:
    """Tests that share a fixture count as one test, with the name of the first."""
    groups = defaultdict(list)
    for item in items:
        mark = item.get_closest_marker("xdist_group")
        groups[item.path, mark.args[0] if mark else item.nodeid].append(item)
    return {group[0].nodeid: group for group in groups.values()}


def record(tests: dict[str, list[pytest.Item]]) -> list[Result]:
    """Returns a result for each test. Only the tests of changed files have to run for that."""
    known = results.load(RESULTS)
    for name, items in tests.items():
        if name not in known or known[name].version != version_of(items[0]):
            known[name] = run(items, [], FIRST_RUN_MAX_S)
            results.save(RESULTS, [known[name]], "a")
    current = [known[name] for name in tests]
    results.save(RESULTS, current, "w")
    return current


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--seconds", type=float, default=math.inf)


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    if session.testsfailed:
        return None  # pytest reports the files that it could not import
    session.config.pluginmanager.register(ExitOnFailure())
    tests = group_tests(session.items)
    current = record(tests)
    noticed = {number for result in current for number in result.noticed}
    reach = Counter(number for result in current for number in result.decided)
    rare = {number for number, count in reach.items() if count <= FEW_TESTS}
    affordable = [each for each in current if each.cpu_s <= session.config.getoption("seconds")]
    affordable.sort(key=lambda result: result.cpu_s)
    for result in affordable:
        try_and_save(result.find_untried(), tests[result.test], result, noticed)
    for result in affordable:
        for number in rare.intersection(result.survived).difference(result.survived_alone):
            try_and_save({number}, tests[result.test], result, noticed)
    return True
