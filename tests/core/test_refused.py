"""A node that serves only listed clusters tells a refused peer nothing about them."""

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec, node
from tests.core.joins import join
from tests.support.core.applications import Host
from tests.support.core.world import CLUSTER, KEEP_ALIVE, SUB, Peer, World, named, only

pytestmark = pytest.mark.usefixtures("strangers")

PACKET_ID = codec.sha256(b"secret")
BLOCKED = "203.0.113.99", 32, False


def closed(**settings):
    return World(rules=node.pack_rules(clusters=[CLUSTER], clusters_allow=True), **settings)


def connect_stranger(world, is_refused):
    stranger = world.connect(Peer("192.0.2.7", cluster=None, subcluster=SUB))
    if is_refused:
        stranger.cluster = named("other")
        world.send(stranger, stranger.join())
        stranger.cluster = None
    return stranger


def overhear(world, stranger):
    """The types of packet that a stranger gets from a member's room, by all ways."""
    member = world.connect(Peer("198.51.100.7", subcluster=SUB))
    world.send(member, member.join())
    world.send(member, member.publish(b"secret"))
    world.send(stranger, stranger.summary([], wall_ms=world.wall_ms))
    world.send(stranger, stranger.query(PACKET_ID, named("question"), world.wall_ms))
    world.advance(1)
    return {item.type for item in stranger.received if item.frame["cluster_id"] == CLUSTER}


@pytest.mark.parametrize("keep_alives", [0, 20])
def test_a_refused_peer_gets_no_introduction_publish_or_cached_packet(keep_alives):
    world = closed()
    stranger = connect_stranger(world, is_refused=True)
    world.advance(keep_alives * KEEP_ALIVE)

    assert overhear(world, stranger) == set()
    pong, *others = world.send(stranger, stranger.connection_ping()) + world.advance(10)
    assert pong.type == codec.PONG
    assert [item for item in only(others, codec.SYNC) if item.to == stranger.endpoint] == []


def test_a_peer_whose_join_has_not_arrived_is_served_like_a_member():
    world = closed()

    heard = overhear(world, connect_stranger(world, is_refused=False))

    assert heard == {codec.INTRO, codec.PUBLISH, codec.QUERY}


def test_a_peer_whose_join_has_not_arrived_gets_the_publishes_of_a_linked_server():
    linked = Peer("203.0.113.6", 3511, subcluster=SUB)
    world = closed(siblings=(linked,))
    world.advance(1)
    members = world.connect_many(2, cluster=None)

    sent = world.send(linked, linked.publish(b"secret", hops=2))

    assert {item.to for item in only(sent, codec.PUBLISH)} == {peer.endpoint for peer in members}


@pytest.mark.parametrize("former_cluster", [None, named("other")])
def test_cached_packets_wait_for_a_listed_join(former_cluster):
    world = World()
    peer = world.connect(Peer("192.0.2.7", cluster=former_cluster, subcluster=SUB))
    world.node.set_rules(clusters=[CLUSTER], clusters_allow=True)
    writer = world.connect(Peer("198.51.100.7", subcluster=SUB))
    world.send(writer, writer.publish(b"secret"))
    peer.received.clear()  # it has carried the live publish
    world.send(peer, peer.summary([]))
    world.advance(5)
    assert only(peer.received, codec.PUBLISH) == []

    peer.cluster = CLUSTER
    world.send(peer, peer.join())
    world.advance(1)

    assert len(only(peer.received, codec.PUBLISH)) == 1


def test_a_reload_shuts_out_a_former_member_at_its_next_join():
    world = World()
    stranger = world.connect(Peer("192.0.2.7", cluster=named("other"), subcluster=SUB))
    world.node.set_rules(clusters=[CLUSTER], clusters_allow=True)

    world.send(stranger, stranger.join())

    stranger.cluster = None
    assert overhear(world, stranger) == set()


@pytest.mark.parametrize(
    ("change", "is_served"),
    [
        ({"clusters": [CLUSTER, named("other")]}, True),
        ({"clusters": [], "clusters_allow": False}, True),
        ({"denied": [named("third")]}, False),
        ({}, False),
    ],
)
def test_only_rules_that_allow_more_end_a_refusal_before_the_next_join(change, is_served):
    world = closed()
    peer = connect_stranger(world, is_refused=True)

    world.node.set_rules(BLOCKED, **{"clusters": [CLUSTER], "clusters_allow": True} | change)

    assert (codec.INTRO in overhear(world, peer)) == is_served


def test_an_open_node_that_denies_one_cluster_keeps_its_peers_as_carriers():
    world = World(rules=node.pack_rules(denied=[named("other")]))

    assert codec.PUBLISH in overhear(world, connect_stranger(world, is_refused=True))


def test_a_refused_peer_meets_the_members_as_soon_as_it_joins_a_listed_cluster():
    world = closed()
    peer = connect_stranger(world, is_refused=True)
    member = world.connect(Peer("198.51.100.7", subcluster=SUB))
    peer.cluster = CLUSTER

    assert join(world, peer) == [member.endpoint]
    assert only(world.send(member, member.publish(b"secret")), codec.PUBLISH)


@pytest.mark.parametrize("uptime_s", [0, 2])
@pytest.mark.parametrize(
    "change",
    [{}, {"denied": [named("third")]}, {"denied": [named("third")[:8]]}],
    ids=["address", "cluster", "short ID"],
)
def test_a_block_spares_a_member_although_another_of_its_clusters_is_refused(uptime_s, change):
    world = closed()
    world.advance(uptime_s)
    member = world.connect(Peer("198.51.100.7", subcluster=SUB))
    world.send(member, member.publish(b"secret"))
    world.send(member, Peer(member.address, cluster=named("other")).join())
    world.node.set_rules(BLOCKED, clusters=[CLUSTER], clusters_allow=True, **change)

    sent = world.send(member, member.query(PACKET_ID, named("question"), world.wall_ms))

    assert only(sent, codec.QUERY)


@pytest.mark.parametrize("listed", [CLUSTER, CLUSTER[:8], SUB[:8]], ids=["whole", "short", "room"])
def test_a_member_that_a_new_list_names_needs_no_further_join(listed):
    world = World()
    member = world.connect(Peer("192.0.2.7", subcluster=SUB))
    world.node.set_rules(clusters=[listed], clusters_allow=True)

    world.send(member, Peer(member.address, cluster=named("other")).join())

    member.cluster = None  # the rules would refuse a query that names only an unlisted cluster
    assert codec.QUERY in overhear(world, member)


@pytest.mark.parametrize("keep_alives", [0, 40])
@pytest.mark.parametrize("denied", [named("other"), named("other")[:8]], ids=["whole", "short"])
def test_retained_packets_do_not_keep_a_blocked_peer_listening(denied, keep_alives):
    host = Host(Application("other", cache_retention="7d"))
    host.publish("other", 1, size=100, subcluster_id=SUB)
    host.pass_time(86_400)
    host.advance(200)
    peer = host.join("other", 1)
    host.node.set_rules(clusters=[CLUSTER, named("other")], clusters_allow=True, denied=[denied])

    host.send(peer, peer.join())
    host.advance(keep_alives * KEEP_ALIVE)

    peer.cluster = None
    assert overhear(host, peer) == set()


@pytest.mark.parametrize("is_blocked", [False, True])
def test_a_block_tells_apart_cluster_ids_that_begin_alike(is_blocked):
    """Socket 0.5.4 takes a name as the ID, such as com.example.chat and com.example.game."""
    similar = CLUSTER[:8] + b"x" * 24
    world = World()
    peer = world.connect(Peer("192.0.2.7", cluster=similar if is_blocked else CLUSTER))
    world.node.set_rules(clusters=[CLUSTER, similar], clusters_allow=True, denied=[similar])

    world.send(peer, Peer(peer.address, cluster=similar).join())

    peer.cluster = None
    assert (codec.QUERY not in overhear(world, peer)) == is_blocked


def test_a_new_peer_at_the_same_endpoint_inherits_no_refusal():
    world = closed()
    refused = connect_stranger(world, is_refused=True)
    world.advance(3)

    successor = world.prove(Peer(refused.address, cluster=None, peer_id=named("successor")))
    world.send(successor, successor.connection_ping(), follow=True)

    assert overhear(world, successor) == {codec.INTRO, codec.PUBLISH, codec.QUERY}


def test_former_members_get_none_of_each_others_queries():
    world = World()
    asker, roommate = world.connect_many(2, cluster=named("other"), subcluster=SUB)
    world.node.set_rules(clusters=[CLUSTER], clusters_allow=True)
    for peer in asker, roommate:
        world.send(peer, peer.join())

    query = codec.encode(codec.QUERY, hops=1, usr3=named("question"), usr4=b"1", message=b"{}")

    assert world.send(asker, query) == []
