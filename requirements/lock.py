"""Writes the lock files for pip, which pin every package that no other file pins: `make lock`."""

import json
import re
import subprocess
import sys
from pathlib import Path

from project import GROUPS, pin_oldest

HERE = Path(__file__).parent
HEADER = "# Written by `make lock`.\n"


def lock(name: str, requirements: list[str], ranges: set[str]) -> None:
    """`ranges` names the direct requirements that allow more than one version."""
    dry_run = ["--quiet", "--dry-run", "--ignore-installed", "--no-build-isolation", "--report=-"]
    command = [sys.executable, "-m", "pip", "install", *dry_run, *requirements]
    report = json.loads(subprocess.check_output(command))
    pins = [
        f"{package['metadata']['name']}=={package['metadata']['version']}\n"
        for package in report["install"]
        if package["metadata"]["name"].lower() in ranges or not package["requested"]
    ]
    (HERE / name).write_text(HEADER + "".join(sorted(pins, key=str.lower)))


oldest = [pin_oldest(each) for each in GROUPS["node"] + GROUPS["systemd"]]
tests = [f"--requirement={HERE / name}" for name in ("test.txt", "test-all.txt")]
lock("lock.txt", [*GROUPS["build"], *oldest, *tests], {"setuptools", "wheel"})
lock("docs-lock.txt", [f"--requirement={HERE / 'docs.txt'}"], set())

# What `pip install` of the wheel gets in the booted machines.
newest = ["pip", *GROUPS["node"]]
lock("wheelhouse-lock.txt", newest, {re.split(r"[<>=]", each)[0].lower() for each in newest})
