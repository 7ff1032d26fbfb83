"""Peers of srpnode.js over UDP, as members of a room."""

from __future__ import annotations

import asyncio
from typing import Any

from tests.support.clients.fixtures import World
from tests.support.servers.fixtures import Clients, Net
from tests.support.wire.reference import Client, ReferenceProcess
from tools.node import node as nodejs
from tools.node import web_dir

SUBCLUSTER = "subcluster"
EVENT = "news"


class Scripts(Clients):
    """Makes peers of srpnode.js over UDP, all in one process."""

    def __init__(self, net: Net) -> None:
        self.process = ReferenceProcess([nodejs(), str(web_dir() / "tests" / "driver.js")])
        self.net = net
        self._count = 0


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
