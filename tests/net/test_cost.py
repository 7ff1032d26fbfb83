"""What a datagram does not cost: no Python object, no allocation, no lock of Python's."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys

import pytest

from tests.support.base.c_files import ROOT, built
from tests.support.base.waiting import DEADLINE_S

pytestmark = pytest.mark.full

GENERATED = ROOT / "build/cython/srpnode/net/loop.c"
# The way of a datagram; every other function that runs without the GIL is looked at as well.
PATH = {
    "serve",
    "serve_sockets",
    "serve_socket",
    "send_output",
    "tick_core",
    "wait",
    "back_off",
    "read_clock",
}
WITHOUT_GIL = re.compile(r"^ *cdef .*?(\w+)\(.*\) noexcept nogil:$", re.MULTILINE)
C_FUNCTION = re.compile(
    r"^static [^\n;]*?__pyx_f_7srpnode_3net_4loop_(?:4Loop_)?(\w+)\([^\n;]*\{$(.*?)^\}$",
    re.MULTILINE | re.DOTALL,
)
COMMENT = re.compile(r"/\*.*?\*/", re.DOTALL)  # Cython quotes the source
PYTHON = re.compile(r"\b(?:__Pyx_|_?Py[A-Z_])\w+")


def test_the_way_of_a_datagram_touches_no_python_object() -> None:
    """Reads the C that Cython generated in the build."""
    names = WITHOUT_GIL.findall((ROOT / "srpnode/net/loop.pyx").read_text(encoding="utf-8"))
    functions = C_FUNCTION.findall(GENERATED.read_text(encoding="utf-8"))
    uses = {name: set(PYTHON.findall(COMMENT.sub("", body))) for name, body in functions}

    assert set(names) >= PATH
    assert any(uses.values())  # the rest of the module does
    assert {name: uses[name] for name in names if uses[name]} == {}


def test_a_running_loop_allocates_nothing() -> None:
    counting = built("count_malloc.so")
    environment = {**os.environ, "LD_PRELOAD": str(counting), "PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        [sys.executable, "-m", "tests.net.allocations"],
        env=environment,
        cwd=ROOT,
        check=True,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
    )
    counted = json.loads(done.stdout)
    assert counted["starting"] > 0  # a new thread of Python's: the counting works
    assert counted["datagrams"] >= 2 * 5100
    assert counted["running"] == 0
