"""A comparison of summaries brings a full node nothing that it has evicted."""

import json
from pathlib import Path

import pytest

from srpnode.core import codec
from tests.support.core.linked import Network
from tests.support.core.world import SUB, Peer, World, client, named, only
from tests.support.wire import summaries

VECTORS = json.loads((Path(__file__).parents[1] / "policy" / "rooms.json").read_text())
RESUPPLIES = VECTORS["resupplies"]
SERVES_ROOMS = 4
SMALL_BYTES = 200_000  # 250 packets and 780 IDs
EVERY_S = 4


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


def aged_servers():
    """The small server has forgotten packets that the large one holds."""
    net = Network()
    small = net.add_server(cache_max_bytes=SMALL_BYTES)
    large = net.add_server(cache_max_bytes=4 * SMALL_BYTES)
    ids = []
    net.link_all()
    net.every(EVERY_S, lambda: ids.extend(net.publish(large.endpoints[:1], size=554)))
    net.run(1100 * EVERY_S)
    return net, small, large, ids


def count_old_arrivals(net, server, ids, seconds):
    before = server.count("cache_inserted") - 2 * len(ids)
    net.run(seconds)
    return server.count("cache_inserted") - 2 * len(ids) - before


def test_a_large_server_sends_a_small_one_no_packet_twice():
    net, small, _, ids = aged_servers()

    assert count_old_arrivals(net, small, ids, 600) <= 2  # a repair may be late
    assert small.missing(ids[-220:-100]) == [0, 0]


@pytest.mark.full
def test_a_small_server_gets_the_packets_of_a_long_outage():
    net, small, _, ids = aged_servers()
    first = len(ids)
    net.loss = 1
    net.run(800)
    outage = ids[first:]
    net.loss = 0.01

    net.run(150)

    assert small.missing(outage) == [0, 0]


@pytest.mark.full
@pytest.mark.parametrize("restarted", [0, 1], ids=["small", "large"])
def test_unequal_servers_are_calm_again_after_a_restart(restarted):
    net, *servers, ids = aged_servers()

    servers[restarted].restart()
    net.run(2000)

    assert count_old_arrivals(net, servers[0], ids, 600) <= 2
    assert servers[0].missing(ids[-220:-100]) == [0, 0]


def test_equal_servers_repair_a_quiet_room_for_as_long_as_they_hold_it():
    """For half an hour, the link drops the large datagrams, and so shows no outage."""
    net = Network(loss=0)
    first, second = (net.add_server(cache_max_bytes=SMALL_BYTES) for _ in range(2))
    net.link_all()
    net.every(1, lambda: net.publish(first.endpoints[:1], size=554))
    net.run(1000)
    net.alter = lambda _source, _to, data: data if len(data) < 1000 else None
    quiet = net.publish(first.endpoints[:1], size=900, sender=1, subcluster_id=named("quiet"))
    net.run(1800)
    assert second.missing(quiet) == [1, 1]

    net.alter = lambda _source, _to, data: data
    net.run(600)

    assert second.missing(quiet) == [0, 0]


def aged_week():
    """Both servers have had the same three days, of which the small one keeps a part."""
    net = Network()
    small = net.add_server(cache_max_bytes=SMALL_BYTES)
    large = net.add_server(cache_max_bytes=16 * SMALL_BYTES)
    net.link_all()
    for _ in range(9):
        net.run(30)
        net.fill([small, large], 200, size=554)
        net.skip(8 * 3600)
    return net, small, large


def test_servers_of_different_sizes_are_calm_while_both_hold_six_hours():
    net, small, large = aged_week()
    ids = net.publish(large.endpoints[:1], 20, size=554)
    net.run(300)
    before = small.count("sync_summaries"), small.count("cache_inserted")

    net.run(1500)

    assert small.missing(ids) == [0, 0]
    assert (small.count("sync_summaries"), small.count("cache_inserted")) == before


def test_a_flood_of_similar_ids_prevents_no_repair_between_unequal_servers():
    net, small, large = aged_week()
    net.alter = lambda _source, _to, data: data if len(data) < 1000 else None
    lost = net.publish(large.endpoints[:1], size=900)
    net.run(60)
    for n in range(200):
        net.publish(small.endpoints, sender=1, packet_id=n.to_bytes(32))
    net.run(120)

    net.alter = lambda _source, _to, data: data
    net.run(600)

    assert small.missing(lost) == [0, 0]


def test_a_small_server_that_restarts_fetches_none_of_the_older_days():
    net, small, large = aged_week()
    held, before = small.identities[0].held(), large.count("sync_packets")

    small.restart()
    net.run(2)
    small.wait_until_ready()

    assert small.missing(held[-200:]) == [0, 0]
    assert large.count("sync_packets") - before <= 4 * 200
