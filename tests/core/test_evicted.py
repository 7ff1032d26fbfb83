"""A comparison of summaries brings a full node nothing that it has evicted."""

import json
import random
from functools import partial
from pathlib import Path

import pytest

from srpnode.core import codec, node
from tests.support.core.linked import Network, without_news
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


def aged_servers(large_bytes=4 * SMALL_BYTES, alter=None):
    """The small server has forgotten packets that the large one holds."""
    net = Network()
    net.alter = alter or net.alter
    small = net.add_server(cache_max_bytes=SMALL_BYTES)
    large = net.add_server(cache_max_bytes=large_bytes)
    ids = []
    net.link_all()
    net.every(EVERY_S, lambda: ids.extend(net.publish(large.endpoints[:1], size=554)))
    net.run(1100 * EVERY_S)
    return net, small, large, ids


def count_old_arrivals(net, server, ids, seconds):
    before = server.count("cache_inserted") - 2 * len(ids)
    net.run(seconds)
    return server.count("cache_inserted") - 2 * len(ids) - before


@pytest.mark.parametrize("alter", [None, without_news])
def test_a_large_server_sends_a_small_one_no_packet_twice(alter):
    net, small, _, ids = aged_servers(alter=alter)

    assert count_old_arrivals(net, small, ids, 600) <= 2  # a repair may be late
    assert small.missing(ids[-220:-100]) == [0, 0]


def count_link_bytes(net, seconds):
    net.link_bytes = 0
    net.run(seconds)
    return net.link_bytes


@pytest.mark.parametrize(("ratio", "alter"), [(8, None), (2, without_news), (8, without_news)])
def test_unequal_servers_exchange_as_many_bytes_as_equal_ones(ratio, alter):
    equal, unequal = (aged_servers(each * SMALL_BYTES, alter)[0] for each in (1, ratio))

    assert count_link_bytes(unequal, 1800) < 1.25 * count_link_bytes(equal, 1800)


def test_a_socket_peer_is_asked_about_a_packet_that_the_servers_no_longer_compare():
    net, _, large, ids = aged_servers(8 * SMALL_BYTES, without_news)
    member = net.client(1)
    member.peer.pong = partial(member.peer.pong, cacheSize=1)

    member.join(large.endpoints[0])
    net.run(60)

    questions = [sent.frame["message"] for sent in only(member.peer.received, codec.SYNC)]
    prefix = ids[0].hex()[:8]
    assert summaries.encode(prefix, *summaries.summarize(ids[:1], prefix)) in questions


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


def summary_of(identity):
    return node.unpack_gauges(identity.command(node.GAUGES, bytes(node.GAUGES_BYTES))[1])["summary"]


def test_servers_that_evict_in_different_orders_forget_the_same_ids():
    """Each charges the rooms that the other has relayed to one account, so each evicts others."""
    net = Network(loss=0)
    net.alter = without_news
    servers = [net.add_server(cache_max_bytes=SMALL_BYTES, ports=[3511]) for _ in range(2)]
    net.link_all()
    net.run(30)
    draws = random.Random(1)

    for _ in range(1700):
        user = draws.randrange(10)
        room = named(str(user))
        net.publish(servers[user % 2].endpoints, size=554, sender=user, subcluster_id=room)
        net.run(0.2)
    net.run(10)

    first, second = (server.identities[0] for server in servers)
    assert set(first.held()) != set(second.held())
    assert summary_of(first) == summary_of(second)
