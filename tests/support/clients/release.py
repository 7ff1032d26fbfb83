"""Runs earlier releases, which `make released` builds from git history."""

import sys
from pathlib import Path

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


class Release(Version):
    def __init__(self, commit):
        self.commit = commit
        self.build = ROOT / "build/released" / commit
        self._path = f"PYTHONPATH={self.build}/root/usr/lib/python3/dist-packages"
        super().__init__(self.build / "source", ["env", self._path, sys.executable, "-P"])

    def __str__(self):
        return self.commit

    def historian(self):
        """The release's own, which imports from the release's tests."""
        (script,) = self.source.glob("tests/**/historian.py")
        return ["env", f"{self._path}:{self.source}", sys.executable, "-P", script]

    def require(self):
        if not (self.build / "root").is_dir():
            pytest.skip(f"release {self} is not built: make released, in a full git clone")

    def packages(self):
        """The release's Debian packages."""
        self.require()
        return sorted(self.source.glob("dist/*.deb"))


TODAY = Version(ROOT, [sys.executable, "-P"])
_LINES = (ROOT / "tests/compat/releases.txt").read_text().splitlines()
BY_VERSION = {version: Release(commit) for version, commit in map(str.split, _LINES)}
BEST_EFFORT = BY_VERSION["0.1.0"]  # it has no sessions, byte streams or client state
WITHOUT_HISTORY = BY_VERSION["0.2.0"]
WITH_HISTORY = BY_VERSION["0.3.0"]
WITH_FEEDS = BY_VERSION["0.4.0"]
WITH_PUSH = BY_VERSION["0.5.0"]
WITH_JOIN = BY_VERSION["0.6.0"]
WITH_VALUES = BY_VERSION["0.7.0"]
WITH_COPIES = BY_VERSION["0.8.0"]
WITH_RETENTION = BY_VERSION["0.9.0"]
WITH_SHORT_IDS = BY_VERSION["0.10.0"]
WITH_NOTES = BY_VERSION["0.11.0"]
WITH_TRAFFIC = BY_VERSION["0.12.0"]
WITH_REFILL = BY_VERSION["0.13.0"]
WITH_SIBLING_RELAY = BY_VERSION["0.14.0"]
RELEASES = list(BY_VERSION.values())
OLDEST = RELEASES[0]
NEWEST = RELEASES[-1]
RELEASED = NEWEST  # the only release that tests run

# The default release is the one that differs most from today's code.
WEB, PYTHON, require = BEST_EFFORT.web, BEST_EFFORT.python, BEST_EFFORT.require
SRPNODE = BEST_EFFORT.srpnode


def case(*values, marks=(), **options):
    """A parameter set. Only `make test-long` builds the releases between the oldest and newest."""
    if any(value in RELEASES[1:-1] for value in values):
        marks = [*marks, pytest.mark.long]
    return pytest.param(*values, marks=marks, **options)


def since(first):
    """A case for this release and for each later one."""
    return [case(release, id=str(release)) for release in RELEASES[RELEASES.index(first) :]]


class ReleasedNode(SrpNode):
    """A node of the release, at the addresses net.node(number)."""

    def __init__(self, net, number=1, release=BEST_EFFORT, **settings):
        release.require()
        self._release = release
        super().__init__(net.node(number), net.pinger, Settings(**settings))

    def command(self):
        return self._release.srpnode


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
