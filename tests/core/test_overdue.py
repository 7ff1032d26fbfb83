"""A packet whose ttl has ended is not served while it waits for the sweep."""

import pytest

from srpnode.core import codec
from tests.support.core.world import CLUSTER, SUB, Peer, World, client, named, only, with_cookie

BRIEF, LASTING = named("brief"), named("lasting")


@pytest.fixture(params=[World, client], ids=["node", "client"])
def scene(request):
    world = request.param()
    peer = world.prove(Peer("198.51.100.7", subcluster=SUB))
    world.send(peer, peer.publish(b"brief", ttl=2000, hops=16))
    world.send(peer, peer.publish(b"lasting", hops=16))
    world.pass_time(4)

    def ask(data):
        (pong,) = only(world.send(peer, peer.ping()), codec.PONG)
        return world.send(peer, with_cookie(data, pong))

    return world, peer, ask


def test_a_page_omits_it(scene):
    _, _, ask = scene
    wants_all = bytes(16) + b"\xff" * 8 + bytes(4)
    names = {"cluster_id": CLUSTER, "subcluster_id": SUB}

    *packets, listing = ask(codec.encode(codec.SYNC, **names, usr1=b"\1", message=wants_all))

    assert [each.frame["packet_id"] for each in packets] == [LASTING]
    assert listing.frame["message"][18:] == LASTING[:8]


def test_a_query_does_not_get_it(scene):
    world, peer, ask = scene

    sent = [ask(peer.query(each, each[::-1], world.wall_ms)) for each in (BRIEF, LASTING)]

    answers = [[each.frame["message"] for each in only(part, codec.QUERY)] for part in sent]
    assert answers == [[], [b"lasting"]]
