"""Released clients and reference peers gain from today's node alone."""

import os
from contextlib import closing

import pytest

from tests.support.clients.release import TODAY, WITHOUT_HISTORY, Peers, case
from tests.support.servers.fixtures import Clients
from tests.support.servers.sut import Settings, SrpNode
from tests.support.wire import used

CLUSTER = "busy"
pytestmark = [pytest.mark.full, pytest.mark.xdist_group("used node")]


@pytest.fixture(scope="module")
def stored(shared_net):
    """A node whose cache is full of our cluster's other rooms, and our events after those."""
    events = [os.urandom(200) for _ in range(20)]
    settings = Settings(cached=used.foreign_packets([CLUSTER], used.FULL_PACKETS))
    with closing(SrpNode(shared_net.node(0), shared_net.pinger, settings)) as node:
        with closing(Peers(shared_net, "python", TODAY)) as peers:
            writer = peers(node, cluster=CLUSTER)
            writer.ready()
            writer.join("room")
            for data in events:
                writer.emit("room", "news", data)
            writer.close()
        yield node, events


@pytest.mark.parametrize(
    ("kind", "release"),
    [case("python", WITHOUT_HISTORY), case("javascript", WITHOUT_HISTORY), ("reference", None)],
    ids=str,
)
def test_an_older_client_gets_its_room_from_a_full_cache(stored, net, kind, release):
    """Without priority for the room, sync_per_minute stretches this to over half an hour."""
    node, events = stored
    if release:
        release.require()
    peers = Peers(net, kind, release) if release else Clients(net)
    with closing(peers.process):
        reader = peers(node, cluster=CLUSTER)
        reader.ready()

        reader.listen("room", "news")

        for data in events:
            reader.wait_message(data)
        assert peers.process.errors() == []
