"""A node with default addresses serves IPv6 clients, in namespaces of its own."""

import socket
from dataclasses import dataclass

import pytest

from srpnode import parse
from srpnode.core import codec
from srpnode.process.journal import AddressFormat
from tests.support.base.waiting import eventually
from tests.support.core.world import Peer, Sent
from tests.support.lab.fixtures import laboratory  # noqa: F401
from tests.support.lab.namespaces import Namespace, Namespaces
from tests.support.servers.command import srpnode
from tests.support.servers.node import DEADLINE_S, Node

pytestmark = pytest.mark.full

SERVER = ("2001:db8::10", "2001:db8::11")
CLIENT = "2001:db8::20"


@dataclass
class Stage:
    node: Node
    server: Namespace
    client: socket.socket

    def start(self):
        self.node.start(through=self.server.enter([]))

    def ping(self, address=SERVER[0]):
        self.client.sendto(Peer(CLIENT).ping(), (address, self.node.ports[0]))

    def receive(self, kind):
        while True:
            data, source = self.client.recvfrom(2048)
            if data[4] == kind:
                return Sent(data, source[:2], "", 0)

    def rows(self):
        return [row for row in self.node.ask("peers") if row["address"] == CLIENT]


@pytest.fixture
def stage(laboratory, make_node):  # noqa: F811
    with Namespaces() as namespaces:
        server, home = namespaces.add("server"), namespaces.add("home")
        namespaces.link(server, "wan", home, "wan")
        server.ip(*(f"addr add {address}/64 dev wan nodad" for address in SERVER))
        server.ip("route add ::/0 dev wan")
        home.ip(f"addr add {CLIENT}/64 dev wan nodad")
        node = make_node()
        node.write()
        node.file.write_text(node.file.read_text().replace('address = "127.0.0.1"\n', ""))
        with home.socket(socket.AF_INET6, socket.SOCK_DGRAM) as client:
            client.settimeout(DEADLINE_S)
            yield Stage(node, server, client)


def test_each_address_responds_from_itself_and_one_is_advertised(stage):
    stage.start()
    for address in SERVER:
        stage.ping(address)
    assert {stage.receive(codec.PONG).to[0] for _ in SERVER} == set(SERVER)
    assert stage.node.ask("info")[0]["address6"] in SERVER


def test_a_peer_is_listed_saved_and_pinged_after_a_restart(stage):
    stage.start()
    stage.ping()
    challenge = stage.receive(codec.PING)
    stage.client.sendto(Peer(CLIENT).pong(challenge), challenge.to)
    eventually(stage.rows, "the peer is listed")
    stage.node.end()
    stage.start()
    assert stage.receive(codec.PING).to[1] == stage.node.ports[0]


def test_a_blocked_prefix_is_dropped(stage):
    stage.start()
    assert srpnode("block", "2001:DB8::/48", "-c", str(stage.node.file)).returncode == 0
    stage.ping()

    def denied():
        return stage.node.query("status")["identities"][0]["counters"]["drop_denied_prefix"]

    eventually(denied, "the ping is dropped")


def test_the_node_starts_where_ipv6_is_disabled(stage):
    stage.server.sysctl({"ipv6/conf/all/disable_ipv6": 1})
    stage.start()
    assert "address6" not in stage.node.ask("info")[0]


def test_the_node_starts_and_says_so_if_it_cannot_bind_ipv6(stage):
    with stage.server.socket(socket.AF_INET6, socket.SOCK_DGRAM) as other:
        other.bind((SERVER[0], stage.node.ports[0]))
        stage.start()
    assert [line for line in stage.node.lines if "a: serves IPv4 only" in line]
    assert ["address6" in entry for entry in stage.node.ask("info")] == [False, True]


def test_logs_show_an_endpoint_in_brackets_or_its_48():
    assert AddressFormat("full").show(CLIENT, 9) == f"[{CLIENT}]:9"
    assert AddressFormat("prefix").show("2001:db8:1:2::3", 9) == "2001:db8:1::/48"


def test_an_ipv4_mapped_prefix_means_the_ipv4_prefix():
    assert parse.prefix("::ffff:198.51.100.0/120") == "198.51.100.0/24"
