"""A client that is only in rooms without presence gives its address to no other client."""

from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async

HISTORY = '[[application]]\nname = "test"\nhistory = "1d"'
STRANGERS = "[limits]\nseparate_rooms = false\n"


def other_clients(net):
    return {row["peerId"] for row in net.peers() if not row["indexed"]}


@asynchronous
async def test_a_joiner_is_introduced_only_to_clients_in_rooms_with_presence():
    async with private_node(STRANGERS + HISTORY) as node:
        hidden, visible, curious = [await node.network() for _ in range(3)]
        await hidden.subcluster(bytes(32), presence=False)
        await visible.subcluster(bytes([1]) * 32)
        await eventually_async(lambda: hidden.online and visible.counters()["out_join"], "joins")

        await curious.subcluster(bytes([2]) * 32)
        await eventually_async(lambda: other_clients(curious), "an introduction")

        assert other_clients(curious) == {visible.peer_id}
        assert hidden.counters()["in_intro"] == 0


@asynchronous
async def test_saved_peers_are_contacted_only_for_a_room_with_presence(tmp_path):
    async with private_node(HISTORY) as node:
        other, first = await node.network(), await node.network(state=tmp_path)
        rooms = [await net.subcluster(bytes(32)) for net in (other, first)]
        await eventually_async(
            lambda: any(peer.direct for peer in rooms[1].peers.values()), "a path"
        )
        await first.close()

        second = await node.network(state=tmp_path)
        await second.subcluster(bytes([1]) * 32, presence=False)
        await second.ready()

        assert other_clients(second) == set()
