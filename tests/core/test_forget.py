"""The cache gives up the packets that history has removed, and does not take them back."""

from srpnode.core import codec, node
from srpnode.daemon.worker import FORGETTING
from tests.core import inside
from tests.core.world import World, only

TTL_MS = 21_600_000


def forget(world: World, data: bytes, age_s: int = 0) -> int:
    """Forgets the cluster of this packet."""
    question = bytearray(FORGETTING.pack(codec.decode(data)["cluster_id"], b"", 0, age_s, 0, 0))
    while world.node.run_command(node.FORGET, question):
        pass
    return int(FORGETTING.unpack(question)[-1])


def test_a_forgotten_packet_is_refused_hours_later_and_a_younger_one_stays() -> None:
    world = World()
    sender, *_ = world.connect_many(4)
    old = sender.publish(b"old", ttl=TTL_MS)
    world.send(sender, old)
    world.pass_time(3_600)
    member, *_ = world.connect_many(4)
    world.send(member, member.publish(b"young", ttl=TTL_MS))

    assert forget(world, old, age_s=1_800) == 1
    world.advance(100)
    world.pass_time(7_200)
    member, *_ = world.connect_many(4)

    assert only(world.send(member, old), codec.PUBLISH) == []
    assert world.cached() == 1
    inside.check(world.node)
