"""Forged datagrams make the node send nothing into private networks or from a wrong address."""

from __future__ import annotations

import contextlib
import os
import select
import socket
from collections.abc import Iterator
from dataclasses import replace

import pytest

from srpnode.process.interfaces import snapshot
from tests.hostile.stage import Member, Subcluster, ping_of
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S
from tests.support.lab.namespaces import Namespace, Namespaces
from tests.support.servers.node import Node
from tests.support.wire import datagram
from tests.support.wire.reference import Entry

PUBLIC = "198.51.100.1"
SECOND = "198.51.100.2"
STRANGER = "203.0.113.9"
FRIEND = "203.0.113.10"
PRIVATE = ["10.1.2.3", "172.16.9.9", "192.168.9.9", "100.64.9.9", "169.254.9.9"]
NEIGHBOUR = "10.5.0.7"
LAN = "10.5.0.1"
SUBCLUSTER = Subcluster.new()

pytestmark = [pytest.mark.full, needs.root("a network namespace")]


@pytest.fixture
def internet() -> Iterator[tuple[Node, Namespace]]:
    """A node with a public address and one in a private network, and everybody else."""
    with Namespaces() as spaces:
        inside, outside = spaces.add("node"), spaces.add("internet")
        spaces.link(inside, "wan", outside, "wan")
        spaces.link(inside, "lan", outside, "lan")
        inside.ip(
            f"addr add {PUBLIC}/24 dev wan",
            f"addr add {SECOND}/24 dev wan",
            "route add default via 198.51.100.254",
            f"addr add {LAN}/24 dev lan",
        )
        outside.ip("addr add 198.51.100.254/24 dev wan", f"addr add {NEIGHBOUR}/24 dev lan")
        outside.ip(*(f"addr add {address}/32 dev wan" for address in [STRANGER, FRIEND, *PRIVATE]))
        node = Node()
        try:
            node.write()
            node.file.write_text(node.file.read_text().replace("127.0.0.1", "0.0.0.0"))
            node.start(through=inside.enter([]))
            yield node, outside
        finally:
            node.close()


def answered(outside: Namespace, sources: list[str], target: tuple[str, int]) -> list[str]:
    """Pings once from each source; who got an answer before the last one got its own."""
    with contextlib.ExitStack() as stack:
        sockets = {
            source: stack.enter_context(outside.socket(socket.AF_INET, socket.SOCK_DGRAM))
            for source in sources
        }
        for source, sock in sockets.items():
            sock.bind((source, 0))
            sock.sendto(ping_of(os.urandom(32).hex()).encode(), target)
        select.select([sockets[sources[-1]]], [], [], DEADLINE_S)
        return [source for source, sock in sockets.items() if select.select([sock], [], [], 0)[0]]


def test_forged_private_sources_are_not_answered(internet: tuple[Node, Namespace]) -> None:
    node, outside = internet

    assert answered(outside, [*PRIVATE, STRANGER], (PUBLIC, node.ports[0])) == [STRANGER]


def test_neighbours_in_a_private_network_of_the_node_are_answered(
    internet: tuple[Node, Namespace],
) -> None:
    node, outside = internet

    assert answered(outside, [NEIGHBOUR], (LAN, node.ports[0])) == [NEIGHBOUR]


def test_a_neighbour_reaches_the_public_address_only_from_its_own_link(
    internet: tuple[Node, Namespace],
) -> None:
    node, outside = internet
    public = PUBLIC, node.ports[0]

    assert answered(outside, [NEIGHBOUR, STRANGER], public) == [STRANGER]
    outside.ip(f"route add {PUBLIC} via {LAN}")
    assert answered(outside, [*PRIVATE, NEIGHBOUR], public) == [NEIGHBOUR]


def test_a_private_uplink_is_no_inner_subnet() -> None:
    with Namespaces() as spaces:
        inside = spaces.add("node")
        spaces.link(inside, "wan", spaces.add("router"), "wan")
        inside.ip(
            f"addr add {PUBLIC}/32 dev lo",
            f"addr add {LAN}/24 dev wan",
            f"route add default via {NEIGHBOUR} src {PUBLIC}",
        )

        seen = inside.call(snapshot)

    assert (seen.outside, seen.inner_subnets()) == (PUBLIC, [])


def test_a_forged_ping_to_another_address_of_the_node_redirects_nobody(
    internet: tuple[Node, Namespace],
) -> None:
    """A NAT lets datagrams in only from the address that its peer talks to."""
    node, outside = internet
    entry = Entry("a", PUBLIC, node.ports[0], node.ports[2], node.ask("info")[0]["peerId"])
    publisher, victim = (
        Member(address, SUBCLUSTER, make_socket=outside.socket) for address in (FRIEND, STRANGER)
    )
    with contextlib.closing(publisher), contextlib.closing(victim):
        publisher.join(entry)
        victim.join(entry)

        victim.send(
            ping_of(victim.peer_id), replace(entry, address=SECOND)
        )  # a forged one looks the same
        publisher.publish(entry, 1)

        packet = victim.wait(lambda arrival: arrival.packet.type == datagram.PUBLISH, "a packet")
        assert packet.source == (entry.address, entry.port)
