"""The limit of an address does not hold back the copies for a sibling or a linked server."""

import pytest

from tests.support.core.linked import Network
from tests.support.core.linking import linked
from tests.support.core.world import Peer, World, named

USERS = 30
FRAGMENT_BYTES = 1024


@pytest.mark.parametrize(
    ("fragments", "limits"),
    [
        (20, {"address_out_bytes_per_second": 40_000}),
        pytest.param(1000, {}, marks=pytest.mark.full),
    ],
    ids=["scaled down", "1 MB"],
)
def test_the_photos_of_30_users_reach_the_sibling_and_the_link_at_once(fragments, limits):
    net, first, second = linked(
        None, None, net=Network(loss=0), cache_max_bytes=64_000_000, **limits
    )

    ids = []
    for _ in range(fragments // 10):
        for user in range(USERS):
            room = named(f"room {user}")
            ids += net.publish(first.endpoints[:1], 10, FRAGMENT_BYTES, user, subcluster_id=room)
        net.run(0.03)
    net.run(0.1)

    assert first.missing(ids) == second.missing(ids) == [0, 0]


def test_a_link_reads_the_archive_beyond_the_limit_of_its_address():
    net, first, second = linked(None, None, address_out_bytes_per_second=10_000)

    ids = net.fill([first], 500, size=FRAGMENT_BYTES)
    net.run(15)

    assert second.lacking(ids) == 0


def test_streams_for_a_server_still_meet_that_limit():
    server = Peer("198.51.101.1")
    world = World(siblings=[server], address_out_bytes_per_second=10_000)
    world.connect(server)
    sender = world.connect(Peer("198.51.100.7"))

    for number in range(50):
        world.send(sender, sender.stream(server.peer_id, number.to_bytes(FRAGMENT_BYTES)))

    assert world.count("drop_address_bandwidth") > 40
