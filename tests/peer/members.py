"""Python members of a room."""

from __future__ import annotations

import asyncio
from typing import Any

from srpnode import Encryption, Network, Peer, Subcluster, network
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.fixtures import World


async def pair(world):
    """Two rooms, each with its `net`, and the second one's peer as the first one sees it."""
    (a, room_a), (b, room_b) = await asyncio.gather(member(world), member(world))
    room_a.net, room_b.net = a, b
    await met(room_b, a)
    return room_a, room_b, await met(room_a, b)


KEY = Encryption.create_shared_key("subcluster")


async def member(world: World, **options: Any) -> tuple[Network, Subcluster]:
    """A peer that is ready, and its subcluster."""
    net = await world.peer(**options)
    sub = await net.subcluster(KEY)
    await net.ready(DEADLINE_S)
    return net, sub


async def met(sub: Subcluster, other: Network) -> Peer:
    """The other, once it has joined."""
    return await eventually(lambda: sub.peers.get(other.peer_id), "#join")


SILENT = [{"address": "127.0.0.1", "port": 9 + n, "peerId": f"{n}" * 64} for n in (1, 2)]


def offline(folder, **options):
    return network(**{"cluster_id": bytes(32), "peers": SILENT, "state": folder, **options})
