"""make builds a package again when one of its sources is gone."""

import os
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
TOOLS = ("docs-tools", "windows-python", "extensions")
UP_TO_DATE, OUTDATED = 0, 1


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
