"""A pytest plugin that prints the CPU time of a run by folder, and its dearest tests.

The suite is limited by CPU time, so its budgets are in CPU seconds. No run fails because of them.
A test's time includes that of its worker's child processes. Their descendants count only when they
end, so a booted machine is charged to its last test. build/tests/cpu-*.tsv list every test.
"""

import contextlib
import os
from collections import Counter
from pathlib import Path

import pytest

RESULTS = Path(__file__).parents[1] / "build" / "tests"
TESTS_SHOWN = 10
COLLECTING = "(collecting)"
CPU_FIELDS = slice(11, 15)  # of /proc/PID/stat, after the name

_charged_s = 0.0
_seconds_by_test: Counter[str] = Counter()


def list_children() -> list[str]:
    file = Path("/proc/thread-self/children")  # some kernels are built without it
    return file.read_text().split() if file.exists() else []


def sum_running_children_s() -> float:
    ticks = 0
    for pid in list_children():
        with contextlib.suppress(OSError):  # another thread has just reaped it
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            ticks += sum(map(int, fields[CPU_FIELDS]))
    return ticks / os.sysconf("SC_CLK_TCK")


def take_seconds() -> float:
    """Returns the CPU time of this process and its children since the last call."""
    global _charged_s
    times = os.times()
    used_s = times.user + times.system + times.children_user + times.children_system
    used_s += sum_running_children_s()
    new_s = used_s - _charged_s
    _charged_s = used_s
    return new_s


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item):
    if not _charged_s:
        item.user_properties.append(("collecting_s", take_seconds()))
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item):
    try:
        return (yield)
    finally:
        item.user_properties.append(("cpu_s", take_seconds()))


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.when != "teardown":
        return
    properties = dict(report.user_properties)
    _seconds_by_test[COLLECTING] += properties.get("collecting_s", 0)
    _seconds_by_test[report.nodeid] += properties.get("cpu_s", 0)


def folder_of(test: str) -> str:
    if test == COLLECTING:
        return test
    return Path(test.partition("::")[0]).parent.name


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    seconds_by_folder: Counter[str] = Counter()
    for test, seconds in _seconds_by_test.items():
        seconds_by_folder[folder_of(test)] += seconds
    folders = [f"{name} {seconds:.0f}" for name, seconds in seconds_by_folder.most_common()]
    rows = [f"{seconds:6.1f}\t{test}" for test, seconds in _seconds_by_test.most_common()]

    terminalreporter.section(f"{seconds_by_folder.total():.0f} CPU seconds")
    terminalreporter.line(", ".join(folders))
    for row in rows[:TESTS_SHOWN]:
        terminalreporter.line(row)

    RESULTS.mkdir(parents=True, exist_ok=True)
    options = terminalreporter.config.option
    name = "-".join(["cpu", options.tier, *options.markexpr.split()])
    (RESULTS / f"{name}.tsv").write_text("\n".join(rows) + "\n")
