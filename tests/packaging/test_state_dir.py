"""Another state_dir under systemd: the warnings, and the manual's move."""

import json

import pytest

from tests.packaging.server import CONF, configure, journal_of, status_of, systemctl
from tests.support.clients.manual import blocks

pytestmark = pytest.mark.full

CLEAN_UP = f"""systemctl stop srpnode
mv /srv/srpnode/* /var/lib/srpnode; rmdir /srv/srpnode
rm -rf {CONF}.d/* /etc/systemd/system/srpnode*.service.d /var/backups/srpnode
rm -f /var/lib/srpnode/backup.json
systemctl daemon-reload"""


@pytest.fixture
def server(machine):
    yield machine
    machine.run("sh", "-c", CLEAN_UP)


def list_peer_ids(machine):
    return [at["peerId"] for at in json.loads(machine.run("srpnode", "info", "--json").stdout)]


def test_the_steps_of_the_manual_keep_the_peer_ids_and_the_nightly_backup(server):
    before = list_peer_ids(server)
    (script,) = blocks("docs/reference/deployment.md", "sh", "Move the state directory")
    move = "move all files from /var/lib/srpnode to /srv/srpnode"
    configure(server, 'state_dir = "/srv/srpnode"')
    said = server.run("srpnode", "check", check=False).stderr
    assert move in said
    assert "`systemctl edit srpnode-backup`" in said
    assert move in server.run("srpnode", "reload").stderr
    configure(server, "")

    said = server.run("sh", "-ec", script).stderr

    assert "state_dir" not in said
    assert list_peer_ids(server) == before
    server.run("systemctl", "start", "srpnode-backup")
    assert status_of(server)["backup"]["last"]


@pytest.mark.long
def test_a_temporary_directory_causes_warnings_at_the_start(server):
    configure(server, 'state_dir = "/tmp/srpnode"')

    systemctl(server, "restart", "srpnode")

    assert "/tmp/srpnode is temporary" in journal_of(server)
    assert "to a permanent state_dir, replacing the new keys" in journal_of(server)
