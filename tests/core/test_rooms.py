"""The cache by room: pages, fair eviction, and peers that only know summaries."""

import itertools
import json
from pathlib import Path

import pytest

from srpnode.core import codec, node
from tests.core.pair import Pair
from tests.core.syncing import got
from tests.support.core import inside
from tests.support.core.shelf import Shelved
from tests.support.core.world import CLUSTER, SUB, Peer, World, client, named, only, with_cookie

VECTORS = json.loads((Path(__file__).parents[1] / "policy" / "rooms.json").read_text())


def fill(world, count, room=SUB, address="192.0.2.1"):
    """Returns the packet IDs. Without a room, each packet has its own."""
    source = world.prove(Peer(address))
    ids = [named(f"{address} {room} {i}") for i in range(count)]
    for each in ids:
        fields = {"packet_id": each, "subcluster_id": room or each}
        world.send(source, source.publish(bytes(900), hops=16, **fields))
    return ids


def signed(world, peer, datagram):
    return with_cookie(datagram, only(world.send(peer, peer.ping()), codec.PONG)[0])


def request(message=bytes(16) + b"\xff" * 8 + bytes(4)):
    return codec.encode(
        codec.SYNC, cluster_id=CLUSTER, subcluster_id=SUB, usr1=b"\1", message=message
    )


def shift_cursor(message, offset):
    """The vectors number packets from 1, but each core adds an offset of its own."""
    number = int.from_bytes(message[12:16])
    return message[:12] + (number and (number + offset) % 2**32).to_bytes(4) + message[16:]


@pytest.mark.parametrize("row", VECTORS["pages"], ids=lambda row: row["name"])
def test_a_request_is_served_as_the_vectors_say(row):
    world = client()
    peer = world.prove(Peer("198.51.100.7"))
    ids = [bytes([i + 1]) * 32 for i in range(VECTORS["stored"])]
    for each in ids:
        world.send(peer, peer.publish(b"x", packet_id=each, subcluster_id=SUB, hops=16))
    (first_page,) = world.send(peer, signed(world, peer, request(bytes(28))))
    offset = int.from_bytes(first_page.frame["message"][12:16]) - 64
    message = shift_cursor(bytes.fromhex(row["request"]), offset)

    *_, listing = world.send(peer, signed(world, peer, request(message)))

    assert got(peer) == [ids[i] for i in row["sent"]]
    tags = b"".join(each[:8] for each in ids[slice(*row["listed"])])
    assert listing.frame["message"] == shift_cursor(bytes.fromhex(row["head"]), offset) + tags


@pytest.mark.parametrize("row", VECTORS["evictions"], ids=lambda row: row["name"])
def test_a_client_evicts_as_the_vectors_say(row):
    world = client(cache_max_bytes=row["cacheBytes"], event_bytes=1 << 20)
    for room in row["own"]:
        world.node.join(CLUSTER, named(room))
    ids = {room: set(fill(world, count, named(room))) for room, count in row["arrivals"]}
    assert [room for room in ids if ids[room] <= set(inside.packets(world.node))] == row["whole"]


@pytest.mark.parametrize("is_client", [False, True])
@pytest.mark.parametrize(
    "row", VECTORS["lastCopies"], ids="{reason}, {members} members, {strangers} others".format_map
)
@pytest.mark.usefixtures("strangers")
def test_only_strangers_get_a_last_copy_and_only_of_an_expired_packet(row, is_client):
    server = Peer("203.0.113.1", 3511, cluster=None)
    world = (client if is_client else World)(cache_max_bytes=4096, siblings=(server,))
    world.connect(server)
    world.connect_many(row["members"], subcluster=SUB)
    strangers = world.connect_many(row["strangers"], network="192.0.2", cluster=named("other"))
    sender = world.prove(Peer("198.51.99.1", subcluster=SUB))
    world.send(sender, sender.publish(bytes(900), ttl=5000, packet_id=named("old")))

    sent = []
    for i in range(20 if row["reason"] == "evicted" else 0):
        sent += world.send(sender, sender.publish(bytes([i + 1]) * 900))
    sent += world.advance(10)

    copies = [item for item in only(sent, codec.PUBLISH) if item.frame["packet_id"] == named("old")]
    assert named("old") not in inside.packets(world.node)
    assert len(copies) == row["copies"]
    assert {item.to for item in copies} <= {peer.endpoint for peer in strangers}


@pytest.mark.parametrize("reason", ["forged", "summary", "denied_cluster"])
def test_a_bad_request_gets_no_response(reason):
    world = World()
    fill(world, 5)
    peer = world.prove(Peer("198.51.100.7"))
    datagram = request(b"short") if reason == "summary" else request()
    if reason != "forged":
        datagram = signed(world, peer, datagram)
    if reason == "denied_cluster":
        world.node.run_command(node.RULES, bytearray(node.pack_rules(denied=[CLUSTER])))
    before = world.counters()

    assert world.send(peer, datagram) == []
    assert world.drops(before) == {reason: 1}


@pytest.mark.parametrize("address", ["192.0.2.1", "198.51.100.66"])
@pytest.mark.usefixtures("strangers")
def test_a_large_room_loses_its_oldest_packets_and_a_small_one_none(address):
    world = World(cache_max_bytes=16_000_000, replicated_per_minute=0)
    small, large = fill(world, 100), fill(world, 37_000, named("40 MB"), address)
    assert list(inside.packets(world.node)) == small + large[100 - world.cached() :]
    inside.check(world.node)


def test_a_gauge_tells_at_what_age_packets_are_evicted():
    world = World(cache_max_bytes=65_536)
    fill(world, 50, room=None)
    assert world.node.gauges()["cache_eviction_age_s"] == 0
    world.pass_time(17 * 60)

    fill(world, 20, room=None, address="192.0.2.2")

    assert world.node.gauges()["cache_eviction_age_s"] == 17 * 60


def test_the_age_of_evictions_is_zero_only_when_they_have_stopped():
    world = World(cache_max_bytes=4096)
    fill(world, 5)
    assert world.node.gauges()["cache_eviction_age_s"] == 1

    world.advance(301)

    assert world.node.gauges()["cache_eviction_age_s"] == 0


def test_many_rooms_gain_an_address_no_larger_share():
    world = World(replicated_per_minute=0)
    honest = fill(world, 350)  # of about 900 places
    fill(world, 3000, None, "198.51.100.66")
    assert set(honest) <= set(inside.packets(world.node))
    inside.check(world.node)


def crowded(**settings):
    """A node whose cache is full of small rooms, each of another address."""
    world = World(cache_max_bytes=4_000_000, peers=2048, replicated_per_minute=0, **settings)
    for i in range(1000):
        fill(world, 4, named(f"{i}"), f"11.{i // 250}.{i % 250}.1")
    assert world.count("cache_ejected") > 0
    return world


@pytest.mark.full
@pytest.mark.usefixtures("strangers")
def test_a_new_room_keeps_its_packets_among_many_smaller_old_ones():
    world = crowded()
    new = fill(world, 20)
    fill(world, 4000, named("large"), "198.51.100.66")
    assert set(new) <= set(inside.packets(world.node))
    inside.check(world.node)


@pytest.mark.full
@pytest.mark.parametrize(("others", "least", "most"), [(1, 0, 40), (3, 1700, 1900)])
@pytest.mark.usefixtures("strangers")
def test_rooms_from_other_servers_get_their_part_of_a_full_cache(others, least, most):
    """Half of it with a second server. One address gains nothing through our second identity."""
    world = crowded(siblings=tuple(Peer(f"203.0.113.{i + 6}", 3511) for i in range(others)))
    direct, sibling = fill(world, 20), world.prove(Peer("203.0.113.6", 3511))
    relayed = [named(f"relayed {i}") for i in range(4000)]

    for each in relayed:
        world.send(sibling, sibling.publish(bytes(900), packet_id=each, subcluster_id=each))

    held = set(inside.packets(world.node))
    assert set(direct) <= held
    assert least <= len(held.intersection(relayed)) <= most
    inside.check(world.node)


@pytest.mark.parametrize("invented", [False, True])
def test_a_restart_keeps_the_share_of_each_address(invented):
    old = Shelved(replicated_per_minute=0)
    honest = [each for i in range(7) for each in fill(old, 100, named(f"{i}"), f"192.0.2.{i + 1}")]
    fill(old, 1000, None if invented else named("large"), "198.51.100.66")
    old.shelf.commit()
    new = Shelved(old.shelf, replicated_per_minute=0)
    assert new.cached() == old.cached()

    fill(new, 1000, named("another large one"), "198.51.100.67")

    assert set(honest) <= set(inside.packets(new.node))
    inside.check(new.node)


def test_the_cache_forgets_a_packet_that_the_application_has_no_room_for():
    world = client(event_bytes=4096)
    ids = fill(world, 10)
    assert list(inside.packets(world.node)) == ids[: world.count("delivered")] != ids
    inside.check(world.node)


def test_a_peer_without_pages_gets_each_room_when_it_joins():
    world = World(cache_max_bytes=16_000_000, replicated_per_minute=0)
    fill(world, 3000, None)
    first, later = fill(world, 20), fill(world, 20, named("later"))
    peer = world.connect(Peer("198.51.100.7"))

    for peer.subcluster in (SUB, named("later")):
        world.send(peer, peer.join())
        world.advance(0.2)

    assert got(peer) == first + later


@pytest.mark.parametrize(("has_cookie", "least", "most"), [(True, 1500, 1500), (False, 511, 560)])
def test_only_a_join_with_our_cookie_waives_the_rate_limit(has_cookie, least, most):
    world = World(cache_max_bytes=4_000_000, replicated_per_minute=0)
    fill(world, 1500)
    peer = world.prove(Peer("198.51.100.7", subcluster=SUB))
    world.send(peer, signed(world, peer, peer.join()) if has_cookie else peer.join())
    world.advance(5)
    assert least <= len(got(peer)) <= most


@pytest.mark.usefixtures("strangers")
def test_any_number_of_lacking_ranges_fits_into_one_job():
    world = World(cache_max_bytes=16_000_000, replicated_per_minute=0, sync_per_minute=0)
    ids = fill(world, 3000)
    peer = world.connect(Peer("198.51.100.7", subcluster=SUB))
    for prefix in [*"0123456789abcdef", ""]:
        world.send(peer, peer.summary([], prefix))
    world.advance(10)
    assert set(got(peer)) == set(ids)
    assert world.count("drop_sync_jobs") == world.node.gauges()["sync_jobs"] == 0


@pytest.mark.parametrize("lost", [(), range(300, 320)])
def test_a_comparison_between_nodes_brings_all_packets(lost):
    pair, publishes = Pair(), itertools.count()
    pair.put(pair.one, [b"%d" % i for i in range(900)])
    pair.is_lost = lambda item: item.frame["type"] == codec.PUBLISH and next(publishes) in lost

    pair.advance(40 if lost else 10, step=0.1)

    assert pair.two.cached() == 900


@pytest.mark.parametrize("after_s", [1, 2])
@pytest.mark.parametrize("side", [0, 1])
def test_a_sync_is_complete_although_one_node_lists_the_other_late(side, after_s):
    """A daemon first has to learn the other's peer ID. Until then, the other is a stranger."""
    pair = Pair()
    pair.put(pair.one, [b"%d" % i for i in range(900)])
    late, other = pair.worlds[side].node, pair.at[1 - side]
    entry = node.pack_bootstrap(*other.endpoint, other.peer_id)
    assert late.run_command(node.REMOVE_BOOTSTRAP, bytearray(entry)) == 0
    pair.advance(after_s)

    assert late.run_command(node.ADD_BOOTSTRAP, bytearray(entry)) == 0
    pair.advance(10, step=0.1)

    assert pair.two.cached() == 900


def test_a_node_that_is_still_sending_starts_no_second_comparison():
    pair = Pair()
    pair.put(pair.one, [b"%d" % i for i in range(900)])

    pair.advance(10, step=0.1)

    assert pair.two.cached() == 900
    assert (pair.one.count("syncs_started"), pair.one.count("sync_packets")) == (1, 900)
