"""A room with a Python member and a reference member."""

from __future__ import annotations

from typing import Any

from srpnode import Encryption, Network, Peer, Subcluster
from tests.support.base.coroutines import aside
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.fixtures import World
from tests.support.wire.reference import Client

SUBCLUSTER = "subcluster"
EVENT = "news"
MIXED: dict[str, Any] = {"socket_peers": True, "clear_signatures": True}  # it lacks the module


async def ours(world: World, **options: Any) -> tuple[Network, Subcluster]:
    net = await world.peer(**options)
    sub = await net.subcluster(Encryption.create_shared_key(SUBCLUSTER), **MIXED)
    await net.ready(DEADLINE_S)
    return net, sub


async def theirs(world: World, **options: object) -> Client:
    client = await world.reference(**options)
    await aside(client.ready)
    await aside(client.join, SUBCLUSTER)
    await aside(client.listen, SUBCLUSTER, EVENT)
    return client


async def both_met(net: Network, sub: Subcluster, client: Client) -> Peer:
    """Waits for #join on both sides."""
    peer = await eventually(lambda: sub.peers.get(client.peer_id), "#join here")
    await aside(client.wait, "join", lambda e: e["peerId"] == net.peer_id)
    return peer
