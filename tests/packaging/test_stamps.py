"""make repeats a step when a source or a result is gone, or when Python is another version."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
TOOLS = ("docs-tools", "windows-python", "extensions")
UP_TO_DATE, OUTDATED = 0, 1
VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"


@pytest.mark.parametrize("package", ["sdist", "windows-wheel"])
@pytest.mark.parametrize(
    ("sources", "expected"), [("setup.py", UP_TO_DATE), ("setup.py srpnode/removed.py", OUTDATED)]
)
def test_only_a_removed_source_outdates_a_new_package(tmp_path, package, sources, expected):
    stamp = tmp_path / package
    stamp.write_text(sources)
    built_tools = [f"--assume-old={tmp_path / tool}" for tool in TOOLS]
    command = ["make", "--question", f"STAMPS={tmp_path}", *built_tools, stamp]

    done = subprocess.run(command, cwd=ROOT, env={"PATH": os.environ["PATH"]}, check=False)

    assert done.returncode == expected


@pytest.mark.parametrize("package", ["deb-amd64", "relay-arm64", "wheel-arm64"])
@pytest.mark.parametrize(("place", "expected"), [("dist", UP_TO_DATE), ("elsewhere", OUTDATED)])
def test_a_package_that_was_moved_away_is_built_again(tmp_path, package, place, expected):
    (tmp_path / place).touch()
    stamp = tmp_path / package
    stamp.write_text(f"{tmp_path}/dist\n")
    steps = [tmp_path / name for name in ("sdist", "ngtcp2-source", "vendor", "deb-arm64")]
    built = [f"--assume-old={step}" for step in (*steps, "build-root", "web/dist.built")]
    command = ["make", "--question", f"STAMPS={tmp_path}", *built, stamp]

    done = subprocess.run(command, cwd=ROOT, env={"PATH": os.environ["PATH"]}, check=False)

    assert done.returncode == expected


def plan_after_a_build(folder, version, *words):
    """What make would run, if that version of Python has made the venv and all stamps are new."""
    venv, stamps = folder / "venv", folder / "stamps"
    for path in (venv / "bin", venv / f"lib/python{version}", stamps):
        path.mkdir(parents=True)
    (venv / "bin/python").symlink_to(sys.executable)
    (venv / "pyvenv.cfg").touch()
    for name in ("base-packages", "packages-locked", "bare-venv", "docs-tools"):
        (stamps / name).touch()
    goals = [stamps / "bare-venv", stamps / "docs-tools"]
    command = ["make", "--dry-run", f"STAMPS={stamps}", f"VENV={venv}", *words, *goals]
    return subprocess.check_output(command, cwd=ROOT, env={"PATH": os.environ["PATH"]}, text=True)


def test_an_upgrade_of_python_replaces_the_venv_and_what_pip_has_installed(tmp_path):
    steps = plan_after_a_build(tmp_path, "3.9")

    assert steps.index("-m venv") < steps.index("project.py build")
    assert "-r requirements/docs.txt" in steps


def test_naming_another_python_replaces_the_venv(tmp_path):
    other = tmp_path / "python"
    other.write_text("#!/bin/sh\necho 3.99\n")
    other.chmod(0o755)

    assert f"{other} -m venv" in plan_after_a_build(tmp_path, VERSION, f"PYTHON={other}")


def test_the_same_python_keeps_the_venv(tmp_path):
    steps = plan_after_a_build(tmp_path, VERSION)

    assert "-m venv" not in steps
    assert "pip " not in steps


def replace_linked_venv(folder, script):
    """Runs make with a stand-in for Python on the PATH. The venv is a link to the user's own."""
    for name in ("own", "stamps", "bin"):
        (folder / name).mkdir()
    (folder / "own/work").touch()
    (folder / "stamps/base-packages").touch()
    (folder / "venv").symlink_to("own")
    (folder / "bin/python3").write_text(f"#!/bin/sh\n{script}\n")
    (folder / "bin/python3").chmod(0o755)
    settings = [f"STAMPS={folder}/stamps", f"VENV={folder}/venv", "PYTHON=python3"]
    path = {"PATH": f"{folder}/bin:{os.environ['PATH']}"}
    command = ["make", *settings, f"{folder}/venv/pyvenv.cfg"]
    return subprocess.run(command, cwd=ROOT, env=path, capture_output=True, check=False)


def test_a_new_venv_replaces_only_the_link_to_another_one(tmp_path):
    done = replace_linked_venv(tmp_path, '[ "$1" != -m ] || touch "$3/pyvenv.cfg"')

    assert done.returncode == 0
    assert not (tmp_path / "venv").is_symlink()
    assert (tmp_path / "own/work").exists()


def run_with_venv(folder, files, goal):
    """Runs make in a copy of the clone's top, whose .venv has these files and no usable Python."""
    for name in (*(f".venv/{file}" for file in files), "build/stamps/base-packages", "srpnode/a"):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()
    for name in ("Makefile", "packaging", "tests", "bench"):
        (folder / name).symlink_to(ROOT / name)
    (folder / "python").write_text('#!/bin/sh\n[ "$1" != -m ] || touch "$3/pyvenv.cfg"\n')
    (folder / "python").chmod(0o755)
    command = ["make", f"PYTHON={folder}/python", goal]
    path = {"PATH": os.environ["PATH"]}
    return subprocess.run(
        command, cwd=folder, env=path, capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize("goal", [".venv/pyvenv.cfg", "clean"])
def test_a_venv_that_make_has_created_is_deleted(tmp_path, goal):
    done = run_with_venv(tmp_path, ["made-by-make", "work"], goal)

    assert done.returncode == 0
    assert not (tmp_path / ".venv/work").exists()
    assert (tmp_path / ".venv/made-by-make").exists() == (goal != "clean")


@pytest.mark.parametrize(("goal", "status"), [(".venv/pyvenv.cfg", 2), ("clean", 0)])
@pytest.mark.parametrize(
    "files",
    [["conda-meta/history"], ["pyvenv.cfg", "lib/python3.9/site-packages/srpnode-clone.pth"]],
    ids=["conda", "a venv that make has used"],
)
def test_the_users_own_environment_is_kept(tmp_path, files, goal, status):
    done = run_with_venv(tmp_path, files, goal)

    assert done.returncode == status
    assert "did not create" in done.stdout + done.stderr
    assert [file for file in files if not (tmp_path / ".venv" / file).exists()] == []


def test_a_python_that_fails_the_check_leaves_the_venv_alone(tmp_path):
    done = replace_linked_venv(tmp_path, "exit 1")

    assert done.returncode != 0
    assert (tmp_path / "venv/work").exists()


@pytest.mark.parametrize("is_relative", [False, True])
def test_the_python_of_an_outdated_venv_is_not_needed_after_its_removal(tmp_path, is_relative):
    link = tmp_path / "venv/bin/python"
    named = os.path.relpath(link, ROOT) if is_relative else link

    steps = plan_after_a_build(tmp_path, "3.9", f"PYTHON={named}")

    assert f"{link.resolve()} -m venv" in steps


def test_a_new_venv_gets_the_python_of_the_path(tmp_path):
    (tmp_path / "python3").write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    (tmp_path / "python3").chmod(0o755)

    assert f"{sys.executable} -m venv" in plan_new_venv(tmp_path)


@pytest.mark.parametrize(
    "script",
    [
        "exit 127",
        f'exec "{sys.executable}" -c "import sys; sys.version_info = 3, 10; '
        'exec(open(sys.argv[1]).read())" "$@"',
    ],
    ids=["a shim without its version", "too old"],
)
def test_the_systems_python_replaces_an_unusable_one_of_the_path(tmp_path, script):
    (tmp_path / "python3").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "python3").chmod(0o755)

    assert "/usr/bin/python3 -m venv" in plan_new_venv(tmp_path)


def plan_new_venv(folder):
    """What make would run for a first venv, with this folder at the start of the PATH."""
    command = ["make", "--dry-run", f"VENV={folder}/venv", f"{folder}/venv/pyvenv.cfg"]
    path = {"PATH": f"{folder}:{os.environ['PATH']}"}
    return subprocess.check_output(command, cwd=ROOT, env=path, text=True)
