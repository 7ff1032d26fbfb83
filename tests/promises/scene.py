"""A server on the simulated disk, and rooms with members in either language."""

import asyncio
import functools
import os
import sys
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import aiohttp

from srpnode import Encryption
from srpnode.core import codec, logwire
from srpnode.peer.wire.packing import Packer
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.release import ROOT, TODAY, Version
from tests.support.servers.site import Site
from tests.support.wire.log_client import Client
from tests.support.wire.reference import ReferenceProcess
from tools.node import node, web_dir

APPLICATIONS = """
[[application]]
name = "chat"
history = "30d"
history_room_bytes = "1MB"
history_snapshots = true
gossip = false
[[application]]
name = "plain"
"""
CHAT = Encryption.create_cluster_id("chat")
DEADLINE = f"{DEADLINE_S:.0f}s"
LANGUAGES = ["python", "nodejs"]


class Server(Site):
    """A node and its HTTP service. They start in a `with` statement."""

    def __init__(self, disk, *lines):
        super().__init__(APPLICATIONS, *lines, gateway=False)
        self.version = Version(ROOT, [*disk.prefix, *TODAY.python])
        self.version.runs(self)
        self.state = self.node.directory / "state"
        self.history = self.state / "http"

    def command(self, *words):
        return [*self.version.srpnode, *map(str, words), "-c", str(self.node.file)]


def start_driver(language, disk):
    if language == "python":
        return ReferenceProcess([*disk.prefix, sys.executable, "-m", "tests.promises.member"])
    program = Path(__file__).with_name("member.mjs")
    return ReferenceProcess([*disk.prefix, node(), str(program), f"{web_dir()}/src/node.js"])


class Member:
    """Has the operations of member.py as methods."""

    def __init__(self, driver):
        self._request = functools.partial(driver.request, member=os.urandom(8).hex())

    def __getattr__(self, op):
        return functools.partial(self._request, op)

    def commit(self, *texts, size=0):
        for text in texts:
            assert self.emit(text=text, size=size) is None
        assert self.flush(timeout=DEADLINE) is None

    def read(self):
        """Waits until the room is synced, and returns its events and gaps."""
        eventually(lambda: self.status()["synced"], "the end of the log")
        return self.look(what="events")

    def wait_for(self, what):
        eventually(lambda: self.look(what=what), what)
        return self.look(what=what)


class Room(ExitStack):
    """A new room. Its members are closed at the end of the `with` statement."""

    def __init__(self, server, driver):
        super().__init__()
        self.server = server
        self.driver = driver
        self.key = os.urandom(8).hex()
        self.id = Encryption.create_key_pair(self.key).public_key
        self.owner = Encryption.create_key_pair(f"owner {self.key}")

    def member(self, driver=None):
        member = Member(driver or self.driver)
        self.callback(member.close)
        return member

    def join(self, driver=None, role="", is_owner=False, **options):
        member = self.member(driver)
        assert member.start(**{"application": "chat", "peers": self.server.url} | options) is None
        owner = f"owner {self.key}"
        assert member.join(key=self.key, role=role, owner=owner, is_owner=is_owner) is None
        return member

    def pack(self, text, author=None, rule=None, shared_key=None):
        """The packets of an event."""
        shared_key = shared_key or Encryption.create_shared_key(self.key)
        return Packer(CHAT, shared_key, author or self.owner, rule).pack("said", text)

    def append(self, *events, role="", name=None):
        """Puts texts or lists of packets into the log, with the owner's rights."""

        async def append_all():
            async with connect(self.server) as client:
                if role:
                    owner = self.owner
                    room = await client.open_owned(role, owner.public_key, name or self.key, owner)
                else:
                    room = await client.open(self.key)
                return [await room.append(record) for record in records]

        packed = (self.pack(each) if isinstance(each, str) else each for each in events)
        records = [logwire.join_record(codec.encode(**p) for p in packets) for packets in packed]
        return asyncio.run(append_all())


@asynccontextmanager
async def connect(server, **options):
    async with aiohttp.ClientSession() as session:
        yield await Client.connect(session, server.url, "chat", **options)
