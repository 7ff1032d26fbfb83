"""A new reference peer meets its whole room, so that no member has to pass its join on."""

import pytest

from srpnode.core import codec
from tests.core.joins import introduced, join
from tests.support.core.world import KEEP_ALIVE, SUB, Peer, World, only


def enter(world, others):
    """The joiner has socket-relay.js, so no random peer gets its join."""
    world.connect_many(others, nat_type=5, subcluster=SUB)
    return world.prove(Peer("198.51.101.7", nat_type=5, subcluster=SUB, wish=b"\2"))


def join_twice(world, joiner):
    """Returns the introductions and the relayed copies of each join."""
    counts = []
    for _ in range(2):
        sent = world.send(joiner, joiner.join())
        counts.append((len(introduced(sent, joiner)), len(only(sent, codec.JOIN))))
        world.advance(2 * KEEP_ALIVE + 1)
    return counts


@pytest.mark.parametrize(
    ("limit", "others", "expected"),
    [
        (129, 16, [(16, 0), (16, 0)]),
        (129, 17, [(17, 0), (5, 0)]),
        (129, 128, [(128, 0), (5, 0)]),
        (129, 129, [(5, 1), (5, 1)]),
        (33, 32, [(32, 0), (5, 0)]),
        (33, 33, [(5, 1), (5, 1)]),
    ],
)
def test_a_join_is_relayed_to_a_member_only_in_a_room_over_the_limit(limit, others, expected):
    world = World(reference_members=limit)

    assert join_twice(world, enter(world, others)) == expected


def test_each_join_is_relayed_to_a_member_while_the_rate_limit_keeps_members_apart():
    world = World(introductions_per_minute=20)

    counts = join_twice(world, enter(world, 40))

    assert [(met <= 20, copies) for met, copies in counts] == [(True, 1)] * 2


def test_a_peer_that_restarts_at_its_endpoint_meets_the_whole_room_again():
    world = World()
    joiner = enter(world, 40)
    join_twice(world, joiner)

    world.send(joiner, joiner.connection_ping())

    assert len(join(world, joiner)) == 40


def test_a_join_that_finds_the_rate_limit_used_up_meets_the_room_the_next_time():
    world = World(introductions_per_minute=100)
    joiner = enter(world, 40)
    join(world, joiner)
    world.send(joiner, joiner.connection_ping())

    assert join_twice(world, joiner) == [(5, 1), (40, 0)]
