"""Servers and Python applications with default settings, each with its own hosts file and clock."""

import asyncio
import contextlib
import itertools
import json
import socket
import sys
import tempfile
import time
from pathlib import Path

from tests.support.base.c_files import built
from tests.support.base.waiting import DEADLINE_S
from tests.support.lab.introducers import SRPNODE
from tests.support.lab.link import REALISTIC
from tests.support.lab.nat import NatKind
from tests.support.lab.programs import Program, Speaker
from tests.support.lab.world import World

STEADY_TICKS = 20
WITH_HOSTS = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"']


class Talker:
    """The reports of one talker.py."""

    def __init__(self, program):
        self.program = program
        self.reports = []
        program.listen(self.reports.append)

    def times(self, event, value=None, after=0.0):
        return [
            report["at"]
            for report in self.reports
            if report["event"] == event
            and value in (None, report["value"])
            and report["at"] > after
        ]

    async def wait(self, event, value=None, after=0.0, count=1):
        """The time of the first such report, once there are enough."""
        end = time.monotonic() + DEADLINE_S
        while len(times := self.times(event, value, after)) < count:
            self.program.check()
            if time.monotonic() > end:
                others = [report for report in self.reports if report["event"] != "tick"]
                raise self.program.failure(f"no {event} {value} after {after}: {others}")
            await asyncio.sleep(0.05)
        return times[0]


async def outage_s(talkers, since):
    """Waits until messages flow steadily to all. Returns the longest pause."""
    disrupted = time.monotonic()
    pauses = []
    for talker in talkers:
        await talker.wait("tick", after=disrupted, count=STEADY_TICKS)
        times = [since, *talker.times("tick", after=since)]
        pauses += [later - earlier for earlier, later in itertools.pairwise(times)]
        assert not talker.times("leave")
    return max(pauses)


def is_listening(path):
    """The file of a Unix socket exists before its owner listens, and outlasts a killed owner."""
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


class Scene(contextlib.AsyncExitStack):
    def __init__(self):
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="srplab-")))
        self.world = self.enter_context(World())
        self.hosts = self.folder / "hosts"
        self.hosts.touch()
        self._numbers = itertools.count()

    def site(self, kind=NatKind.PORT_RESTRICTED, hosts=1):
        name = f"site{next(self._numbers)}"
        return self.world.site(name, kind, hosts=hosts, link=REALISTIC.half())

    def name(self, *sites):
        """From now on node.test has the addresses of these sites."""
        self.hosts.write_text("".join(f"{site.address} node.test\n" for site in sites))

    async def start(self, kind, host, argv, skew_s=0):
        if skew_s:
            library = built("skew.so")
            argv = ["env", f"LD_PRELOAD={library}", f"SKEW_S={skew_s}", *argv]
        argv = [*WITH_HOSTS, str(self.hosts), *map(str, argv)]
        program = await kind.start(
            host.namespace.name, host.namespace, argv, {"RESOLV_MULTI": "on"}
        )
        self.push_async_callback(program.stop)
        return program

    async def server(self, site=None, settings="", skew_s=0, command=(SRPNODE,)):
        """Runs a node on the first host of a site. Returns the site, with `node` and `config`."""
        site = site or self.site(NatKind.NONE)
        site.config = self.folder / f"{site.name}.toml"
        control = self.folder / f"{site.name}.sock"
        site.config.write_text(
            f'state_dir = "{self.folder / site.name}"\n{settings}\n'
            f'[metrics]\nlisten = ""\n[control]\nsocket = "{control}"\n'
        )
        argv = [*command, "run", "-c", site.config]
        site.node = await self.start(Program, site.hosts[0], argv, skew_s)
        async with asyncio.timeout(DEADLINE_S):
            while not is_listening(control):
                site.node.check()
                await asyncio.sleep(0.05)
        return site

    async def command(self, site, *words, skew_s=0):
        """The exit status and the output of srpnode."""
        program = await self.start(Program, site.hosts[0], [SRPNODE, *words], skew_s)
        output = await program.process.stdout.read()
        return await program.process.wait(), output.decode()

    async def talker(self, host, peers="node.test", skew_s=0, **options):
        options = json.dumps({"peers": peers, "timeout_s": DEADLINE_S, **options})
        argv = [sys.executable, "-m", "tests.support.lab.talker", options]
        return Talker(await self.start(Speaker, host, argv, skew_s))

    async def talkers(self, sites, path, **options):
        """One talker on each host, once all exchange messages over such a path."""
        talkers = [await self.talker(host, **options) for site in sites for host in site.hosts]
        for talker in talkers:
            await talker.wait("tick", after=await talker.wait("path", path), count=STEADY_TICKS)
        return talkers
