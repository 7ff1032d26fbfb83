"""What this machine allows, asked once, and marks for the tests that depend on the answer.

User ID 0 says little: root in an ordinary container may create no namespace and mount nothing.
A test with one of these marks belongs to `make test-all`. Where it cannot run, it is listed as
left out, which is a failure in CI.
"""

import functools
import os
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
# Servers that the Makefile unpacks, because installing their packages would start them.
UNPACKED = ROOT / "build/programs/usr"


@functools.cache
def is_privileged() -> bool:
    """Whether this process may create namespaces, configure their network and mount in them."""
    probe = subprocess.run([ROOT / "packaging/is-privileged"], capture_output=True, check=False)
    return probe.returncode == 0


def find_unpacked_programs() -> None:
    os.environ["PATH"] += f":{UNPACKED / 'bin'}:{UNPACKED / 'sbin'}"


def root(purpose):
    return pytest.mark.full(privileges_for=purpose)


def program(name):
    return pytest.mark.full(program=name)


def require_root(purpose: str) -> None:
    """Skips the running test or fixture on a machine without the privileges of root."""
    if not is_privileged():
        pytest.skip(f"{purpose} needs root with all its capabilities")


def check(item: pytest.Item) -> None:
    """Skips a test whose marks ask for something that this machine lacks."""
    for mark in item.iter_markers("full"):
        if purpose := mark.kwargs.get("privileges_for"):
            require_root(purpose)
        name = mark.kwargs.get("program")
        if name and not shutil.which(name):
            pytest.skip(f"{name} is missing: make test-tools")
