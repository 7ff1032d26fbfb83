"""srpnode.js alone, in Node.js. web/tests/tiers.js explains the tag "[full]"."""

import re
import subprocess

import pytest

from tests.support.base.waiting import IS_LONG
from tools.node import WEB, node, web_dir

FILES = sorted(WEB.glob("tests/*.test.js"))
TIER = "long" if IS_LONG else "full"  # the further seeds of either tier have the tag
HAS_FULL_TESTS = re.compile(r"\[full\]|runs\(\{[^}]*" + f"{TIER}:")


def run(name, pattern):
    options = ["--import=./tests/preload.js", "--test-reporter=spec"]
    command = [node(), *options, f"--test-name-pattern={pattern}", f"tests/{name}"]
    return subprocess.run(command, cwd=web_dir(), check=False).returncode


@pytest.mark.parametrize("name", [path.name for path in FILES])
def test_units(name):
    # A test also runs if its parent matches, and the parent of all is called "<root>".
    assert run(name, r"^(?!<root>|.*\[full\])") == 0


@pytest.mark.full
@pytest.mark.parametrize(
    "name", [path.name for path in FILES if HAS_FULL_TESTS.search(path.read_text())]
)
def test_costly_units(name):
    assert run(name, r"\[full\]") == 0


def test_the_bundle_has_the_licences_of_its_libraries():
    bundle = (web_dir() / "dist/srpnode.js").read_text()

    assert (web_dir() / "node_modules/libsodium/LICENSE").read_text() in bundle
    assert (web_dir() / "node_modules/@noble/hashes/LICENSE").read_text() in bundle


def test_the_bundle_is_as_small_as_the_manual_says():
    manual = (WEB.parent / "docs/internals/performance-clients.md").read_text()
    stated_kb = int(re.search(r"srpnode\.js has (\d+) kB with Brotli", manual)[1])

    size_kb = (web_dir() / "dist/srpnode.js.br").stat().st_size / 1000

    assert size_kb <= stated_kb + 1, (
        "make it smaller, or announce the size in docs/internals/performance-clients.md"
    )


@pytest.mark.parametrize("name", ["hosted.js", "yjs.js", "receive.js"])
def test_only_the_main_bundle_carries_libsodium(name):
    assert "WebAssembly" not in (web_dir() / "dist" / name).read_text()
