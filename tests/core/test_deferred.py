"""The queue of deferred packets keeps their times, also when thousands wait."""

import random

from srpnode.core import codec
from tests.core.joins import stamped
from tests.support.core import inside
from tests.support.core.world import NODE_ADDRESS, Peer, World, only

RELAY_S = 0.6


def test_each_relayed_join_waits_equally_long_beside_reminders_that_wait_longer():
    sibling = Peer(NODE_ADDRESS, 3512)
    world = World(siblings=[sibling], deferred_joins=1024, deferred_joins_per_peer=0)
    phones = world.connect_many(100, nat_type=5, cluster=b"phones".ljust(32))
    member = world.connect(Peer("192.0.2.1"))
    world.advance(1)
    chance = random.Random(1)
    arrived, relayed = {}, {}

    for step in range(300):
        if step < 200 and chance.random() < 0.5:
            joiner = Peer(f"203.0.114.{step + 1}")
            arrived[joiner.peer_id.hex()] = step
            world.send(sibling, stamped(joiner, sibling))
        if step < len(phones):
            world.send(phones[step], phones[step].join())
        for item in only(world.advance(0.01), codec.JOIN):
            if item.to == member.endpoint and item.message["requesterPeerId"] in arrived:
                relayed[item.message["requesterPeerId"]] = step + 1

    assert world.count("deferred") == len(arrived) + len(phones) - 1  # the first is alone
    assert relayed == {name: step + round(100 * RELAY_S) for name, step in arrived.items()}
    inside.check(world.node)
