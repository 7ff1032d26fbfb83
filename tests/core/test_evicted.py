"""A comparison of summaries brings a full node nothing that it has evicted."""

import json
from pathlib import Path

import pytest

from srpnode.core import codec
from tests.support.core.world import SUB, Peer, World, client, only
from tests.support.wire import summaries

VECTORS = json.loads((Path(__file__).parents[1] / "policy" / "rooms.json").read_text())
RESUPPLIES = VECTORS["resupplies"]
SERVES_ROOMS = 4
SMALL_BYTES = 200_000  # 250 packets and 780 IDs


class Server(Peer):
    """Also answers the connection pings of a client."""

    def pong(self, ping, **message):
        ping.message.setdefault("pingId", "")
        return super().pong(ping, **message)


@pytest.mark.parametrize("row", RESUPPLIES["cases"], ids=lambda row: row["name"])
def test_a_resupply_follows_the_vectors(row):
    server = Server("203.0.113.1", 3511, traits=SERVES_ROOMS)
    member = Peer("198.51.100.7", subcluster=SUB)
    world = client(nat_type=0, siblings=(server,))
    for s in range(0, RESUPPLIES["nowS"], 10):
        server.alive = not any(start <= s < end for start, end in row["outagesS"])
        server.uptime_ms = 1000 * (s + 10_000 if s < 2940 else s - 2940)  # it restarts
        if s in RESUPPLIES["arrivalsS"]:
            world.send(world.prove(member), member.publish(b"%d" % s))
        world.advance(10)

    message = summaries.encode("", *summaries.summarize([]))
    summary = codec.encode(codec.SYNC, usr2=bytes.fromhex(row["fullness"]) or None, message=message)
    sent = only(world.send(server, summary) + world.advance(1), codec.PUBLISH)

    assert sorted(int(item.frame["message"]) for item in sent) == row["sent"]


def test_each_resupply_repeats_its_offer_a_few_times():
    """A busy node drops summaries, and nothing else brings it the packets below them."""
    server = Server("203.0.113.1", 3511, traits=SERVES_ROOMS)
    member = Peer("198.51.100.7", subcluster=SUB)
    world = client(siblings=(server,))
    world.advance(60)
    world.send(world.prove(member), member.publish(b"news"))
    offers = []

    for _ in range(4):
        before = world.count("syncs_started")
        for s in range(0, 600, 10):
            server.uptime_ms = 1000 * s  # it restarts
            world.advance(10)
        offers.append(world.count("syncs_started") - before)

    assert offers[1:] == [5, 5, 5]


@pytest.mark.parametrize(
    ("packets", "traits", "fullness"),
    [(50, SERVES_ROOMS, "00"), (300, SERVES_ROOMS, "0000030e00000064"), (300, None, "00")],
)
@pytest.mark.usefixtures("strangers")
def test_only_a_full_node_tells_its_fullness_and_only_to_our_peers(packets, traits, fullness):
    world = World(cache_max_bytes=SMALL_BYTES, replicated_per_minute=0)
    world.advance(100)
    peer = world.prove(Peer("198.51.100.7", traits=traits))
    for i in range(packets):
        world.send(peer, peer.publish(b"%600d" % i))

    sent = only(world.send(peer, peer.summary([bytes(32)])), codec.SYNC)

    assert {item.frame["usr2"].hex() for item in sent} == {fullness}
