"""What all tests share: they run in parallel, with fixed seeds, and a running node is a fixture."""

from __future__ import annotations

import ast
import gc
import os
import sys
from collections.abc import Callable, Generator, Iterator

import hypothesis
import pytest

from tests import tiers
from tests.support.base import needs, parallel, replay
from tests.support.base.waiting import DEADLINE_S, IS_LONG
from tests.support.core import disk
from tests.support.lab import link as links
from tests.support.servers.node import Node
from tests.support.wire import used

# The gates repeat the same examples. Other seeds draw new ones.
hypothesis.settings.register_profile(
    "srpnode", derandomize=replay.SEED == replay.FIXED_SEED, database=None, deadline=None
)
hypothesis.settings.load_profile("srpnode")


def _parse_undisturbed(*arguments, parse=ast.parse, **options):
    """Pauses the garbage collector while a test, Hypothesis or a failure's report parses source.

    Python 3.11 raises SystemError if a finalizer parses meanwhile. A forgotten task of any earlier
    test does that when it logs its traceback.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        return parse(*arguments, **options)
    finally:
        if was_enabled:
            gc.enable()


def pytest_configure(config: pytest.Config) -> None:
    ast.parse = _parse_undisturbed
    config.addinivalue_line(
        "markers", "reference_fails(reason): the reference peer itself fails this scenario"
    )
    config.addinivalue_line(
        "markers", "alone: measures the machine, so no other test runs at the same time"
    )
    config.addinivalue_line(
        "markers", "lossless(reason): tests best-effort traffic, so its link has no random loss"
    )
    # Hypothesis looks for the owner of its own generator, and misses it after our gc.freeze().
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed")
    needs.find_unpacked_programs()
    # Compiling the client's modules is a fifth of each start of Node.js.
    os.environ.setdefault("NODE_COMPILE_CACHE", str(needs.ROOT / "build/tests/node-cache"))
    used.fills_cache = not tiers.is_for_everybody(config)
    if parallel.is_worker(config) and not tiers.is_for_everybody(config) and needs.is_privileged():
        parallel.enter_own_network()


def pytest_report_header() -> list[str]:
    return [f"system under test: {os.environ.get('SRPNODE_SUT', 'srpnode')}"]


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Each worker holds all tests, and every full garbage collection would walk them again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """With --numprocesses=auto: enough workers to keep the cores busy while some tests wait."""
    per_core = 2 if IS_LONG else 3  # with three, the long tier's tests starve and time out
    return min(per_core * len(os.sched_getaffinity(0)), parallel.WORKERS_MAX)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    replay.start_test(item.name)
    with parallel.machine(alone=item.get_closest_marker("alone") is not None):
        return (yield)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call() -> Generator[None, None, None]:
    """Waits for the log records of srpnode.sync, whose thread may lag behind the test.

    pytest captures nothing between a test's phases, so their output would land in the report.
    """
    try:
        return (yield)
    finally:
        background = sys.modules.get("srpnode.rooms.blocking.background")
        if background and (running := background.started()):
            running.logs.wait(DEADLINE_S)


pytest_runtest_teardown = pytest_runtest_call  # a fixture may close a room


def pytest_itemcollected(item: pytest.Function) -> None:
    """The tests of a file that share a fixture go to one worker, so that it is built once."""
    fixtures = item._fixtureinfo.name2fixturedefs.values()
    shares_fixture = any(definitions[-1].scope == "module" for definitions in fixtures)
    if shares_fixture and not item.get_closest_marker("xdist_group"):
        item.add_marker(pytest.mark.xdist_group(f"{item.path.parent.name} {item.path.stem}"))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    needs.check(item)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Tests that run alone come last.

    With SRPNODE_SUT=reference the known faults of the reference peer are expected.
    """
    if config.getoption("loadgroup", False):
        items[:] = parallel.interleave(items)
    items.sort(key=lambda item: item.get_closest_marker("alone") is not None)
    if os.environ.get("SRPNODE_SUT") != "reference":
        return
    for item in items:
        mark = item.get_closest_marker("reference_fails")
        if mark is not None:
            item.add_marker(pytest.mark.xfail(reason=mark.args[0], strict=False))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        report.sections += replay.describe_failure()
    return report


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    """After an internal error, pytest would only count the failures, which may be its cause."""
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if reporter and exitstatus == pytest.ExitCode.INTERNAL_ERROR:
        reporter.summary_errors()
        reporter.summary_failures()
        reporter.short_test_summary()


@pytest.fixture
def link(request: pytest.FixtureRequest) -> Iterator[links.Emulator]:
    """Sends all UDP on the loopback interface through the realistic link."""
    if not parallel.has_own_network():
        pytest.skip("the realistic link needs root and `pytest -n`")
    is_lossless = request.node.get_closest_marker("lossless")
    with links.on_loopback(links.LOSSLESS if is_lossless else links.REALISTIC) as emulator:
        yield emulator


@pytest.fixture(autouse=True)
def _default_link(request: pytest.FixtureRequest) -> None:
    """Tests of real peers use the realistic link. In `make test` they use plain loopback."""
    if "shared_net" in request.fixturenames and parallel.has_own_network():
        request.getfixturevalue("link")


@pytest.fixture
def make_node() -> Iterator[Callable[[], Node]]:
    """Makes nodes that are not started yet, their configuration not written."""
    made: list[Node] = []

    def make() -> Node:
        made.append(Node())
        return made[-1]

    yield make
    for node in made:
        node.close()


@pytest.fixture
def node(make_node: Callable[[], Node]) -> Node:
    """A running node with two identities on 127.0.0.1."""
    made = make_node()
    made.write()
    made.start()
    return made


@pytest.fixture(autouse=True)
def discard_disks():
    """Closes and deletes the archives that a test has made in virtual time."""
    earlier = len(disk.IN_USE)
    yield
    for each in disk.IN_USE[earlier:]:
        each.discard()
