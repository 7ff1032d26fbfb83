"""How the manual starts `make deb`, and what a dry run of it would do."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.packaging.small_server import read_commands

ROOT = Path(__file__).parents[2]
FREE_OF_512_MB = 388  # on a real machine with Debian


def plan(stamps, *words):
    command = ["make", "--dry-run", f"STAMPS={stamps}", *words]
    return subprocess.check_output(command, cwd=ROOT, env={"PATH": os.environ["PATH"]}, text=True)


def test_the_readme_starts_with_the_commands_that_a_small_server_runs():
    commands = read_commands("docs/server/relay.md")

    assert read_commands("README.md")[: len(commands)] == commands


@pytest.mark.parametrize("variable", ["LANG", "LC_ALL", "LC_TIME"])
def test_the_steps_do_not_get_a_locale_that_the_server_lacks(variable):
    as_sphinx = "import locale; print(locale.setlocale(locale.LC_ALL, ''))"
    command = ["make", f'--eval=step: ; @python3 -c "{as_sphinx}"', "step"]
    from_ssh = {"PATH": os.environ["PATH"], variable: "xx_XX.UTF-8"}

    assert subprocess.check_output(command, cwd=ROOT, env=from_ssh, text=True) == "C.UTF-8\n"


def test_a_relay_is_built_without_nodejs(tmp_path):
    steps = plan(tmp_path, "deb-relay")

    assert "packaging/build-deb" in steps
    assert not re.search("nodejs|npm|web_dir", steps.replace("web/src/nodejs", ""))


def test_the_keys_of_debian_are_installed_before_the_build_root(tmp_path):
    steps = plan(tmp_path, "build-root")

    assert steps.index("debian-archive-keyring") < steps.index("packaging/build-root")


@pytest.mark.parametrize("goal", [[], ["deb-relay"], ["run"], ["test"]], ids=str)
def test_a_32_bit_system_is_refused_before_the_first_step(tmp_path, goal, capfd):
    with pytest.raises(subprocess.CalledProcessError) as failure:
        plan(tmp_path, *goal, "ARCH=armhf")

    assert failure.value.output == ""
    assert "needs a 64-bit system" in capfd.readouterr().err


@pytest.mark.parametrize("goal", ["deb", "deb-relay"])
def test_a_lack_of_memory_is_reported_before_the_first_step(tmp_path, goal):
    warning, remedy, *_ = plan(tmp_path, goal, "FREE_MB=250").splitlines()

    assert "needs 360 MB of memory, but only 250 MB are free" in warning
    assert "build on another machine" in remedy


@pytest.mark.parametrize(("free_mb", "is_on_one_core"), [(FREE_OF_512_MB, True), (4000, False)])
def test_only_a_small_machine_compiles_on_one_core(tmp_path, free_mb, is_on_one_core):
    steps = plan(tmp_path, "deb", f"FREE_MB={free_mb}")

    assert "Warning" not in steps
    assert ("taskset" in steps) == is_on_one_core


@pytest.mark.parametrize(
    ("words", "runs"), [("deb", 0), ("prepared IS_PRIVILEGED=yes", 1), ("release-files", 2)]
)
def test_lintian_runs_only_for_the_tests_and_a_release(tmp_path, words, runs):
    assert plan(tmp_path, *words.split()).count("lintian --pedantic") == runs
