"""Room members in each kind of client, behind one set of operations."""

import asyncio
import contextlib
import functools
import json
import os
import socket
import sys
from types import SimpleNamespace

import aiohttp

from srpnode.core import codec, logwire
from srpnode.peer.crypto import Encryption
from srpnode.peer.wire.packing import Packer
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.pages import Browser, WebServer
from tests.support.wire.log_client import Client
from tests.support.wire.reference import ReferenceProcess
from tools.node import node, web_dir

# Chromium grants WebRTC a loopback interface only with permission to use media devices.
LOOPBACK = ["--allow-loopback-in-peer-connection", "--use-fake-ui-for-media-stream"]
THIS_NAMESPACE = SimpleNamespace(socket=socket.socket, enter=lambda command: [*command, *LOOPBACK])


def serve_on_loopback():
    """The web server for pages in the tests' own namespace."""
    return WebServer(THIS_NAMESPACE, "127.0.0.80", list, port=0)


@contextlib.contextmanager
def start_driver(kind):
    with contextlib.ExitStack() as stack:
        if kind == "python":
            driver = ReferenceProcess([sys.executable, "-m", "tests.support.clients.historian"])
            stack.callback(driver.close)
        elif kind == "node":
            program = str(web_dir() / "tests/historian.js")
            driver = ReferenceProcess([node(), program])
            stack.callback(driver.close)
        else:
            server = stack.enter_context(serve_on_loopback())
            driver = server.page(kind)
            url = f"{server.origin}/tests/historian.html?name={kind}"
            stack.callback(Browser(kind, THIS_NAMESPACE, url).close)
        yield driver
        errors = driver.errors()
        assert not errors, "\n".join(errors)


class Member:
    """Has the operations of web/tests/historian.js as methods."""

    def __init__(self, driver):
        self._request = functools.partial(driver.request, member=os.urandom(8).hex())

    def __getattr__(self, op):
        return functools.partial(self._request, op)

    def flush(self, timeout=f"{DEADLINE_S:.0f}s"):
        return self._request("flush", timeout=timeout)

    def commit(self, *texts, size=0):
        self.emit(texts=texts, size=size)
        assert self.flush() == ""

    def hear(self, text="#synced", times=1):
        """Waits for an event, and returns all so far."""
        eventually(lambda: self.heard().count(text) >= times, text)
        return self.heard()


class Room(contextlib.ExitStack):
    """A new room. Its members are closed at the end of the `with` statement."""

    def __init__(self, site, driver):
        super().__init__()
        self.site, self.driver = site, driver
        self.application, self.key = "chat", os.urandom(8).hex()
        self.entries = json.loads(site.get("/srp/peers").body)["peers"]
        self.author = Encryption.create_key_pair()

    def join(self, driver=None, **options):
        member = Member(driver or self.driver)
        where = {"url": self.site.url, "entries": self.entries}
        member.join(application=self.application, key=self.key, **where | options)
        self.callback(member.close)
        return member

    def pack(self, text, parent=b""):
        """The packets of an event of `author`."""
        cluster = Encryption.create_cluster_id(self.application)
        packer = Packer(cluster, Encryption.create_shared_key(self.key), self.author)
        return packer.pack("said", text, position=(1, parent))

    def append(self, *events):
        """Puts texts or lists of packets into the log, without any peer."""

        async def append_all():
            async with aiohttp.ClientSession() as session:
                client = await Client.connect(session, self.site.url, self.application)
                room = await client.open(self.key)
                for start in range(0, len(records), 100):
                    await asyncio.gather(*map(room.append, records[start : start + 100]))

        packed = (self.pack(each) if isinstance(each, str) else each for each in events)
        records = [logwire.join_record(codec.encode(**p) for p in packets) for packets in packed]
        asyncio.run(append_all())
