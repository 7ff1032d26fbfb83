"""The commands that run Python and Node.js for Windows in Wine."""

import pytest

from tests.support.base.needs import ROOT

WINDOWS = ROOT / "build/windows"
WINDOWS_PYTHON = ["wine", WINDOWS / "python/python.exe"]
# In Wine, Python can write only to a pipe, and Node.js only to a file.
THROUGH_FILE = ["sh", "-c", '"$@" >output 2>&1; status=$?; cat output; exit $status', "sh"]
WINDOWS_NODEJS = [*THROUGH_FILE, "wine", WINDOWS / "nodejs/node.exe"]
in_wine = pytest.mark.xdist_group("wine")


def require(path):
    if not path.exists():
        pytest.skip(f"{path.relative_to(ROOT)} is missing: make platforms")
