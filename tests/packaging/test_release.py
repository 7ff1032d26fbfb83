"""`make version` and `make release`, in a repository whose builds and tests are stand-ins."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from srpnode import __version__
from tests.support.base import needs

pytestmark = [pytest.mark.full, needs.program("git")]

ROOT = Path(__file__).parents[2]
VERSIONED = [
    "examples/socket-relay.d.ts",
    "examples/socket-relay.js",
    "srpnode/__init__.py",
    "web/package-lock.json",
    "web/package.json",
    "web/socket/index.js",
    "web/src/nodejs/web.js",
]
HEAD = "# Changelog\n\nAn introduction.\n\n"
CHANGELOG = f"{HEAD}## Unreleased\n\n* A fix.\n\n## 9.8.0 (2027-01-01)\n\n* A feature.\n"
# A step also prints what it has inherited from the outer make.
STEP = '#!/bin/sh\necho step: "${0##*/}" "$@" $KEY $MAKEFLAGS $MAKELEVEL\n[ "$0" != "$FAILING" ]\n'


def run(clone, *command, **variables):
    variables["PATH"] = f"{clone}/bin:{os.environ['PATH']}"
    return subprocess.run(
        command, cwd=clone, env=variables, capture_output=True, text=True, check=False
    )


def git(clone, *words):
    done = run(clone, "git", *words)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def make(clone, *words, **variables):
    rules = f"--file={ROOT}/packaging/packages.mk"
    return run(clone, shutil.which("make"), rules, "--jobs=4", *words, **variables)


@pytest.fixture
def clone(tmp_path):
    files = [*VERSIONED, "packaging/release", "packaging/set-version"]
    subprocess.run(["cp", "--parents", *files, tmp_path], cwd=ROOT, check=True)
    (tmp_path / "CHANGELOG.md").write_text(CHANGELOG)
    for name in (".ci/run", "bin/gpg", "bin/make", "bin/micromamba"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(STEP)
        (tmp_path / name).chmod(0o755)
    git(tmp_path, "init")
    git(tmp_path, "config", "user.name", "tests")
    git(tmp_path, "config", "user.email", "tests@example.org")
    git(tmp_path, "add", ".")
    git(tmp_path, "commit", "--message=Fix")
    return tmp_path


def test_all_files_have_the_same_version(clone):
    assert make(clone, "version", f"VERSION={__version__}").returncode == 0
    assert git(clone, "status", "--porcelain") == []


def test_a_release_runs_all_tests_builds_and_tags_the_new_version(clone):
    lock = json.loads((clone / "web/package-lock.json").read_text())
    lock["version"] = lock["packages"][""]["version"] = "9.8.1"

    done = make(clone, "release", "VERSION=9.8.1", "KEY=mine")

    assert [line for line in done.stdout.splitlines() if line.startswith("step:")] == [
        "step: make clean-venv",
        "step: run all",
        "step: make release-files TAG=v9.8.1",
        "step: make repo KEY=mine",
    ]
    assert git(clone, "diff", "--name-only", "HEAD~", "v9.8.1") == ["CHANGELOG.md", *VERSIONED]
    assert json.loads((clone / "web/package-lock.json").read_text()) == lock
    assert git(clone, "status", "--porcelain") == []


def test_a_failed_gate_leaves_no_change_and_no_tag(clone):
    done = make(clone, "release", "VERSION=9.8.1", FAILING=".ci/run")

    assert done.stdout.endswith("step: run all\n")
    assert git(clone, "status", "--porcelain") == git(clone, "tag") == []


@pytest.mark.parametrize("then", ["", "git commit --message=Late bin/gpg"])
def test_a_change_during_the_release_is_not_tagged(clone, then):
    (clone / ".ci/run").write_text(f"#!/bin/sh\necho late >bin/gpg\n{then}\n")
    git(clone, "commit", "--all", "--message=Gate")

    done = make(clone, "release", "VERSION=9.8.1")

    assert "changed during the release" in done.stderr
    assert git(clone, "tag") == []
    assert (clone / "bin/gpg").read_text() == "late\n"


def test_a_refused_release_undoes_only_its_own_edits(clone):
    (clone / ".ci/run").write_text("#!/bin/sh\nsed -i 's/A fix/A late fix/' CHANGELOG.md\n")
    git(clone, "commit", "--all", "--message=Gate")

    make(clone, "release", "VERSION=9.8.1")

    assert git(clone, "status", "--porcelain") == [" M CHANGELOG.md"]
    assert (clone / "CHANGELOG.md").read_text() == CHANGELOG.replace("A fix", "A late fix")


@pytest.mark.parametrize(
    ("words", "remedy"),
    [
        ("", "three numbers"),
        ("VERSION=v9.8.1", "three numbers"),
        ("VERSION=9.8.0", "name a later one"),
        ("VERSION=9.8.1 KEY=unknown", "check KEY"),
    ],
)
def test_a_mistake_is_refused_before_the_first_step(clone, words, remedy):
    done = make(clone, "release", *words.split(), FAILING=f"{clone}/bin/gpg")

    assert remedy in done.stderr
    assert "step:" not in done.stdout
    assert git(clone, "status", "--porcelain") == []


def test_the_next_version_opens_a_section_that_a_release_needs_filled(clone):
    make(clone, "release", "VERSION=9.8.1")
    make(clone, "version", "VERSION=9.9.0")
    git(clone, "commit", "--all", "--message=Next")

    done = make(clone, "release", "VERSION=9.9.0")

    changelog = (clone / "CHANGELOG.md").read_text()
    assert changelog.startswith(f"{HEAD}## Unreleased\n\n## 9.8.1 (")
    assert changelog.count("## Unreleased") == 1
    assert "list the changes" in done.stderr
