"""Unattended upgrades from the packages of the last release."""

import contextlib
import json
import subprocess
from pathlib import Path

import pytest

from tests.packaging.booting import MAIN, OTHER, booted, repository_of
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
    stored_packets,
    systemctl,
    wait_active,
)
from tests.support.clients.release import RELEASED

pytestmark = pytest.mark.full

PROFILE = "/etc/ufw/applications.d/srpnode-web"


@contextlib.contextmanager
def running(debian, tmp_path):
    """A server of the release, whose apt repository already has today's packages."""
    packages = [path for path in RELEASED.packages() if "dbgsym" not in path.name]
    with booted(debian) as machine, repository_of(machine, tmp_path / "apt") as repository:
        install(machine, *packages)
        publish(machine, repository, package(), package("srpnode-web"))
        yield machine


def upgrade(machine):
    """dpkg fails if it has a question."""
    pid = wait_active(machine)
    done = apt(machine, "--with-new-pkgs", "upgrade")
    wait_active(machine, other_than=pid)
    assert package().name.split("_")[1] in machine.run("dpkg", "-s", "srpnode-web").stdout
    return done.stdout


@pytest.mark.parametrize("debian", [MAIN, pytest.param(OTHER, marks=pytest.mark.long)])
def test_an_upgrade_keeps_edited_files_and_all_state(debian, tmp_path):
    is_gateway_disabled = debian == MAIN
    with running(debian, tmp_path) as machine:
        conf, profile = machine.path(CONF), machine.path(PROFILE)
        edited = conf.read_text() + "[cache]\nmax_bytes = 20_000_000\n" + HISTORY
        conf.write_text(edited)
        own_profile = profile.read_text() + "# mine\n"
        profile.write_text(own_profile)
        systemctl(machine, "restart", "srpnode", "srpnode-http")
        assert "committed" in machine.run("srpnode", "publish", "news", "kept", *LOGGED).stdout
        machine.run("srpnode", "block", "127.9.0.0/16")
        before = json.loads(machine.run("srpnode", "info", "--json").stdout)
        publish_event(machine, "before the upgrade")
        if is_gateway_disabled:
            machine.run("systemctl", "disable", "--now", "srpnode-web")

        printed = upgrade(machine)
        assert stored_packets(machine) > 0

        assert 'hosts = ["node.example.org"]' in printed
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
        with reference_peers(machine, 1, cluster="stored") as (late,):
            late.listen("a-secret-of-enough-length", "news")
            late.wait_message(b"before the upgrade")
        lines = machine.run("srpnode", "listen", "news", "-n1", *LOGGED).stdout.splitlines()
        event = json.loads(lines[-1])
        assert (event["data"], bool(event["cursor"])) == ("kept", True)
        assert started_at_boot(machine) == set(UNITS)
        assert systemctl(machine, "disable", "--now", "srpnode") == [0, 0, 0]
        assert started_at_boot(machine) == set()
        apt(machine, "purge", "srpnode", "srpnode-web")
        assert left_behind(machine) == []


def test_no_conffile_has_changed_since_the_release(tmp_path):
    """dpkg would ask an operator who has edited it. Such a file needs create-once."""
    if reason := missing():
        pytest.skip(reason)
    for name, paths in (
        ("old", RELEASED.packages()),
        ("new", [package(), package("srpnode-web")]),
    ):
        for path in paths:
            subprocess.run(["dpkg-deb", "--extract", path, tmp_path / name], check=True)

    for file in filter(Path.is_file, (tmp_path / "new/etc").rglob("*")):
        assert (
            file.read_text() == (tmp_path / "old" / file.relative_to(tmp_path / "new")).read_text()
        )
