"""A pytest plugin that puts each test into one of three tiers, by its marks.

| mark       | first runs in    | for                                                          |
|------------|------------------|--------------------------------------------------------------|
| none       | `make test`      | cheap tests that need no privileges and no further program   |
| `main_job` | `make test`      | the few tests of a `full` file that show the product working |
| `full`     | `make test-all`  | all others                                                   |
| `long`     | `make test-long` | further combinations, seeds and hours, and some rare cases   |

The tests of the main job that use `shared_net` run again in the rest of `make test-all`, this time
on the lossy link.

What `make test-all` adds has two halves. `make test-gate` runs the tests of GATE_FOLDERS, which
hold the appliance to its promises. `make test-wide` runs those of the other folders, those with
the mark `wide`, and the module's scenarios with Socket 0.6.0-rc.8.

A second version adds only combinations, so the gates run it with the first case of each test, and
leave its other cases to `make test-long`. That concerns Socket 0.6.0-rc.8, unless a case names it
or does not also run with 0.5.4, and each parameter with the mark `second`.
With the mark `one_version`, the gates leave out its first case too. That suits a test whose result
depends only on the module and the server.

`make test-relay` selects by component. It runs what `make test` runs in the relay's folders, and
also the `full` tests of RELAY_FOLDERS that need neither a prepared machine nor a running node.
The mark `relay` adds single `full` tests: the cheapest that cover each file and each main duty of
the daemon. They may need no more than `make test` does, and neither may their files' imports.

The tests of tests/socket that use the model get the mark `background`. They run in virtual time, so
the gate gives them a low priority, and they use the CPU while the other tests wait.
"""

import os
import re
from pathlib import Path

import pytest

from tests.support.base.waiting import IS_LONG
from tests.support.wire.reference import CANDIDATE, STABLE

MARKS = [
    "full: needs privileges, further programs or much CPU time, so `make test` leaves it out",
    "main_job: runs real processes in `make test`, although its file is marked `full`",
    "relay: also runs in `make test-relay`, although it is marked `full`",
    "wide: belongs to `make test-wide`, although its folder belongs to `make test-gate`",
    "second: a second version, which the gates run only with the first case of each test",
    "one_version: the peer's version does not decide it, so the gates run only the first",
    "long: runs only with SRPNODE_LONG=1, as in `make test-long`",
    "background: no clock decides it, so the gate runs it with a low priority",
]
KINDS_BY_SELECTION = {
    "basic": {"unit", "main_job", "main_job_on_link"},
    "relay": {"unit", "main_job", "main_job_on_link", "full_for_relay"},
    "rest": {"main_job_on_link", "full_for_relay", "full"},
    "all": {"unit", "main_job", "main_job_on_link", "full_for_relay", "full"},
}
RELAY_FOLDERS = ("net", "socket")  # the I/O loop, and the module for the Socket runtime
GATE_FOLDERS = {
    *("archive", "cli", "daemon", "service"),  # on Debian's Python
    *("socket", "compat", "packaging", "promises"),
}
FULL_FILE = re.compile(r"^pytestmark = \[?\s*pytest\.mark\.full\b", re.MULTILINE)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier",
        choices=KINDS_BY_SELECTION,
        default="all",
        help="basic: `make test`; relay: `make test-relay`; rest: what `make test-all` adds",
    )
    parser.addoption("--half", choices=("gate", "wide"), help="only this half of the tier")


def pytest_configure(config: pytest.Config) -> None:
    for mark in MARKS:
        config.addinivalue_line("markers", mark)


def is_for_everybody(config: pytest.Config) -> bool:
    """Whether this run must behave the same with and without privileges."""
    return "full" not in KINDS_BY_SELECTION[config.getoption("tier")]


def is_for_relay(item: pytest.Item) -> bool:
    """The arguments of a `full` mark say what the test needs from the machine, as in needs.py."""
    has_needs = any(mark.kwargs for mark in item.iter_markers("full"))
    runs_node = "make_node" in item.fixturenames
    is_in_folder = item.path.parent.name in RELAY_FOLDERS
    is_chosen = item.get_closest_marker("relay") is not None
    return not has_needs and (is_chosen or (is_in_folder and not runs_node))


def kind_of(item: pytest.Item) -> str:
    """The marks of a test or its parameters take precedence over those of its class and file."""
    if item.get_closest_marker("long"):
        return "long"
    for node in reversed(item.listchain()):
        names = {mark.name for mark in node.own_markers}
        if "full" in names:
            return "full_for_relay" if is_for_relay(item) else "full"
        if "main_job" in names:
            return "main_job_on_link" if "shared_net" in item.fixturenames else "main_job"
    return "unit"


def half_of(item: pytest.Item) -> str:
    folder = item.path.parent.name
    is_second_version = folder == "socket" and CANDIDATE in item.name
    is_wide = is_second_version or item.get_closest_marker("wide")
    return "gate" if folder in GATE_FOLDERS and not is_wide else "wide"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """`make test` imports no file that is wholly `full`: the packages it uses may be absent.

    The gate imports none of the other folders, which would cost each worker seconds.
    """
    if not collection_path.match("test_*.py"):
        return None
    if config.getoption("half") == "gate" and collection_path.parent.name not in GATE_FOLDERS:
        return True
    if not is_for_everybody(config):
        return None
    source = collection_path.read_text(encoding="utf-8")
    has_relay_tests = collection_path.parent.name in RELAY_FOLDERS or "mark.relay" in source
    if config.getoption("tier") == "relay" and has_relay_tests:
        return None
    if FULL_FILE.search(source) and "main_job" not in source:
        return True
    return None


def pytest_itemcollected(item: pytest.Function) -> None:
    uses_model = "model" in item.fixturenames or hasattr(item.module, "Model")
    if uses_model and item.path.parent.name == "socket" and "make_node" not in item.fixturenames:
        item.add_marker(pytest.mark.background)


def mark_further_combinations(items: list[pytest.Item]) -> None:
    """Marks all cases of a second version `long`, except the first of each test."""
    gated = {item.nodeid: item for item in items if kind_of(item).startswith("full")}
    tests_with_second = set()
    for name, item in gated.items():
        test, _, case = name.partition("[")
        twin = case.replace(CANDIDATE, STABLE)
        has_twin = twin != case and "rc.8" not in twin and f"{test}[{twin}" in gated
        if has_twin or item.get_closest_marker("second"):
            if test in tests_with_second or item.get_closest_marker("one_version"):
                item.add_marker(pytest.mark.long)
            tests_with_second.add(test)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    mark_further_combinations(items)
    wanted = KINDS_BY_SELECTION[config.getoption("tier")]
    if IS_LONG and "full" in wanted:
        wanted = wanted | {"long"}
    half = config.getoption("half")

    def is_wanted(item: pytest.Item) -> bool:
        return kind_of(item) in wanted and half in (None, half_of(item))

    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = filter(is_wanted, items)


def forbid_skip(report: pytest.TestReport | pytest.CollectReport, config: pytest.Config) -> None:
    """Turns a skip into a failure in CI, which installs everything, and in `make test`."""
    may_skip = os.environ.get("CI") != "true" and not is_for_everybody(config)
    if may_skip or not report.skipped or hasattr(report, "wasxfail"):
        return
    reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr
    report.outcome = "failed"
    report.longrepr = f"skipped, which is a failure in CI and in `make test`: {reason}"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    report = yield
    forbid_skip(report, item.config)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    report = yield
    forbid_skip(report, collector.config)
    return report
