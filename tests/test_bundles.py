"""`make web` builds the bundles again whenever one of their inputs has changed."""

import pytest

from tools import node

INPUTS = ["package.json", "package-lock.json", "compress.js", "src/a.js", "../docs/guide/a.md"]


@pytest.fixture
def web(tmp_path, monkeypatch):
    """A built folder. In place of npm, each build adds one character to the bundle."""
    web = tmp_path / "web"
    for name in [*INPUTS, "dist/LICENSE", "node_modules/a"]:
        (web / name).parent.mkdir(parents=True, exist_ok=True)
        (web / name).write_text("{}")

    def build(*_):
        with (web / "dist/srpnode.js").open("a") as bundle:
            bundle.write("x")
        if (web / "fails").exists():
            raise RuntimeError("a later step has failed")

    monkeypatch.setattr(node, "_install", lambda _: None)
    monkeypatch.setattr(node, "_pack", lambda _: None)
    monkeypatch.setattr(node, "npm_run", build)
    node.build_bundles(web)
    return web


def is_built_again(web):
    before = (web / "dist/srpnode.js").read_text()
    node.build_bundles(web)
    return (web / "dist/srpnode.js").read_text() != before


@pytest.mark.parametrize("name", INPUTS)
def test_a_changed_input_causes_one_build(web, name):
    (web / name).write_text("{ }")

    assert [is_built_again(web), is_built_again(web)] == [True, False]


def test_a_removed_input_causes_a_build(web):
    (web / "src/a.js").unlink()

    assert is_built_again(web)


def test_a_build_that_failed_halfway_is_repeated(web):
    (web / "src/a.js").write_text("new")
    (web / "fails").touch()
    with pytest.raises(RuntimeError):
        node.build_bundles(web)
    (web / "fails").unlink()

    assert is_built_again(web)
