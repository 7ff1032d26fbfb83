"""The bytes that a node relays for each peer, and that peer's last partner."""

import pytest

from srpnode.cli import busiest
from srpnode.cli.formatting import console
from srpnode.core import codec, node
from srpnode.daemon.commands.explain import explain
from srpnode.daemon.node.peer_table import PeerTable
from tests.core import cost
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_PORT,
    SUB,
    Peer,
    World,
    named,
    only,
    with_cookie,
)

NOTHING = {"bytes": 0, "cacheBytes": 0, "partner": None, "relayedAge": None}


def table_of(world, identity="a"):
    return PeerTable(identity, NODE_PORT, world.node.ask)


def traffic_of(world, peer):
    world.tick()  # commands of this world do not move its clock
    (row,) = table_of(world).find(address=peer.address, with_traffic=True)
    return row["traffic"]


def pair_of(world, a, b):
    world.tick()
    return explain([table_of(world)], [a.address, b.address])["pair"]


def test_a_stream_counts_for_its_sender_and_names_the_partner():
    world = World()
    a, b, c = world.connect_many(3, subcluster=SUB)
    first, last = a.stream(b.peer_id, bytes(100)), a.stream(c.peer_id, bytes(900))

    world.send(a, first)
    world.send(a, last)
    world.pass_time(3)

    partner = {"peerId": c.peer_id.hex(), "address": c.address, "port": c.port}
    relayed = {"bytes": len(first + last), "partner": partner, "relayedAge": 3}
    assert traffic_of(world, a) == NOTHING | relayed
    assert traffic_of(world, b) == NOTHING


def test_a_publish_counts_once_for_each_copy_and_a_duplicate_not_at_all():
    world = World()
    a, b, *_ = world.connect_many(4, subcluster=SUB)

    copies = only(world.send(a, a.publish(bytes(500))), codec.PUBLISH)
    world.send(b, a.publish(bytes(500)))

    assert len(copies) == 3
    assert traffic_of(world, a)["bytes"] == sum(len(copy.data) for copy in copies)
    assert [row["address"] for row in table_of(world).find_busy()] == [a.address]


@pytest.mark.parametrize("way", ["join", "join with cookie", "page", "query", "summary"])
def test_cached_packets_count_for_their_receiver(way):
    world = World(separate_rooms=way != "summary")
    source = world.prove(Peer("192.0.2.1", subcluster=SUB))
    for number in range(5):
        world.send(source, source.publish(bytes([number]) * 900))
    visitor = world.connect(Peer("198.51.100.1"))
    visitor.subcluster = SUB
    (pong,) = only(world.send(visitor, visitor.ping()), codec.PONG)
    wanted = bytes(16) + b"\xff" * 8 + bytes(4)
    page = codec.encode(
        codec.SYNC, cluster_id=CLUSTER, subcluster_id=SUB, usr1=b"\1", message=wanted
    )
    requests = {
        "join": visitor.join(),
        "join with cookie": with_cookie(visitor.join(), pong),
        "page": with_cookie(page, pong),
        "query": visitor.query(codec.sha256(bytes(900)), named("question"), world.wall_ms),
        "summary": visitor.summary([]),
    }

    world.send(visitor, requests[way])
    world.advance(5)

    fetched = sum(len(each.data) for each in only(visitor.received, codec.PUBLISH, codec.QUERY))
    assert fetched > 900
    assert traffic_of(world, visitor) == NOTHING | {"cacheBytes": fetched}
    assert [row["address"] for row in table_of(world).find_busy()] == [visitor.address]


def test_dropped_streams_do_not_count():
    world = World(address_out_bytes_per_second=20_000)
    a, b = world.connect_many(2)

    world.send(a, a.stream(named("nobody"), bytes(1000)))
    sent = [each for _ in range(200) for each in world.send(a, a.stream(b.peer_id, bytes(1000)))]

    streams = only(sent, codec.STREAM)
    assert 0 < len(streams) < 200
    assert traffic_of(world, a)["bytes"] == sum(len(each.data) for each in streams)


def test_a_newcomer_inherits_neither_the_figures_nor_the_partners_of_its_slot():
    world = World()
    a = world.connect(Peer("198.51.100.1"))
    gone = world.connect(Peer("198.51.100.2", alive=False))
    world.send(a, a.stream(gone.peer_id, b"hello"))
    world.send(gone, gone.stream(a.peer_id, b"hello"))
    world.advance(5 * KEEP_ALIVE)
    assert traffic_of(world, a)["partner"] is None

    newcomer = world.connect(Peer("198.51.100.3"))

    assert traffic_of(world, newcomer) == NOTHING
    assert traffic_of(world, a)["partner"] is None


def test_a_new_peer_id_at_the_same_endpoint_inherits_no_figures_or_partners():
    world = World()
    a, b = world.connect_many(2)
    world.send(a, a.stream(b.peer_id, b"hello"))
    world.send(b, b.stream(a.peer_id, b"hello"))
    world.advance(5)

    restarted = world.prove(Peer(b.address, b.port, peer_id=named("restarted")))
    world.send(restarted, restarted.connection_ping(), follow=True)

    assert traffic_of(world, restarted) == NOTHING
    assert traffic_of(world, a)["partner"] is None


@pytest.mark.parametrize("is_reversed", [False, True])
def test_a_relayed_pair_gets_the_fact_and_later_the_forecast_again(is_reversed):
    world = World()
    a, b, other = world.connect_many(3, subcluster=SUB)
    world.send(a, a.stream(b.peer_id, b"hello"))
    asked = (b, a) if is_reversed else (a, b)

    world.advance(5)
    recent = pair_of(world, *asked)
    world.advance(60)
    later = pair_of(world, *asked)

    assert (recent["path"], recent["relayedAge"]) == ("direct", pytest.approx(5, abs=0.1))
    assert "relayed a packet between them" in recent["findings"][0]["text"]
    assert "expect" not in recent["findings"][0]["text"]
    assert "They can expect a direct path" in later["findings"][0]["text"]
    assert pair_of(world, a, other)["relayedAge"] is None


def test_only_a_question_for_them_gets_the_figures():
    world = World()
    a, b = world.connect_many(2)
    before = list(table_of(world).find()), world.node.peers()

    world.send(a, a.stream(b.peer_id, b"hello"))

    assert (list(table_of(world).find()), world.node.peers()) == before


def test_the_busiest_are_summed_by_id_and_address_and_servers_stand_apart():
    def row(name, address, size, **more):
        return {"peerId": name, "address": address, "bytes": size, "cacheBytes": 0, **more}

    small = [row(f"small {i}", "192.0.2.9", 1) for i in range(30)]
    server = row("server", "203.0.113.1", 999, server="node.example.org")
    rows = [row("x", "192.0.2.1", 60), row("y", "192.0.2.2", 100), *small, server]
    rows += [row("x", "192.0.2.1", 60), row("x", "192.0.2.3", 5)]

    ranked = busiest.rank(rows, shows_all=False)

    assert [each["bytes"] for each in ranked["peers"]] == [120, 100, 5] + [1] * 17
    assert ranked["servers"] == [server]
    assert len(busiest.rank(rows, shows_all=True)["peers"]) == 33


def test_readers_of_the_cache_have_their_own_ranking_and_the_totals_end_the_text():
    def row(address, relayed, cached, **more):
        about = {"peerId": "ab", "address": address, "gateway": False, "subject": None}
        return about | {"bytes": relayed, "cacheBytes": cached} | more

    rows = [row("192.0.2.1", 7, 0), row("192.0.2.2", 0, 30), *2 * [row("192.0.2.3", 0, 20)]]
    rows += [row("192.0.2.4", 9, 0, server="this one"), row("192.0.2.5", 0, 8, server="far")]
    totals = {"sentBytes": 900, "cachePackets": 4, "gatewayBytes": 500, "bypassBytes": 700}

    with console.capture() as captured:
        console.print(busiest.text(busiest.rank(rows, shows_all=False) | {"totals": totals}))

    lines = [" ".join(line.split()) for line in captured.get().splitlines()]
    assert [line for line in lines if "192.0.2." in line] == [
        "7 B 192.0.2.1 ab UDP -",
        "40 B 192.0.2.3 ab UDP -",
        "30 B 192.0.2.2 ab UDP -",
        "0 B 192.0.2.5 ab far 8 B",
    ]
    assert lines[-4:] == [
        "total 900 B",
        "cache 4 packets to peers and other identities",
        "gateway 500 B to pages and TCP clients",
        "bypass 700 B through the gateway, past the node",
    ]


def test_the_busy_ones_of_100_000_peers_are_read_in_bounded_steps():
    size = cost.Size(100_000, 0)
    world = cost.world_of(size)
    senders = [cost.peer_at(i, size.peers) for i in (*range(200), 99_999)]
    for sender in senders:
        world.send(sender, sender.stream(cost.peer_at(500, size.peers).peer_id, b"hello"))
    steps = []

    def ask(kind, data):
        more, answer = world.node.ask(kind, data)
        steps.append(len(node.unpack_peers(answer)))
        return more, answer

    rows = list(PeerTable("a", NODE_PORT, ask).find_busy())

    assert [row["address"] for row in rows] == [sender.address for sender in senders]
    assert len(steps) >= size.peers / 1024
    assert max(steps) == 64
