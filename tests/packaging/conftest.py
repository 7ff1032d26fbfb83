"""Booted machines. They need root, `make machines` and `make deb`; `make test-all` does both.

Every test runs on Debian 12. `make test-long` repeats them on Debian 13,
where `make test-wide` only installs the packages and introduces two peers.
Each test also runs alone.
"""

import shutil

import pytest

from tests.packaging import server
from tests.packaging.booting import MAIN, OTHER, booted


def pytest_generate_tests(metafunc):
    if "shared_machine" not in metafunc.fixturenames:
        return
    cases = []
    for debian in (MAIN, OTHER):
        marks = [pytest.mark.xdist_group(f"packaging {debian}")]
        if debian == OTHER:
            marks.append(pytest.mark.long)
        cases.append(pytest.param(debian, marks=marks))
    metafunc.parametrize("shared_machine", cases, indirect=True, scope="package")


@pytest.fixture(scope="package")
def shared_machine(request):
    """The tests that follow each other on one worker share it."""
    with booted(request.param) as machine:
        yield machine


@pytest.fixture
def machine(shared_machine):
    """All three processes run, with the settings of a new installation and an empty journal."""
    machine = shared_machine
    if not machine.path("/usr/lib/systemd/system/srpnode-web.service").exists():
        server.install(machine)
    if _undo_settings(machine) or not all(server.process_ids(machine)):
        machine.run("systemctl", "enable", *server.UNITS)
        assert all(server.systemctl(machine, "restart", "srpnode"))
    machine.run("journalctl", "--rotate", "--vacuum-time=1us")
    return machine


def _undo_settings(machine):
    """Returns whether an earlier test has left any."""
    initial = machine.path("/usr/share/srpnode/initial.toml").read_text()
    drop_ins = list(machine.path(f"{server.CONF}.d").iterdir())
    overrides = list(machine.path("/etc/systemd/system").glob("srpnode*.service.d"))
    is_edited = machine.path(server.CONF).read_text() != initial
    machine.path(server.CONF).write_text(initial)
    for path in drop_ins:
        path.unlink()
    for path in overrides:
        shutil.rmtree(path)
    return bool(is_edited or drop_ins or overrides)
