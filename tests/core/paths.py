"""A client and its paths to another member."""

from __future__ import annotations

import os
from typing import Any

from srpnode.core import codec, node
from tests.support.core.world import NODE_ADDRESS, NODE_ID, Peer, World, client, only

NODE = Peer("203.0.113.1", 3511)


def relayed(sender, message):
    names = {"usr1": b"srp/path", "usr3": NODE_ID, "usr4": sender.peer_id}
    return codec.encode(codec.STREAM, packet_id=os.urandom(32), message=message, **names)


def introduced(address=NODE_ADDRESS, own=("192.168.1.2", "2001:db8::2"), by=NODE):
    """A peer behind a symmetric NAT, a member behind another one, and the token of our probe."""
    world, member = client(nat_type=5, siblings=(NODE,)), Peer(address, nat_type=5)
    subnets = [(each, 24) for each in own if ":" not in each]
    address6 = "".join(each for each in own if ":" in each)
    world.node.ask(node.INTERFACES, node.pack_interfaces(4000, subnets, address6))
    world.prove(by)
    world.send(by, by.intro(member))
    probe = only(world.advance(0.4), codec.STREAM)[0]
    return world, member, probe.frame["message"][1:]


def events(world: World, kind: str) -> list[tuple[Any, ...]]:
    return [event for event in world.node.app_events() if event[0] == kind]


def ways(world: World, member: Peer) -> set[tuple[str, int]]:
    """Where a stream to this member goes."""
    world.node.stream(member.stream(member.peer_id, b"x"))
    return {item.to for item in world.take()}
