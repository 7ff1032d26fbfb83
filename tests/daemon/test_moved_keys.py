"""A change of state_dir gives nobody new peer IDs without a warning."""

import os
import socket
import subprocess
import sys

import pytest

from srpnode.cli.main import main
from srpnode.config import locations, schema
from srpnode.config.load import load
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.manual import blocks, substitute

AS_PACKAGED = """
import sys
from srpnode.config import locations, schema
schema.DEFAULT_FILE, schema.DEFAULT_STATE_DIR = sys.argv[1:]
locations.TEMPORARY = ()
from srpnode.cli.main import main
main(["run"])
"""


@pytest.fixture
def node(make_node, monkeypatch):
    """Its state_dir is the default one, and has keys. No directory counts as temporary."""
    node = make_node()
    node.write()
    node.old = node.directory / "state"
    node.new = node.directory / "moved"
    main(["info", "-c", str(node.file)])
    monkeypatch.setattr(schema, "DEFAULT_STATE_DIR", str(node.old))
    monkeypatch.setattr(locations, "TEMPORARY", (), raising=False)
    (node.directory / "srpnode.toml.d").mkdir()
    return node


@pytest.fixture
def packaged(node, monkeypatch):
    """Its configuration is also the default file."""
    monkeypatch.setattr(schema, "DEFAULT_FILE", str(node.file))
    node.command = lambda *_: [sys.executable, "-c", AS_PACKAGED, node.file, node.old]
    return node


@pytest.fixture
def stderr_of(node, capsys):
    def run(command):
        capsys.readouterr()
        assert main([command, "-c", str(node.file)]) == 0
        return capsys.readouterr().err

    return run


def change_state_dir(node):
    (node.directory / "srpnode.toml.d/state.toml").write_text(f'state_dir = "{node.new}"')


def describe_move(node):
    return f"stop the node, and move all files from {node.old} to {node.new}"


def move_by_the_manual(node):
    """tests/packaging runs the same steps with systemd and the service's user."""
    (script,) = blocks("docs/reference/deployment.md", "sh", "Move the state directory")
    places = {
        "/srv/srpnode": str(node.new),
        "/var/lib/srpnode": str(node.old),
        "/etc": str(node.directory),
        "-o srpnode -g srpnode": f"-o {os.getuid()}",
    }
    script = "systemctl() { :; }; srpnode() { :; }\n" + substitute(script, places)
    subprocess.run(["sh", "-ec", script], check=True, timeout=DEADLINE_S)


def test_check_and_reload_name_the_directory_of_the_running_node(node, stderr_of):
    node.start()

    change_state_dir(node)

    assert describe_move(node) in stderr_of("check")
    assert f"move all files from {node.old} to " in stderr_of("reload")


def test_the_start_warns_and_the_steps_of_the_manual_bring_the_keys_back(packaged, stderr_of):
    old_key = (packaged.old / "a.key").read_text()
    change_state_dir(packaged)
    assert describe_move(packaged) in stderr_of("check")

    packaged.start()
    packaged.end()

    assert f"{describe_move(packaged)}, replacing the new keys" in "".join(packaged.lines)
    move_by_the_manual(packaged)
    assert (packaged.new / "a.key").read_text() == old_key
    assert stderr_of("check") == ""


def test_a_start_that_fails_after_making_keys_warns_too(packaged):
    change_state_dir(packaged)

    with socket.socket(type=socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.1", packaged.ports[0]))
        with pytest.raises(AssertionError, match=r"ended before.*replacing the new keys"):
            packaged.start()


def test_info_warns_when_it_makes_the_keys(packaged, stderr_of):
    change_state_dir(packaged)

    assert f"{describe_move(packaged)}, replacing the new keys" in stderr_of("info")


def test_check_names_the_one_key_that_was_left_behind(packaged, stderr_of):
    change_state_dir(packaged)
    packaged.new.mkdir(mode=0o700)
    (packaged.old / "a.key").rename(packaged.new / "a.key")

    assert f"{packaged.new} lacks b.key," in stderr_of("check")


@pytest.mark.parametrize("command", ["check", "info"])
def test_a_second_instance_gets_no_warning(node, stderr_of, command):
    change_state_dir(node)

    assert "state_dir" not in stderr_of(command)


def test_a_trial_without_a_file_may_use_a_temporary_directory(tmp_path, monkeypatch):
    monkeypatch.setattr(schema, "DEFAULT_FILE", str(tmp_path / "missing.toml"))

    assert "temporary" not in str(load(None, ["state_dir=/tmp/trial"]).warnings)


@pytest.mark.parametrize("key", ["state_dir", "web.state_dir", "http.state_dir"])
@pytest.mark.parametrize("folder", ["/tmp", "/var/tmp", "/run/srpnode", "/dev/shm"])
def test_only_the_services_are_warned_of_a_temporary_directory(tmp_path, monkeypatch, key, folder):
    file = tmp_path / "srpnode.toml"
    file.write_text(f'{key} = "{folder}/state"')
    assert load(str(file)).warnings == ()

    monkeypatch.setattr(schema, "DEFAULT_FILE", str(file))

    (warning,) = load(None).warnings
    assert f"{key}: {folder}/state is temporary" in warning
