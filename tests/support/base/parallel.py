"""Lets pytest-xdist run tests in parallel.

With privileges, each worker has a network of its own. A test may have the machine alone.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

CLONE_NEWNET = 0x40000000
WORKERS_MAX = 11  # without networks of their own, each needs a range of ports
LOCKS = Path(__file__).parents[3] / "build" / "tests"
# The tests of these folders mostly wait for timers and round trips.
WAITING = {"daemon", "gateway", "hostile", "interop", "lab", "net", "peer"}
# A test has started this process, and holds the machine's lock on its behalf.
IS_NESTED = "PYTEST_CURRENT_TEST" in os.environ

_own_networks: set[str] = set()


def is_worker(config: pytest.Config) -> bool:
    """Whether this process is one of several that run tests."""
    return hasattr(config, "workerinput")


def worker_number() -> int:
    """Tells apart the workers of a run that share a network: 0 to WORKERS_MAX - 1."""
    return int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % WORKERS_MAX


def interleave(items: list[pytest.Item]) -> list[pytest.Item]:
    """Spreads the groups and browser tests, which need the CPUs, among the tests that wait.

    Groups start early, the largest first. The other tests are short, and fill the end.
    """
    units: dict[str, list[pytest.Item]] = {}
    waiting, short = [], []
    for item in items:
        folder = item.path.parent.name
        if group := item.get_closest_marker("xdist_group"):
            units.setdefault(group.args[0], []).append(item)
        elif folder == "browser" and "laboratory" in item.fixturenames:
            units[item.nodeid] = [item]
        else:
            (waiting if folder in WAITING else short).append(item)
    ordered = []
    for number, unit in enumerate(sorted(units.values(), key=len, reverse=True)):
        start, end = (len(waiting) * each // len(units) for each in (number, number + 1))
        ordered += unit + waiting[start:end]
    return (ordered or waiting) + short


def enter_own_network() -> None:
    """Moves this process into a new network namespace, where it shares no address or port.

    Raises OSError without the privileges for that.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "unshare(CLONE_NEWNET)")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    _own_networks.add(os.readlink("/proc/thread-self/ns/net"))


def has_own_network() -> bool:
    """Whether this thread is in a namespace that enter_own_network() created."""
    return os.readlink("/proc/thread-self/ns/net") in _own_networks


@contextlib.contextmanager
def _locked(name: str, how: int) -> Iterator[None]:
    with (LOCKS / name).open("w") as lock:
        fcntl.flock(lock, how)
        yield


@contextlib.contextmanager
def machine(*, alone: bool) -> Iterator[None]:
    """Shares the machine with other tests, or has it alone.

    Who waits to be alone keeps new tests from starting.
    """
    LOCKS.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as held:
        if not IS_NESTED:
            how = fcntl.LOCK_EX if alone else fcntl.LOCK_SH
            with _locked("next.lock", fcntl.LOCK_EX):
                held.enter_context(_locked("machine.lock", how))
        yield
