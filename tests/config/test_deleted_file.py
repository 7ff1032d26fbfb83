"""The configuration file of the packages is gone."""

import contextlib
import json
import sys

import pytest

from srpnode.cli.main import main
from srpnode.config import installation, schema
from srpnode.config.load import load
from srpnode.daemon.commands import control
from srpnode.errors import OperatorError
from tests.support.servers.node import Node

RUN_WITH_DEFAULT_FILE = """
import sys
from srpnode.config import schema
schema.DEFAULT_FILE = sys.argv[1]
from srpnode.cli.main import main
main(["run"])
"""


@pytest.fixture
def restore(tmp_path, monkeypatch):
    """The command that restores the file."""
    (tmp_path / "initial.toml").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(schema, "DEFAULT_FILE", f"{tmp_path}/srpnode.toml")
    monkeypatch.setattr(installation, "TEMPLATE", f"{tmp_path}/initial.toml")
    return f"install -m 644 {installation.TEMPLATE} {schema.DEFAULT_FILE}"


@pytest.mark.parametrize(("command", "status"), [("check", 0), ("status", 1), ("reload", 1)])
def test_a_command_names_the_file_once_and_keeps_its_exit_status(restore, capsys, command, status):
    assert main([command]) == status

    said = capsys.readouterr()
    assert said.err.count(restore) == 1
    assert "fine" not in said.out


def test_doctor_blames_only_the_file(restore, capsys):
    assert main(["doctor", "--json"]) == 1

    (finding,) = json.loads(capsys.readouterr().out)
    assert restore in finding["text"]


def test_a_service_refuses_to_start(restore, capsys):
    assert main(["run", "--config", schema.DEFAULT_FILE]) == 1
    assert restore in capsys.readouterr().err


def test_without_the_packages_no_file_is_missed(restore, tmp_path):
    (tmp_path / "initial.toml").unlink()

    assert load(None).warnings == ()


def test_a_reload_does_not_open_a_private_node():
    with contextlib.closing(Node()) as node:
        node.write("[access]", "require_token = true")
        config = load(str(node.file)).config
        node.command = lambda *_: [sys.executable, "-c", RUN_WITH_DEFAULT_FILE, node.file]
        node.start()
        node.file.unlink()

        with pytest.raises(OperatorError, match=str(node.file)):
            control.ask(config, "reload")

        assert control.ask(config, "status")["access"]["tokens"] == "required"
