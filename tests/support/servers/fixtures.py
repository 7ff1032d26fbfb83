"""Fixtures for nodes, reference clients and raw peers, each on a loopback address of its own."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.support.base import parallel
from tests.support.servers import sut
from tests.support.servers.node import Node
from tests.support.servers.sut import Introducer, Settings
from tests.support.wire import used
from tests.support.wire.raw import RawPeer
from tests.support.wire.reference import Client, ReferenceProcess


@pytest.fixture(scope="module")
def via():
    node = Node()
    node.write()
    with used.running(node) as entries:
        yield ",".join(f"{entry['address']}:{entry['port']}" for entry in entries)


class Net:
    """A /24 of loopback addresses of the test's own: every peer is a host, and two runs do not meet.

    The node takes peers of 127.64.0.0/10 for browser sessions.
    """

    def __init__(self) -> None:
        draw = random.SystemRandom()
        second = 128 + parallel.worker_number() * 11 + draw.randrange(11)
        self._prefix = f"127.{second}.{draw.randrange(0, 256)}"
        self._next = 9

    def node(self, number: int) -> tuple[str, str]:
        """The two addresses of the node with this number (0 or 1)."""
        return (f"{self._prefix}.{2 + 2 * number}", f"{self._prefix}.{3 + 2 * number}")

    @property
    def pinger(self) -> str:
        return f"{self._prefix}.8"

    def host(self) -> str:
        """An address that nobody has yet."""
        self._next += 1
        return f"{self._prefix}.{self._next}"


StartNode = Callable[..., Introducer]


@pytest.fixture
def start_node(net: Net) -> Iterator[StartNode]:
    """Starts nodes, each one process with two identities: start_node(keep_alive_s=…, …), see Settings."""
    started: list[Introducer] = []

    def start(**settings: Any) -> Introducer:
        started.append(sut.start(net.node(len(started)), net.pinger, Settings(**settings)))
        return started[-1]

    yield start
    errors = []
    for node in started:
        try:
            node.close()
        except AssertionError as error:
            errors.append(error)
    if errors:
        raise errors[0]


class Clients:
    """Makes reference clients, all in one process: clients(node, name=…, address=…, …), see Client."""

    def __init__(self, net: Net) -> None:
        self.process = ReferenceProcess()
        self.net = net
        self.forgiven: list[
            str
        ] = []  # texts of the reference's own faults that a scenario cannot avoid
        self._count = 0

    def __call__(self, node: Introducer, **options: Any) -> Client:
        self._count += 1
        name = options.pop("name", f"client-{self._count}")
        address = options.pop("address", None) or self.net.host()
        return Client(self.process, name, address, node.entries, **options)


NewRaw = Callable[..., RawPeer]


@pytest.fixture
def raw(net: Net, start_node: StartNode) -> Iterator[NewRaw]:
    """Makes raw peers, each on an address of its own."""
    made: list[RawPeer] = []

    def new(**options: Any) -> RawPeer:
        made.append(RawPeer(options.pop("address", None) or net.host(), **options))
        return made[-1]

    yield new
    for peer in made:
        peer.close()
