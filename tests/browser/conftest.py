"""Fixtures for srpnode.js: a node, and peers of all kinds in one cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from tests.interop.conftest import Clients, Net
from tests.peer.conftest import NewWorld, World, new_world, node, reference_process, shared_net
from tests.support.wire.reference import Client, ReferenceProcess
from tools.node import node as nodejs
from tools.node import web_dir

__all__ = ["NewWorld", "new_world", "node", "reference_process", "shared_net"]

SUBCLUSTER = "subcluster"
EVENT = "news"


@pytest.fixture
def net(shared_net: Net) -> Net:
    return shared_net


class Scripts(Clients):
    """Makes peers of srpnode.js over UDP, all in one process."""

    def __init__(self, net: Net) -> None:
        self.process = ReferenceProcess([nodejs(), str(web_dir() / "tests" / "driver.js")])
        self.net = net
        self._count = 0


@pytest.fixture(scope="module")
def scripts(shared_net: Net) -> Iterator[Scripts]:
    made = Scripts(shared_net)
    try:
        yield made
        errors = made.process.errors()
    finally:
        made.process.close()
    assert not errors, "\n".join(errors)


async def settled(client: Client) -> Client:
    """The same peer, ready, as a member that listens."""

    def settle() -> None:
        client.ready()
        client.listen(SUBCLUSTER, EVENT)

    await asyncio.to_thread(settle)
    return client


async def member(scripts: Scripts, world: World, **options: Any) -> Client:
    """A peer of srpnode.js that has joined and listens."""
    return await settled(
        await asyncio.to_thread(scripts, world.node, cluster=world.cluster, **options)
    )
