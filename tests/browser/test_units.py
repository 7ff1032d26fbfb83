"""srpnode.js alone, in Node.js: format, types and tests."""

from tests.node import npm_run, web_dir


def test_units() -> None:
    npm_run(web_dir(), "test")


def test_a_strict_typescript_program_compiles_against_the_package() -> None:
    npm_run(web_dir(), "run", "types")
    options = ["--ignoreConfig", "--noEmit", "--strict", "--skipLibCheck", "--module", "nodenext"]
    npm_run(web_dir(), "exec", "--offline", "--", "tsc", *options, "tests/consumer.ts")


def test_the_bundle_has_the_licences_of_its_libraries():
    bundle = (web_dir() / "dist/srpnode.js").read_text()

    assert (web_dir() / "node_modules/libsodium/LICENSE").read_text() in bundle
    assert (web_dir() / "node_modules/@noble/hashes/LICENSE").read_text() in bundle
