"""srpnode.js alone, in Node.js: format, types and tests."""

import subprocess

import pytest

from tests.node import WEB, node, npm_run, web_dir

TIMEOUT_S = 300


@pytest.mark.parametrize("name", sorted(path.name for path in WEB.glob("tests/*.test.js")))
def test_units(name):
    command = [node(), "--test-reporter=spec", f"tests/{name}"]

    assert subprocess.run(command, cwd=web_dir(), timeout=TIMEOUT_S, check=False).returncode == 0


def test_the_source_is_formatted():
    npm_run(web_dir(), "exec", "--offline", "--", "prettier", "--check", ".")


def test_the_source_passes_the_type_check():
    npm_run(web_dir(), "exec", "--offline", "--", "tsc", "--noEmit")


def test_a_strict_typescript_program_compiles_against_the_package() -> None:
    npm_run(web_dir(), "run", "types")
    options = ["--ignoreConfig", "--noEmit", "--strict", "--module", "nodenext"]
    npm_run(web_dir(), "exec", "--offline", "--", "tsc", *options, "tests/consumer.ts")


def test_the_bundle_has_the_licences_of_its_libraries():
    bundle = (web_dir() / "dist/srpnode.js").read_text()

    assert (web_dir() / "node_modules/libsodium/LICENSE").read_text() in bundle
    assert (web_dir() / "node_modules/@noble/hashes/LICENSE").read_text() in bundle


@pytest.mark.parametrize("name", ["hosted.js", "yjs.js", "receive.js"])
def test_only_the_main_bundle_carries_libsodium(name):
    assert "WebAssembly" not in (web_dir() / "dist" / name).read_text()
