"""Responses to unused addresses of the server's subnet wait for ARP in its send buffer."""

import contextlib
import socket
from pathlib import Path

import pytest

from srpnode.net.ping import encode_ping
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.lab.namespaces import Namespaces
from tests.support.servers.gateway import Gateway
from tests.support.servers.node import Node
from tests.support.wire.forge import IP_HEADER, UDP_HEADER
from tests.support.wire.webrtc import stun

pytestmark = [pytest.mark.full, needs.root("a network namespace")]

SHIPPED = Path(__file__).parents[2] / "systemd/60-srpnode.conf"
SERVER, ROUTER, CLIENT = "203.0.113.1", "203.0.113.2", "198.51.100.2"
UNUSED = [f"203.0.113.{number}" for number in range(100, 200)]
ROUNDS = 150  # their responses need more than the whole send buffer


@pytest.fixture
def scene():
    """A node and its gateway with the kernel's default settings, and the network around them."""
    with contextlib.ExitStack() as stack:
        namespaces = stack.enter_context(Namespaces())
        inside, lan = namespaces.add("node"), namespaces.add("lan")
        namespaces.link(inside, "eth0", lan, "eth0")
        inside.ip(f"addr add {SERVER}/24 dev eth0", f"route add default via {ROUTER}")
        lan.ip(f"addr add {ROUTER}/24 dev eth0", f"addr add {CLIENT}/32 dev lo")
        node = stack.enter_context(contextlib.closing(Node()))
        gateway = stack.enter_context(contextlib.closing(Gateway(node)))
        gateway.configure()
        text = node.file.read_text().replace('address = "127.0.0.1"', f'address = "{SERVER}"')
        node.file.write_text(f"{text}[limits]\nunvalidated_per_second = 0\n")
        node.start(through=inside.enter([]))
        gateway.start(through=inside.enter([]))
        yield node, gateway, inside, lan


def forge(source, port, request):
    udp = UDP_HEADER.pack(5000, port, UDP_HEADER.size + len(request), 0) + request
    ends = socket.inet_aton(source), socket.inet_aton(SERVER)
    length = IP_HEADER.size + len(udp)
    return IP_HEADER.pack(0x45, 0, length, 0, 0, 64, socket.IPPROTO_UDP, 0, *ends) + udp


def is_answered(lan, source, port, request, timeout_s=DEADLINE_S):
    with lan.socket(socket.AF_INET, socket.SOCK_DGRAM) as client, contextlib.suppress(TimeoutError):
        client.bind((source, 0))
        client.settimeout(timeout_s)
        client.sendto(request, (SERVER, port))
        return bool(client.recv(2048))
    return False


def allows_large_buffers():
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 << 20)
        return sock.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) >= 4 << 20


@pytest.mark.parametrize("part", ["node", "gateway"])
def test_requests_from_unused_addresses_of_the_subnet_silence_nobody_else(scene, part):
    """The backlog outlasts the flood here, as it does on a congested link."""
    node, gateway, inside, lan = scene
    if allows_large_buffers():  # the few responses that pass would fill a small one
        inside.sysctl({"ipv4/neigh/eth0/retrans_time_ms": 600_000})
    port, request = (node.ports[0], encode_ping()) if part == "node" else (gateway.port, stun())
    forged = [forge(source, port, request) for source in UNUSED]

    def flood():
        with lan.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
            for _ in range(ROUNDS):
                for packet in forged:
                    raw.sendto(packet, (SERVER, 0))
                assert is_answered(lan, CLIENT, port, request)
        if part == "gateway":
            return gateway.count("drop_subnet_backlog")
        return node.query("status")["identities"][0]["counters"]["drop_subnet_backlog"]

    eventually(flood, "a backlog")
    eventually(lambda: is_answered(lan, ROUTER, port, request, 0.2), "a response to a neighbour")


def test_the_shipped_kernel_settings_only_raise_the_limits_of_buffers():
    names = [line.split()[0] for line in SHIPPED.read_text().splitlines() if line[0] != "#"]
    assert names == ["net.core.rmem_max", "net.core.wmem_max"]
