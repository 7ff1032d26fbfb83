"""Unattended upgrades from the packages of each release."""

import contextlib
import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.packaging.booting import MAIN, OTHER, booted, repository_of
from tests.packaging.machine import ROOT
from tests.packaging.server import (
    CONF,
    HISTORY,
    LOGGED,
    UNITS,
    apt,
    install,
    left_behind,
    missing,
    package,
    process_ids,
    publish,
    publish_event,
    reference_peers,
    show,
    started_at_boot,
    status_of,
    systemctl,
    wait_active,
)
from tests.support.clients import release

pytestmark = pytest.mark.full

PROFILE = "/etc/ufw/applications.d/srpnode-web"
IN_THE_GATE = [(MAIN, release.OLDEST), (OTHER, release.NEWEST)]
CASES = [
    pytest.param(debian, old, id=f"{debian}-{old}", marks=[pytest.mark.long] * is_long)
    for debian in (MAIN, OTHER)
    for old in release.RELEASES
    for is_long in [(debian, old) not in IN_THE_GATE]
]


@contextlib.contextmanager
def running(debian, old, tmp_path):
    """A server of that release, whose apt repository already has today's packages."""
    packages = [path for path in old.packages() if "dbgsym" not in path.name]
    with booted(debian) as machine, repository_of(machine, tmp_path / "apt") as repository:
        install(machine, *packages)
        publish(machine, repository, package(), package("srpnode-web"))
        yield machine


def upgrade(machine):
    """dpkg fails if it has a question."""
    pid = wait_active(machine)
    apt(machine, "--with-new-pkgs", "upgrade")
    wait_active(machine, other_than=pid)
    assert package().name.split("_")[1] in machine.run("dpkg", "-s", "srpnode-web").stdout


@pytest.mark.parametrize(("debian", "old"), CASES)
def test_an_upgrade_keeps_edited_files_and_all_state(debian, old, tmp_path):
    has_history = old not in (release.BEST_EFFORT, release.WITHOUT_HISTORY)
    hands_over_cache = old is not release.BEST_EFFORT
    is_gateway_disabled = old in (release.BEST_EFFORT, release.WITHOUT_HISTORY)
    with running(debian, old, tmp_path) as machine:
        conf, profile = machine.path(CONF), machine.path(PROFILE)
        edited = re.sub(r"(?m)^#max_bytes = .*", "max_bytes = 20_000_000", conf.read_text())
        if "20_000_000" not in edited:  # from 0.5.0 on, the file is short
            edited += "[cache]\nmax_bytes = 20_000_000\n"
        edited += HISTORY * has_history
        conf.write_text(edited)
        own_profile = profile.read_text() + "# mine\n"
        profile.write_text(own_profile)
        systemctl(machine, "restart", "srpnode", *["srpnode-http"] * has_history)
        if has_history:
            assert "committed" in machine.run("srpnode", "publish", "news", "kept", *LOGGED).stdout
        machine.run("srpnode", "block", "127.9.0.0/16")
        before = json.loads(machine.run("srpnode", "info", "--json").stdout)
        if hands_over_cache:
            publish_event(machine, "before the upgrade")
        if is_gateway_disabled:
            machine.run("systemctl", "disable", "--now", "srpnode-web")

        upgrade(machine)

        assert (conf.read_text(), profile.read_text()) == (edited, own_profile)
        assert [*map(bool, process_ids(machine))] == [True, not is_gateway_disabled, True]
        if is_gateway_disabled:
            assert started_at_boot(machine) == {"srpnode", "srpnode-http"}
            machine.run("systemctl", "enable", "--now", "srpnode-web")
        status = status_of(machine)
        assert [at["peerId"] for at in status["identities"]] == [at["peerId"] for at in before]
        assert status["identities"][0]["gauges"]["cache_max_bytes"] == 20_000_000
        assert status["blocks"] == 1
        assert status["web"]["entry"]["fingerprint"] == before[0]["web"]["fingerprint"]
        assert status["backup"]["timer"] == "off"
        assert show(machine, "ActiveState", "srpnode-backup.timer") == "inactive"
        machine.run("python3", "-c", "import srpnode.web.service")
        if hands_over_cache:
            with reference_peers(machine, 1, cluster="stored") as (late,):
                late.listen("room", "news")
                late.wait_message(b"before the upgrade")
        if has_history:
            lines = machine.run("srpnode", "listen", "news", "-n1", *LOGGED).stdout.splitlines()
            event = json.loads(lines[-1])
            assert (event["data"], bool(event["cursor"])) == ("kept", True)
        assert started_at_boot(machine) == set(UNITS)
        assert systemctl(machine, "disable", "--now", "srpnode") == [0, 0, 0]
        assert started_at_boot(machine) == set()
        apt(machine, "purge", "srpnode", "srpnode-web")
        assert left_behind(machine) == []


@pytest.mark.long
def test_an_upgrade_replaces_files_that_nobody_has_edited(tmp_path):
    with running(MAIN, release.OLDEST, tmp_path) as machine:
        upgrade(machine)

        assert machine.path(CONF).read_text() == (ROOT / "conf/initial.toml").read_text()
        profile = ROOT / "packaging/debian/ufw/srpnode-web"
        assert machine.path(PROFILE).read_text() == profile.read_text()


def test_no_conffile_has_changed_since_the_first_package(tmp_path):
    """dpkg would ask an operator who has edited it. Such a file needs create-once."""
    if reason := missing():
        pytest.skip(reason)
    for name, paths in (
        ("old", release.OLDEST.packages()),
        ("new", [package(), package("srpnode-web")]),
    ):
        for path in paths:
            subprocess.run(["dpkg-deb", "--extract", path, tmp_path / name], check=True)

    for file in filter(Path.is_file, (tmp_path / "new/etc").rglob("*")):
        assert (
            file.read_text() == (tmp_path / "old" / file.relative_to(tmp_path / "new")).read_text()
        )
