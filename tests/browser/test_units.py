"""srpnode.js alone, in Node.js: format, types and tests."""

from tests.node import npm_run, web_dir


def test_units() -> None:
    npm_run(web_dir(), "test")


def test_a_strict_typescript_program_compiles_against_the_package() -> None:
    npm_run(web_dir(), "run", "types")
    options = ["--ignoreConfig", "--noEmit", "--strict", "--skipLibCheck", "--module", "nodenext"]
    npm_run(web_dir(), "exec", "--offline", "--", "tsc", *options, "tests/consumer.ts")
