"""A join that asks for every member."""

from srpnode.core import codec
from tests.core.joins import introduced
from tests.support.core.world import CLUSTER, SUB, World, only, with_cookie


def test_only_a_join_with_the_cookie_gets_the_whole_room_and_only_once():
    world = World(reference_members=33)  # the joiner counts as a reference peer until its cookie
    *_, joiner = world.connect_many(128, subcluster=SUB)
    message = codec.decode(joiner.join())["message"]
    join = codec.encode(
        codec.JOIN, hops=1, cluster_id=CLUSTER, subcluster_id=SUB, usr4=b"\1", message=message
    )
    proven = with_cookie(join, only(joiner.received, codec.PONG)[-1])

    met = [introduced(world.send(joiner, each), joiner) for each in (join, proven, proven)]

    assert [len(set(each)) for each in met] == [5, 127, 0]
