"""Text from files stays text, and files in the working directory are not code."""

import pytest

from srpnode.cli.formatting import fields, write
from srpnode.terminal import printable
from tests.support.core.scenario import TOML
from tests.support.servers.command import srpnode
from tests.support.servers.gateway import Gateway

pytestmark = pytest.mark.full


def test_only_control_characters_are_escaped():
    assert printable("\x1b\r\x07\x7f\x9b\u202e\udcff") == r"\x1b\r\x07\x7f\x9b\u202e\udcff"
    assert printable("größer\t日本語 👩\u200d💻\n") == "größer\t日本語 👩\u200d💻\n"


def test_tables_escape_their_cells(capsys):
    write(fields({"name": "\x1b[2J"}))
    assert capsys.readouterr().out == "name  \\x1b[2J\n"


@pytest.mark.parametrize("command", ["check -c", "run -c", "status -c", "doctor -c", "sim"])
def test_errors_escape_the_name_and_content_of_a_file(tmp_path, command):
    file = tmp_path / "\x1b[2J.toml"
    file.write_text('"\\u001b[2J" = 1\n')
    done = srpnode(*command.split(), str(file))
    assert done.returncode == 1
    assert "[2J" in done.stdout + done.stderr
    assert "\x1b" not in done.stdout + done.stderr


def test_the_title_of_a_scenario_is_escaped(tmp_path):
    (tmp_path / "a.toml").write_text(TOML.replace("small", "\\u001b[2J[/bold]"))
    assert srpnode("sim", str(tmp_path / "a.toml")).stdout.startswith(r"\x1b[2J[/bold]: 1 run")


def test_run_with_web_ignores_a_package_in_the_working_directory(make_node, tmp_path, monkeypatch):
    (tmp_path / "srpnode").mkdir()
    (tmp_path / "srpnode/__init__.py").write_text("raise SystemExit('wrong package')")
    monkeypatch.chdir(tmp_path)
    node = make_node()
    gateway = Gateway(node)
    gateway.configure()
    try:
        node.start(web=True)
        assert node.ask("status")["web"]["entry"]["port"] == gateway.port
    finally:
        node.end()
        gateway.close()


@pytest.mark.parametrize(
    "words",
    [
        "nat --via https://ann:sesame@127.0.0.1",
        "nat --via https://ann:sesame,/@x@127.0.0.1",
        "nat --via ann:sesame@127.0.0.1",
        "nat https://ann:sesame@127.0.0.1",
        "room read said --application a --server http://sesame@127.0.0.1",
        "room read said --application a --server http://ann:sesame,x@127.0.0.1",
        "ping http://ann:sesame@127.0.0.1",
        "history nats://ann:sesame@127.0.0.1",
        "http://ann:sesame@127.0.0.1",
    ],
)
def test_no_error_has_a_password(words, monkeypatch):
    monkeypatch.setenv("SRPNODE_SECRET", "a secret of enough characters")
    done = srpnode(*words.split())
    assert done.returncode
    assert "…@127.0.0.1" in done.stderr
    assert "sesame" not in done.stdout + done.stderr
