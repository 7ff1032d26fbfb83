"""Runs the previous release, which `make released` builds from git history."""

import sys
from pathlib import Path

import pytest

from tests.interop.conftest import Clients
from tests.interop.reference import ReferenceProcess
from tests.interop.sut import Settings, SrpNode
from tests.node import node

COMMIT = "bd12910"
ROOT = Path(__file__).parents[2]
BUILD = ROOT / "build/released" / COMMIT
WEB = BUILD / "source/web"
PYTHON = ["env", f"PYTHONPATH={BUILD}/root/usr/lib/python3/dist-packages", sys.executable, "-P"]
SRPNODE = [*PYTHON, "-m", "srpnode"]


def require():
    if not (BUILD / "root").is_dir():
        pytest.skip("the previous release is not built: make released")


def packages():
    """The release's Debian packages."""
    require()
    return sorted(BUILD.glob("source/dist/*.deb"))


class ReleasedNode(SrpNode):
    """A node of the release, at the addresses net.node(number)."""

    def __init__(self, net, number=1, **settings):
        require()
        super().__init__(net.node(number), net.pinger, Settings(**settings))

    def command(self):
        return SRPNODE


class Peers(Clients):
    """Makes peers in a process of their own: peers(node, cluster=...) returns a Client."""

    def __init__(self, net, language, *, released=True):
        require()
        if language == "python":
            command = [*(PYTHON if released else [sys.executable]), ROOT / "tests/peer/driver.py"]
        else:
            command = [node(), (WEB if released else ROOT / "web") / "tests/driver.js"]
        self.process = ReferenceProcess(command)
        self.net = net
        self._count = 0

    def close(self):
        try:
            assert self.process.errors() == []
        finally:
            self.process.close()
