"""Writes the lock files for pip, which pin every package that no other file pins: `make lock`."""

import json
import re
import subprocess
import sys
from pathlib import Path

from project import GROUPS, pin_oldest

HERE = Path(__file__).parent
HEADER = "# Written by `make lock`.\n"
# What aiohttp and rich run on in Debian 12. The aiohttp of newer Pythons refuses these versions.
DEBIAN_12 = {
    "aiosignal": "1.3.1",
    "async-timeout": "4.0.2",
    "attrs": "22.2.0",
    "charset-normalizer": "3.0.1",
    "frozenlist": "1.3.3",
    "idna": "3.3",
    "markdown-it-py": "2.1.0",
    "mdurl": "0.1.2",
    "multidict": "6.0.4",
    "yarl": "1.8.2",
}


def lock(name: str, requirements: list[str], ranges: set[str], held: dict[str, str]) -> None:
    """`ranges` names the direct requirements that allow more than one version.

    `held` has the versions that Python 3.11 gets instead of the newest.
    """
    dry_run = ["--quiet", "--dry-run", "--ignore-installed", "--no-build-isolation", "--report=-"]
    command = [sys.executable, "-m", "pip", "install", *dry_run, *requirements]
    report = json.loads(subprocess.check_output(command))
    pins = [f'{each}=={version}; python_version < "3.12"\n' for each, version in held.items()]
    for entry in report["install"]:
        package = entry["metadata"]["name"]
        if package.lower() in ranges or not entry["requested"]:
            marker = '; python_version >= "3.12"' if package in held else ""
            pins.append(f"{package}=={entry['metadata']['version']}{marker}\n")
    (HERE / name).write_text(HEADER + "".join(sorted(pins, key=str.lower)))


oldest = [pin_oldest(each) for each in GROUPS["node"] + GROUPS["systemd"]]
tests = [f"--requirement={HERE / name}" for name in ("test.txt", "test-all.txt")]
lock("lock.txt", [*GROUPS["build"], *oldest, *tests], {"setuptools", "wheel"}, DEBIAN_12)
lock("docs-lock.txt", [f"--requirement={HERE / 'docs.txt'}"], set(), {})

# What `pip install` of the wheel gets in the booted machines.
newest = ["pip", *GROUPS["node"]]
lock("wheelhouse-lock.txt", newest, {re.split(r"[<>=]", each)[0].lower() for each in newest}, {})
