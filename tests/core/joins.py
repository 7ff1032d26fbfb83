"""Sends joins to a node, and reads the introductions that follow."""

from __future__ import annotations

from typing import Any

from srpnode.core import codec
from tests.support.core.world import Peer, Sent, World, only


def introduced(sent: list[Sent], joiner: Peer) -> list[tuple[str, int]]:
    """The peers that the joiner is introduced to. Each introduction is a pair of datagrams."""
    intros = only(sent, codec.INTRO)
    others = []
    for about_joiner, about_other in zip(intros[::2], intros[1::2], strict=True):
        assert about_other.to == joiner.endpoint
        other = (about_other.message["address"], about_other.message["port"])
        assert about_joiner.to == other
        assert (about_joiner.message["address"], about_joiner.message["port"]) == joiner.endpoint
        others.append(other)
    return others


def join(world: World, joiner: Peer) -> list[tuple[str, int]]:
    """Sends a join. Returns the peers that the joiner is introduced to."""
    return introduced(world.send(joiner, joiner.join()), joiner)


def stamped(joiner: Peer, by: Peer, *, hops: int = 2, **message: Any) -> bytes:
    """A join as its rendezvous peer passes it on."""
    stamp: dict[str, Any] = {
        "rendezvousAddress": by.address,
        "rendezvousPort": by.port,
        "rendezvousType": 31,
        "rendezvousPeerId": by.peer_id.hex(),
        "rendezvousDeadline": 4e12,
    }
    return joiner.join(hops=hops, **{**stamp, **message})


def passed_on(world: World, relay: Peer, data: bytes) -> list[Sent]:
    """What a join from another node leads to. It waits a moment: the joiner may come by itself."""
    assert world.send(relay, data) == []
    assert only(world.advance(0.5), codec.JOIN) == []
    return only(world.advance(0.3), codec.JOIN)
