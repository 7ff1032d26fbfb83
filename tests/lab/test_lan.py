"""Peers that find each other by multicast DNS, in namespaces with and without a node."""

import asyncio
import json
import re
import socket
import sys
from contextlib import AsyncExitStack, suppress
from ipaddress import IPv4Interface
from pathlib import Path

import pytest

from srpnode import Encryption, NetworkError, network
from srpnode.peer.transport.lan import read_endpoints
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually
from tests.support.lab.introducers import PORTS, introducers
from tests.support.lab.nat import NatKind
from tests.support.lab.world import INTRODUCERS, World

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("laboratory")]
VIA = ",".join(f"{address}:{port}" for address, port in zip(INTRODUCERS, PORTS, strict=True))
ROOM = "kitchen table"


class Command:
    """A Python program on a host, and the JSON lines that it prints."""

    async def start(self, stack, host, *argv):
        self.lines = []
        self.process = await asyncio.create_subprocess_exec(
            *host.namespace.enter([sys.executable, *argv]), stdout=asyncio.subprocess.PIPE
        )
        self._reader = asyncio.create_task(self._read())
        stack.push_async_callback(self.kill)
        return self

    async def _read(self):
        async for line in self.process.stdout:
            self.lines.append(json.loads(line))

    async def kill(self):
        with suppress(ProcessLookupError):
            self.process.kill()
        await self.process.wait()

    def values(self, key):
        return [line[key] for line in self.lines if key in line]

    async def prints(self, key, value):
        await eventually(lambda: value in self.values(key), f"{key}: {value}")


def member(room):
    return "--json", "--cluster", "demo", "--subcluster", room, "--public"


def srpnode(stack, host, *argv, room=ROOM):
    return Command().start(stack, host, "-m", "srpnode", *argv, *member(room))


async def publish(host, text, *options):
    words = "publish", "news", text, f"--timeout={DEADLINE_S}"
    argv = [sys.executable, "-m", "srpnode", *words, *options, *member(ROOM)]
    await asyncio.to_thread(host.namespace.run, *argv)


def sniff(stack, host):
    """Collects the mDNS datagrams on a host's link."""
    sock = stack.enter_context(host.namespace.socket(socket.AF_INET, socket.SOCK_DGRAM))
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind(("224.0.0.251", 5353))
    group = socket.inet_aton("224.0.0.251") + socket.inet_aton(host.address)
    sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group)
    seen, loop = bytearray(), asyncio.get_running_loop()
    loop.add_reader(sock, lambda: seen.extend(sock.recv(9000)))
    stack.callback(loop.remove_reader, sock)
    return seen


@asynchronous
async def test_members_of_a_lan_need_no_server_and_announce_no_room():
    async with AsyncExitStack() as stack:
        world = stack.enter_context(World())
        one, two, three = world.site("home", NatKind.PORT_RESTRICTED, hosts=3).hosts
        announced = sniff(stack, three)
        one.namespace.ip("addr flush dev lan")
        two.namespace.ip("route del default")
        listener = await srpnode(stack, one, "listen", "--lan")
        stranger = await srpnode(stack, three, "listen", "--lan", room="another")
        await listener.prints("ready", True)
        one.namespace.ip(f"addr add {one.address}/24 dev lan")

        await publish(two, "stored", "--lan")
        await listener.prints("data", "stored")
        late = await srpnode(stack, one, "listen", "--lan")
        await late.prints("data", "stored")
        page = (
            (Path(__file__).parents[2] / "docs/guide/network.md").read_text().split("## A LAN")[1]
        )
        program = re.search(r"```python\n(.*?)```", page, re.S)[1]
        program = program.replace('os.environ["SRPNODE_SECRET"]', repr(ROOM))
        await Command().start(stack, two, "-c", program)
        await listener.prints("data", "hello, neighbour")
        late.process.terminate()
        await listener.prints("leave", late.values("peerId")[0])

        assert stranger.values("join") == []
        assert b"_srpnode" in announced
        key = Encryption.create_shared_key(ROOM)
        ids = Encryption.create_key_pair(key).public_key, Encryption.create_cluster_id("demo")
        for secret in (ROOM.encode(), key, *ids):
            assert secret[:8] not in announced
            assert secret[:8].hex().encode() not in announced


@asynchronous
async def test_lan_events_reach_the_network_once_a_member_reaches_a_node():
    async with AsyncExitStack() as stack:
        world = stack.enter_context(World())
        one, two = world.site("home", NatKind.PORT_RESTRICTED, hosts=2).hosts
        (outside,) = world.site("far", NatKind.PORT_RESTRICTED).hosts
        await srpnode(stack, one, "listen", "--lan", "--via", VIA)
        await publish(two, "before", "--lan")
        node = introducers("srpnode", world)
        stack.push_async_callback(node.stop)
        await node.fresh()
        far = await srpnode(stack, outside, "listen", "--via", VIA)
        await far.prints("data", "before")
        near = await srpnode(stack, two, "listen", "--lan")
        await publish(two, "after", "--lan")
        await far.prints("data", "after")
        await publish(outside, "inwards", "--via", VIA)
        await near.prints("data", "inwards")


LATE_LINK = """
import sys
from zeroconf._services import browser
from srpnode.cli.main import main
from srpnode.peer.transport import lan

browser.STARTUP_QUERIES, lan.POLL_S, lan.BROWSE_S = 1, 0.2, float(sys.argv.pop(1))
main()
"""


@pytest.mark.parametrize(
    ("down", "up", "query_s"),
    [("down", "up", "600"), ("mtu 68", "mtu 1500", "1")],
    ids=["with a carrier", "without a sign"],
)
@asynchronous
async def test_members_meet_when_their_link_comes_up_late(down, up, query_s):
    """The peers' first queries and announcements are over by then."""
    async with AsyncExitStack() as stack:
        hosts = stack.enter_context(World()).site("home", NatKind.PORT_RESTRICTED, hosts=2).hosts
        hosts[0].namespace.ip(f"link set lan {down}")
        argv = (
            "-c",
            LATE_LINK,
            query_s,
            "listen",
            "--lan",
            "--cluster=a",
            "--subcluster=a-secret-of-enough-length",
        )
        one, two = [await Command().start(stack, host, *argv) for host in hosts]
        await asyncio.gather(one.prints("ready", True), two.prints("ready", True))
        await asyncio.sleep(2)
        assert not one.values("join")
        hosts[0].namespace.ip(f"link set lan {up}")
        await one.prints("join", two.values("peerId")[0])


@pytest.mark.parametrize(
    "text", ["4000 198.51.100.7", "4000 192.168.1.255", "70000 192.168.1.3", "x y", "4000", ""]
)
def test_only_hosts_of_our_subnet_are_read_from_an_announcement(text):
    own = [IPv4Interface("192.168.1.2/24")]
    assert read_endpoints(f"{'00' * 32} {text}".encode(), own) == []
    assert read_endpoints(f"{'00' * 32} 4000 192.168.1.3".encode(), own)


def test_without_zeroconf_the_error_says_what_to_install(monkeypatch):
    monkeypatch.setitem(sys.modules, "zeroconf", None)
    monkeypatch.delitem(sys.modules, "srpnode.peer.transport.lan")
    with pytest.raises(NetworkError, match="python3-zeroconf"):
        asyncio.run(network(cluster_id=bytes(32), lan=True))
