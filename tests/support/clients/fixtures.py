"""Fixtures for the Python peer: a node for each module, and peers of both kinds."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing
from typing import Any

import pytest

from srpnode import Encryption, Network, network
from tests.support.base.coroutines import aside
from tests.support.servers import sut
from tests.support.servers.fixtures import Clients, Net
from tests.support.servers.sut import Introducer, Settings
from tests.support.wire import used
from tests.support.wire.reference import Client


@pytest.fixture(scope="module")
def shared_net() -> Net:
    return Net()


@pytest.fixture
def net(shared_net: Net) -> Net:
    return shared_net


@pytest.fixture(scope="module")
def node(shared_net: Net) -> Iterator[Introducer]:
    """A used node that the tests of a module share; each test has its own cluster."""
    settings = Settings(replicated_per_minute=1_000_000, prepare=used.fill)
    with (
        closing(sut.start(shared_net.node(0), shared_net.pinger, settings)) as started,
        closing(used.Traffic(started.entries[0], used.PUBLISHER)) as started.traffic,
    ):
        yield started


class World:
    """A cluster of a test's own: `peer` makes Python peers, `reference` makes reference peers."""

    def __init__(
        self, net: Net, node: Introducer, clients: Callable[[], Clients], stack: AsyncExitStack
    ) -> None:
        self.net = net
        self.node = node
        self.cluster = f"cluster {os.urandom(8).hex()}"
        self._clients = clients
        self._stack = stack

    async def peer(self, **options: Any) -> Network:
        """A Python peer."""
        settings = {
            "cluster_id": Encryption.create_cluster_id(self.cluster),
            "peers": [entry.wire() for entry in self.node.entries],
            "address": self.net.host(),
            "publish_per_minute": 0,
            **options,
        }
        return await self._stack.enter_async_context(await network(**settings))

    async def reference(self, **options: Any) -> Client:
        """An unmodified reference peer."""
        return await aside(self._clients(), self.node, **{"cluster": self.cluster, **options})


@pytest.fixture(scope="module")
def reference_process(shared_net: Net) -> Iterator[Callable[[], Clients]]:
    """The process of the reference peers. It fails the module if one of them noticed an error."""
    made: list[Clients] = []

    def clients() -> Clients:
        if not made:
            made.append(Clients(shared_net))
        return made[0]

    try:
        yield clients
        errors = made[0].process.errors() if made else []
    finally:
        for each in made:
            each.process.close()
    assert not errors, "reference clients noticed:\n" + "\n".join(errors)


NewWorld = Callable[[AsyncExitStack], World]


@pytest.fixture
def new_world(net: Net, node: Introducer, reference_process: Callable[[], Clients]) -> NewWorld:
    def make(stack: AsyncExitStack) -> World:
        world = World(net, node, reference_process, stack)
        node.traffic.move_to(world.cluster)
        return world

    return make
