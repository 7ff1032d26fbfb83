"""An introducer lies that somebody behind a hard NAT is at a victim.

A peer behind a port-restricted NAT then opens ports towards the victim, and takes pings that are
forged from one of them. None of its data may go there.
"""

from __future__ import annotations

import pytest

from srpnode.core import codec
from tests.support.core.world import SUB, Peer, Sent, World, client, named, only

pytestmark = pytest.mark.full

HARD, RESTRICTED = 5, 7


class Lie:
    """Told and believed: the peer has opened its ports, and got a ping through one of them."""

    def __init__(self) -> None:
        self.introducer = Peer("203.0.113.1", 3511)
        self.world: World = client(
            nat_type=RESTRICTED, siblings=(self.introducer,), queue_datagrams=16_384
        )
        self.world.prove(self.introducer)
        self.friend = self.world.connect(Peer("203.0.113.9", subcluster=SUB))
        self.victim = Peer("198.51.100.7", peer_id=named("nobody"), nat_type=HARD, subcluster=SUB)
        self.at_victim: list[Sent] = []
        told = self.introducer.intro(self.victim, subcluster=SUB, wall_ms=self.world.wall_ms)
        self.note(self.world.send(self.introducer, told))
        self.pass_time(1.5)
        self.opened = [item.to[1] for item in self.at_victim]
        self.forge(self.opened[7])

    def note(self, sent: list[Sent]) -> None:
        self.at_victim += [item for item in sent if item.to[0] == self.victim.address]

    def pass_time(self, seconds: float) -> None:
        for _ in range(round(seconds / 0.005)):
            self.world.pass_time(0.005)
            self.note(self.world.tick())

    def forge(self, port: int) -> None:
        self.victim.port = port
        self.note(self.world.send(self.victim, self.victim.connection_ping()))


@pytest.fixture
def lie() -> Lie:
    made = Lie()
    assert len(made.opened) == 1024, "no ports were opened"
    made.at_victim.clear()
    return made


def test_the_victim_gets_no_data(lie: Lie) -> None:
    """Only pings that keep the port open, some three a minute, while the lie is repeated."""
    for number in range(300):
        lie.world.node.publish(lie.friend.publish(b"%d" % number))
        lie.note(lie.world.take())
    for _ in range(60):
        lie.pass_time(1)
        lie.forge(lie.opened[7])
    assert {item.type for item in lie.at_victim} <= {codec.PING, codec.PONG}
    assert len(only(lie.at_victim, codec.PING)) <= 60 + 6


def test_streams_go_by_the_introducer(lie: Lie) -> None:
    """They arrive, should it be somebody after all."""
    for number in range(40):
        lie.world.node.stream(lie.friend.stream(lie.victim.peer_id, b"%d" % number))
    streams = only(lie.world.take(), codec.STREAM)
    assert [item.to for item in streams] == [lie.introducer.endpoint] * 40


def test_others_are_not_told_of_it(lie: Lie) -> None:
    joiner = lie.world.connect(Peer("203.0.113.20", subcluster=SUB))
    sent = lie.world.send(joiner, joiner.join())
    for _ in range(300):
        lie.world.pass_time(0.01)
        sent += lie.world.tick()
    told = {item.message["address"] for item in only(sent, codec.INTRO)}
    assert told & {joiner.address, lie.friend.address}, "nobody is introduced at all"
    assert lie.victim.address not in told
