"""Folders of the package import downwards only, and no two files import each other."""

import re
from importlib import import_module
from pathlib import Path

import pytest

from tools import layers
from tools.layers import PACKAGE, find_circle, find_upward, read_arrows, read_graph


def test_folders_import_downwards_only() -> None:
    assert find_upward(read_graph(PACKAGE)) == []


def test_no_two_files_import_each_other() -> None:
    assert find_circle(read_graph(PACKAGE)) == []


def test_the_daemon_imports_downwards_only():
    assert layers.find_upward_in_daemon(read_graph(PACKAGE)) == []


@pytest.mark.parametrize(
    ("folder", "target"),
    [
        ("state", "node.worker"),
        ("node", "health.conditions"),
        ("health", "commands.control"),
        ("commands", "main_loop"),
    ],
)
def test_a_planted_upward_import_in_the_daemon_is_found(folder, target):
    graph = {f"srpnode.daemon.{folder}.planted": {f"srpnode.daemon.{target}"}}
    assert len(layers.find_upward_in_daemon(graph)) == 1


def test_tests_share_code_only_through_the_layers_of_support():
    assert layers.find_stray_test_imports(PACKAGE.parent) == []


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("tests/peer/test_a.py", "from tests.core.pair import Pair"),
        ("tests/peer/test_a.py", "from tests.peer import test_b"),
        ("tests/peer/test_a.py", "from tests.peer.conftest import node"),
        ("tests/support/base/a.py", "import tests.support.lab.link"),
        ("tests/support/clients/a.py", "from tests.peer import virtual"),
        ("bench/a.py", "from tests.peer import virtual"),
        ("tools/node.py", "from tests.support.base import waiting"),
    ],
)
def test_a_planted_import_between_tests_is_found(tmp_path, path, text):
    (tmp_path / path).parent.mkdir(parents=True)
    (tmp_path / path).write_text(text)
    assert len(layers.find_stray_test_imports(tmp_path)) == 1


def test_each_folder_has_a_role():
    with_role = [folder for folders, _ in layers.ROLES.values() for folder in folders]
    assert sorted(with_role) == sorted(path.parent.name for path in PACKAGE.glob("*/__init__.py"))


@pytest.mark.parametrize("role", layers.ROLES)
def test_docstrings_and_the_manual_agree_on_the_roles(role):
    folders, _ = layers.ROLES[role]
    manual = (PACKAGE.parent / "docs/internals/architecture.md").read_text()
    (row,) = re.findall(rf"^\| {role} \|.*", manual, re.MULTILINE)
    openings = {(PACKAGE / name / "__init__.py").read_text().partition(":")[0] for name in folders}
    assert openings == {f'"""{role}'}
    assert re.search(rf"{role} +{', '.join(folders)}\n", (PACKAGE / "__init__.py").read_text())
    assert set(folders) <= set(re.findall(r"`(\w+)`", row))


def test_the_python_client_imports_downwards_only():
    graph = layers.read_python_client(PACKAGE)
    assert "base/crypto" in graph["wire/packing"]
    assert layers.find_upward_in_client(graph, "python") == []


def test_the_javascript_client_imports_downwards_only():
    graph = layers.read_javascript_client(layers.WEB)
    assert layers.find_upward_in_client(graph, "javascript") == []
    assert find_circle(graph) == []


def test_only_the_entry_points_of_javascript_import_rooms():
    graph = layers.read_javascript_client(layers.WEB)
    rooms = {module for module in graph if module.startswith("rooms/")}
    assert {module for module in graph if graph[module] & rooms} - rooms == {"api", "index", "node"}


@pytest.mark.parametrize(
    ("text", "target"),
    [
        ("import {\n  a\n} from '../browser/mesh.js'", "browser/mesh"),
        ("export { a } from '../network.js'", "network"),
        ("await import('../nodejs/udp.js')", "nodejs/udp"),
    ],
)
def test_a_planted_upward_import_in_javascript_is_found(tmp_path, text, target):
    (tmp_path / "delivery").mkdir()
    (tmp_path / "delivery/planted.js").write_text(text)
    found = layers.find_upward_in_client(layers.read_javascript_client(tmp_path), "javascript")
    assert found == [f"delivery/planted imports {target}"]


def test_the_picture_shows_the_imports() -> None:
    picture = (PACKAGE.parent / "docs/pictures/layers.svg").read_text()
    arrows = re.findall(r"<title>(\w+)&#45;&gt;(\w+)</title>", picture)
    assert set(arrows) == read_arrows(), "draw it again: make layers"


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("core/planted.py", "def f():\n    from srpnode.daemon import worker\n"),
        ("core/planted.pyx", "from srpnode.net.loop cimport (\n    Loop,\n)\n"),
        ("peer/planted.py", "import srpnode.cli.main\n"),
        ("gateway/planted.py", "from srpnode.daemon.node import policy\n"),
        ("service/planted.py", "from srpnode.daemon.health import preflight\n"),
        ("process/planted.py", "from srpnode.daemon.state import blocks\n"),
        ("daemon/planted.pxd", "from srpnode.peer cimport probe, find  # a comment\n"),
    ],
)
def test_a_planted_upward_import_is_found(tmp_path: Path, path: str, text: str) -> None:
    planted = tmp_path / "srpnode" / path
    planted.parent.mkdir(parents=True)
    planted.write_text(text)
    module = "srpnode." + path.partition(".")[0].replace("/", ".")
    assert any(line.startswith(module) for line in find_upward(read_graph(tmp_path / "srpnode")))


def test_a_planted_circle_is_found(tmp_path: Path) -> None:
    folder = tmp_path / "srpnode" / "core"
    folder.mkdir(parents=True)
    for one, other in (("a", "b"), ("b", "c"), ("c", "a")):
        (folder / f"{one}.pxd").write_text(f"from srpnode.core cimport {other}\n")
    assert find_circle(read_graph(tmp_path / "srpnode")) == [
        "srpnode.core.a",
        "srpnode.core.b",
        "srpnode.core.c",
    ]


def test_type_checkers_know_what_programs_can_import() -> None:
    stub = (PACKAGE / "__init__.pyi").read_text()
    known = re.findall(r"^from (srpnode\.[\w.]+) import (\w+) as \2$", stub, re.MULTILINE)
    package = import_module("srpnode")
    assert sorted(name for _, name in known) == sorted(package._HOME)
    for module, name in known:
        assert getattr(package, name) is getattr(import_module(module), name)
