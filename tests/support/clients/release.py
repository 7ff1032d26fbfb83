"""Runs the last release, which `make released` builds from git history."""

import importlib
import sys
from pathlib import Path
from unittest import mock

import pytest

from tests.support.servers.fixtures import Clients
from tests.support.servers.sut import Settings, SrpNode
from tests.support.wire.reference import ReferenceProcess
from tools.node import node

ROOT = Path(__file__).parents[3]


class Version:
    """The commands that run one version of the package and of srpnode.js."""

    def __init__(self, source, python):
        self.source = source
        self.web = source / "web"
        self.python = python
        self.srpnode = [*python, "-m", "srpnode"]

    def driver(self, language):
        if language == "python":
            return [*self.python, str(ROOT / "tests/support/clients/driver.py")]
        return [node(), str(self.web / "tests/driver.js")]

    def historian(self):
        return [*self.python, self.source / "tests/support/clients/historian.py"]

    def runs(self, site):
        """Lets this version run the processes of a Site that has not started yet."""
        site.node.command = lambda *words: [*self.srpnode, *words]
        site.gateway.command = lambda _, *words: [*self.srpnode, "web", *words]
        site.service.command = lambda _, *words: [*self.srpnode, "http", *words]
        return site


def _take_own_modules():
    names = [name for name in sys.modules if name.split(".")[0] in ("srpnode", "tests", "tools")]
    return {name: sys.modules.pop(name) for name in names}


class Release(Version):
    def __init__(self, commit):
        self.commit = commit
        self.build = ROOT / "build/released" / commit
        self._packages = self.build / "root/usr/lib/python3/dist-packages"
        self._path = f"PYTHONPATH={self._packages}"
        self._modules = {}
        super().__init__(self.build / "source", ["env", self._path, sys.executable, "-P"])

    def __str__(self):
        return self.commit

    def historian(self):
        """The release's own, which imports from the release's tests."""
        script = self.source / "tests/support/clients/historian.py"
        return ["env", f"{self._path}:{self.source}", sys.executable, "-P", script]

    def import_module(self, name):
        """Loads a module of the release or of its tests into this process, beside today's.

        So two releases can meet in virtual time. An import inside a function would get today's code.
        """
        self.require()
        today = _take_own_modules()
        sys.modules.update(self._modules)
        try:
            with mock.patch("sys.path", [str(self._packages), str(self.source), *sys.path]):
                return importlib.import_module(name)
        finally:
            self._modules = _take_own_modules()
            sys.modules.update(today)

    def make_cores(self):
        """The release's node and archive, as the server of the model."""
        return self.import_module("tests.support.lab.model.runner").Cores({})

    def require(self):
        if not (self.build / "root").is_dir():
            pytest.skip(f"release {self} is not built: make released, in a full git clone")

    def packages(self):
        """The release's Debian packages."""
        self.require()
        return sorted(self.source.glob("dist/*.deb"))


TODAY = Version(ROOT, [sys.executable, "-P"])
_LINES = (ROOT / "tests/compat/releases.txt").read_text().splitlines()
COMMITS = dict(map(str.split, _LINES))  # by version, oldest first
RELEASED = Release(list(COMMITS.values())[-1])


class ReleasedNode(SrpNode):
    """A node of the release, at the addresses net.node(number)."""

    def __init__(self, net, number=1, **settings):
        RELEASED.require()
        super().__init__(net.node(number), net.pinger, Settings(**settings))

    def command(self):
        return RELEASED.srpnode


class Peers(Clients):
    """Makes peers in a process of their own: peers(node, cluster=...) returns a Client."""

    def __init__(self, net, language, version):
        self.process = ReferenceProcess(version.driver(language))
        self.net = net
        self._count = 0

    def close(self):
        try:
            assert self.process.errors() == []
        finally:
            self.process.close()
