"""The cache gives up the packets that history has removed, and does not take them back."""

from srpnode.archive.cores import FORGETTING
from srpnode.core import codec, node
from tests.support.core import inside
from tests.support.core.world import World, only


def forget(world: World, data: bytes, age_s: int = 0) -> int:
    """Forgets the cluster of this packet."""
    question = bytearray(FORGETTING.pack(codec.decode(data)["cluster_id"], b"", 0, age_s, 0, 0))
    while world.node.run_command(node.FORGET, question):
        pass
    return int(FORGETTING.unpack(question)[-1])


def test_a_forgotten_packet_is_refused_much_later_and_a_younger_one_stays() -> None:
    world = World()
    sender, member, *_ = world.connect_many(4)
    world.send(sender, old := sender.publish(b"old"))
    world.advance(200)
    world.send(member, member.publish(b"young"))

    assert forget(world, old, age_s=100) == 1
    world.advance(1_800)
    before = world.count("drop_duplicate")

    assert only(world.send(member, old), codec.PUBLISH) == []
    assert (world.cached(), world.count("drop_duplicate")) == (1, before + 1)
    inside.check(world.node)
