"""The configuration that a node has accepted survives a power failure."""

from contextlib import closing

import pytest

from srpnode.config.load import load
from tests.support.servers.node import Node

pytestmark = pytest.mark.xdist_group("promises")

PRIVATE = "access.require_token = true"


@pytest.fixture
def node(disk, tmp_path):
    with closing(Node()) as node:
        node.file = disk.make_folder(tmp_path / "etc") / "srpnode.toml"
        node.write()
        node.start(through=disk.prefix)
        yield node


def test_files_drop_ins_and_their_removal_survive_a_power_failure(node, disk, tmp_path):
    def after_power_failure(name):
        folder = disk.after_power_failure(node.file.parent, tmp_path / name)
        return load(str(folder / node.file.name)).config

    assert after_power_failure("started") == load(str(node.file)).config

    drop_in = node.file.parent / "srpnode.toml.d/access.toml"
    drop_in.parent.mkdir()
    drop_in.write_text(PRIVATE)
    node.query("reload")
    assert after_power_failure("private").access.require_token

    drop_in.unlink()
    node.query("reload")
    assert not after_power_failure("open").access.require_token


def test_a_secret_behind_a_link_survives_a_power_failure(node, disk, tmp_path):
    secret = disk.make_folder(tmp_path / "secrets") / "federation"
    secret.touch(0o600)
    secret.write_text("ab" * 32)
    (tmp_path / "link").symlink_to(secret)
    node.write(top=f'access.federation_secret_file = "{tmp_path}/link"')

    node.query("reload")

    rebooted = disk.after_power_failure(secret.parent, tmp_path / "rebooted")
    assert (rebooted / secret.name).read_text() == "ab" * 32


def test_a_reload_that_cannot_sync_applies_with_a_warning(node, disk):
    node.write(top=PRIVATE)

    with disk.failing(node.file.parent):
        result = node.query("reload")

    assert "access.require_token" in result["applied"]
    assert f"{node.file}: may not survive a power failure" in result["warnings"][0]
