"""A node serves cluster IDs of 1 to 32 bytes. Rules and applications see them padded with zeros."""

from dataclasses import replace

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec, node
from srpnode.core.access_settings import AccessSettings
from tests.core.syncing import got
from tests.support.core import inside
from tests.support.core.applications import Host
from tests.support.core.archived import ArchivedWorld
from tests.support.core.private import SHOP, Holder, mint, private, verdicts
from tests.support.core.shelf import core_of
from tests.support.core.world import CLUSTER, START_MS, SUB, Peer, World, client, named, only

TEST = b"TEST"
PADDED = TEST.ljust(32, b"\0")
ZEROS = bytes(32)
SPELLINGS = [TEST, PADDED[:31], PADDED]
each_spelling = pytest.mark.parametrize("cluster", SPELLINGS, ids=len)


def application(cluster=PADDED, **limits):
    return Application("test", cluster_id=cluster.hex(), **limits)


def join(world, number, cluster):
    peer = world.prove(Peer(f"198.51.{number}.1", cluster=cluster, subcluster=SUB))
    world.send(peer, peer.join())
    return peer


def publish(world, cluster, text=b"news"):
    peer = world.prove(Peer("192.0.2.1", cluster=cluster, subcluster=SUB))
    world.send(peer, peer.publish(text))
    return codec.sha256(text)


def is_served(world, cluster):
    """Whether joins, publishes and streams of a cluster pass. All three must agree."""
    first, second = join(world, 1, cluster), join(world, 2, cluster)
    publish(world, cluster)
    streamed = world.send(first, first.stream(second.peer_id, b"hello"))
    (answer,) = {bool(world.known(first)["clusters"]), bool(world.cached()), bool(streamed)}
    return answer


@pytest.mark.parametrize("cluster", [b"x", TEST, CLUSTER[:31], bytes(2), bytes(31)], ids=len)
def test_members_meet_and_get_packets_with_their_own_cluster_id(cluster):
    world = World()
    first = join(world, 1, cluster)
    cached = publish(world, cluster, b"cached")
    second = join(world, 2, cluster)
    world.advance(2)

    assert got(first) == got(second) == [cached]
    for peer in (first, second):
        (intro, *_) = only(peer.received, codec.INTRO)
        assert (intro.frame["cluster_id"], intro.frame["subcluster_id"]) == (cluster, SUB)
    assert set(world.known(first)["clusters"]) == {(cluster + ZEROS)[:8].hex(), SUB[:8].hex()}
    inside.check(world.node)


@pytest.mark.usefixtures("strangers")
def test_a_summary_brings_the_packets_that_a_member_lacks():
    world = World()
    packet_id = publish(world, TEST)
    member = join(world, 1, TEST)
    world.advance(5)
    member.received.clear()
    for prefix in ("", packet_id.hex()[0]):
        world.send(member, member.summary([], prefix, wall_ms=world.wall_ms))
    world.advance(5)
    assert packet_id in got(member)


def test_each_spelling_has_rooms_of_its_own():
    world = World()
    ids = [publish(world, cluster, b"for " + cluster) for cluster in SPELLINGS]
    members = [join(world, number, cluster) for number, cluster in enumerate(SPELLINGS)]
    world.advance(2)
    assert [got(member) for member in members] == [[each] for each in ids]


@each_spelling
@pytest.mark.parametrize("rule", [PADDED, PADDED[:8]], ids=len)
def test_a_rule_matches_every_spelling(cluster, rule):
    assert is_served(World(rules=node.pack_rules(clusters=[rule], clusters_allow=True)), cluster)
    assert not is_served(World(rules=node.pack_rules(denied=[rule])), cluster)


@pytest.mark.parametrize(
    ("allowed", "cluster"),
    [
        (CLUSTER, CLUSTER[:31]),
        (CLUSTER[:8], CLUSTER[:7]),
        (PADDED, b"TES"),
        (PADDED, b"TEST\1"),
        (TEST + b"\0\x20" + SUB[:26], TEST),  # the bytes that follow in the datagram
        (CLUSTER, bytes(2)),
    ],
    ids=lambda value: value[:8].hex(),
)
def test_an_allow_list_refuses_other_short_ids(allowed, cluster):
    world = World(rules=node.pack_rules(clusters=[allowed], clusters_allow=True))
    assert not is_served(world, cluster)


@pytest.mark.parametrize(
    ("confined", "cluster", "is_admitted"),
    [(PADDED, TEST, True), (CLUSTER, CLUSTER[:31], False), (ZEROS, bytes(2), True)],
)
def test_a_token_is_confined_to_the_padded_id(confined, cluster, is_admitted):
    world = private(AccessSettings(issuers=(replace(SHOP, clusters=frozenset([confined])),)))
    peer = world.prove(Holder("192.0.2.1", token=mint(), cluster=cluster))
    world.send(peer, peer.join())
    world.send(peer, peer.publish(b"own"))
    world.send(peer, peer.publish(b"of no cluster", cluster_id=None))
    assert bool(world.known(peer)["clusters"]) == is_admitted
    assert world.cached() == is_admitted


def test_a_confined_token_gets_no_answer_from_another_short_id():
    world = private(AccessSettings(issuers=(replace(SHOP, clusters=frozenset([PADDED])),)))
    own, foreign = publish(world, TEST, b"own"), publish(world, b"TES", b"foreign")
    peer = world.prove(Holder("192.0.2.2", token=mint(), cluster=TEST))
    assert world.send(peer, peer.query(own, named("first"), START_MS))
    assert not world.send(peer, peer.query(foreign, named("second"), START_MS))


def test_a_private_node_wants_a_token_for_a_short_id():
    world, peer = private(), Holder("192.0.2.1", cluster=TEST)
    assert verdicts(world.send(peer, peer.join(), follow=True)) == ["token_missing"]
    assert world.view(peer) is None


@each_spelling
def test_the_peer_limit_counts_all_spellings_together(cluster):
    host = Host(application(peers=2))
    join(host, 1, TEST), join(host, 2, PADDED)
    assert not host.known(join(host, 3, cluster))["clusters"]
    assert (host.usage()["test"]["peers"], host.usage()["test"]["dropped"]) == (2, 1)


def test_bandwidth_counts_all_spellings_together():
    host = Host(application(bytes_per_second=10_000))
    sender, receiver = join(host, 1, TEST), join(host, 2, PADDED)
    for cluster in SPELLINGS * 30:
        host.send(sender, replace(sender, cluster=cluster).stream(receiver.peer_id, bytes(800)))
    assert 9000 < host.usage()["test"]["out_bytes"] < 12_000


def test_cache_bytes_count_all_spellings_together():
    server = ArchivedWorld(application(cache_bytes=20_000))
    for number, cluster in enumerate(SPELLINGS * 30):
        publish(server, cluster, bytes([number]) * 800)
    assert 15 <= len(server.list_stored()) <= 20_000 // 800


def test_a_single_zero_byte_is_no_cluster_but_more_zeros_are_one():
    host = Host(application(ZEROS))
    for number, cluster in enumerate([b"\0", bytes(2), ZEROS]):
        join(host, number, cluster)
    assert host.count("drop_cluster_id") == 1
    assert host.usage()["test"]["peers"] == 2


@pytest.mark.parametrize(("purged", "count"), [(PADDED, 3), (ZEROS, 1)])
def test_a_purge_takes_every_spelling_and_nothing_else(purged, count):
    world = World()
    for cluster in (*SPELLINGS, b"TES", b"\0", bytes(2)):
        publish(world, cluster, b"for " + cluster)
    assert core_of(world.node).forget(purged, SUB, 0) == count
    assert world.cached() == 6 - count


def test_packets_are_retained_and_survive_a_restart():
    server = ArchivedWorld(application(cache_retention="7d"), on_disk=True)
    old = publish(server, TEST)

    server.restart(86_400)
    member = join(server, 1, TEST)
    server.advance(3)

    assert got(member) == [old]


def test_our_own_client_takes_no_short_id_for_its_padded_one():
    introducer = Peer("203.0.113.9", cluster=TEST, subcluster=SUB)
    world = client(siblings=(introducer,))
    world.node.join(PADDED, SUB)
    world.advance(1)
    stranger, before = Peer("198.51.100.1", cluster=TEST, subcluster=SUB), world.counters()

    world.send(introducer, introducer.intro(stranger, wall_ms=world.wall_ms))
    world.send(world.prove(stranger), stranger.join())
    world.send(stranger, stranger.connection_ping())

    assert world.drops(before) == {"claim": 1, "cluster_id": 1}
    assert not world.known(stranger)["clusters"]
