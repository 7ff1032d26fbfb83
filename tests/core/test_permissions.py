"""Which addresses and clusters a node serves, by its rules and by a peer's token."""

from dataclasses import replace

import pytest

from srpnode.core import codec, node, tokens
from srpnode.core.access_settings import AccessSettings, Issuer
from tests.support.core import inside
from tests.support.core.private import (
    NEW,
    NOW_S,
    OLD,
    SERVER,
    SHOP,
    Holder,
    challenge,
    mint,
    private,
)
from tests.support.core.world import CLUSTER, START_MS, SUB, Peer, World, named, number, only

pytestmark = pytest.mark.usefixtures("both_modes")

OTHER = named("other")
OPTIONAL = AccessSettings(issuers=(SHOP,))
LIST = {"clusters": [CLUSTER], "clusters_allow": True}


def is_accepted(world, peer, **fields):
    """Whether the node takes a new publish of this peer."""
    before = world.cached()
    world.send(peer, peer.publish(b"%d" % world.count("in_datagrams"), **fields))
    return world.cached() > before


@pytest.mark.parametrize(
    ("prefix", "answered"),
    [
        (("0.0.0.0", 0), {"2001:db8::7", "2001:db9::7"}),
        (("::", 0), {"198.51.100.7"}),
        (("2001:db8::", 32), {"198.51.100.7", "2001:db9::7"}),
    ],
    ids=["all IPv4", "all IPv6", "one IPv6 prefix"],
)
def test_a_prefix_applies_to_its_own_address_family(prefix, answered):
    world = World(rules=node.pack_rules([(*prefix, False)]))
    peers = Peer("198.51.100.7"), Peer("2001:db8::7"), Peer("2001:db9::7")

    assert {peer.address for peer in peers if world.send(peer, peer.ping())} == answered


@pytest.mark.parametrize(
    ("denied", "room", "is_served"),
    [
        (CLUSTER[:8], SUB, False),
        (SUB[:8], SUB, False),
        (OTHER[:8], SUB, True),
        (SUB[:8], SUB[:20], True),
        (SUB, SUB, True),
        (CLUSTER[:8] + bytes(24), SUB, True),
    ],
    ids=["short cluster", "short room", "other", "short name", "whole room", "same beginning"],
)
def test_a_short_rule_matches_a_cluster_or_a_room_and_a_whole_one_its_cluster(
    denied, room, is_served
):
    world = World(rules=node.pack_rules(denied=[denied]))

    assert is_accepted(world, world.prove(Peer("198.51.100.7", subcluster=room))) == is_served


def test_a_packet_without_a_cluster_does_not_inherit_that_of_the_packet_before():
    world = World(rules=node.pack_rules(**LIST))
    peer = world.connect(Peer("198.51.100.7", subcluster=SUB))
    packets = peer.publish(b"listed"), peer.publish(b"unnamed", cluster_id=None)
    batch = [(data, number(peer.address), peer.port, 0) for data in packets]

    inside.receive_batch(world.node, batch, world.mono_us, world.wall_ms)

    assert (world.cached(), world.drops({})) == (1, {"denied_cluster": 1})


@pytest.mark.parametrize(("settings", "is_served"), [(OPTIONAL, True), (AccessSettings(), False)])
def test_a_linked_server_may_relay_unlisted_clusters_only_where_tokens_pass_the_list(
    settings, is_served
):
    world = private(settings, rules=node.pack_rules(**LIST), siblings=(SERVER,))
    world.advance(1)

    assert is_accepted(world, SERVER, cluster_id=OTHER) == is_served


@pytest.mark.parametrize(
    ("peer", "is_served"),
    [(Holder("192.0.2.1", token=mint()), True), (SERVER, True), (Holder("192.0.2.1"), False)],
    ids=["token", "linked server", "neither"],
)
def test_a_refused_join_shuts_out_neither_a_token_nor_a_linked_server(peer, is_served):
    world = private(OPTIONAL, rules=node.pack_rules(**LIST, denied=[OTHER]), siblings=(SERVER,))
    member = world.connect(Holder("198.51.100.1"))
    world.send(member, member.publish(b"secret"))
    world.send(world.prove(peer), replace(peer, cluster=OTHER).join())

    sent = world.send(peer, peer.query(codec.sha256(b"secret"), NEW, world.wall_ms))

    assert any(b"secret" in item.data for item in sent) == is_served


def confining():
    """A node with two issuers, each confined to its own cluster, and a peer of each."""
    issuers = replace(SHOP, clusters=frozenset([OLD])), Issuer("game", NEW, frozenset([NEW]))
    world = private(AccessSettings(issuers=issuers))
    token = tokens.derive(NEW, f"game:{NOW_S + 3600}:bob")
    ann = world.connect(Holder("192.0.2.1", token=mint(), cluster=OLD))
    return world, ann, world.connect(Holder("198.51.100.1", token=token, cluster=NEW))


def test_a_token_is_confined_to_the_clusters_of_its_own_issuer():
    world, ann, bob = confining()

    accepted = [
        [is_accepted(world, peer, cluster_id=cluster) for cluster in (OLD, NEW, None)]
        for peer in (ann, bob)
    ]

    assert accepted == [[True, False, False], [False, True, False]]


def test_a_confined_peer_reaches_a_peer_of_its_issuer_that_has_not_joined_here():
    world, ann, _ = confining()
    cat = world.prove(Holder("192.0.2.2", token=mint("cat")))

    assert [item.to for item in world.send(ann, ann.stream(cat.peer_id, b"x"))] == [cat.endpoint]


@pytest.mark.parametrize(("size", "reason"), [(32, "denied_cluster"), (31, "no_destination")])
def test_a_confined_peer_reaches_no_foreign_peer_by_a_whole_or_truncated_id(size, reason):
    world, ann, bob = confining()
    cat = world.connect(replace(bob, port=9001, peer_id=named("cat")[:31] + b"\0"))

    assert world.send(ann, ann.stream(cat.peer_id[:size], b"x")) == []
    assert world.drops({}) == {reason: 1}


def test_a_confined_peer_gets_no_relayed_answer_of_another_cluster():
    world, ann, _ = confining()
    other = world.connect(Holder("203.0.113.77", cluster=OLD))
    world.send(ann, ann.query(named("wanted"), named("question"), world.wall_ms))
    answers = [
        codec.encode(
            codec.QUERY, cluster_id=cluster, usr3=named("question"), usr4=b"2", message=b"x"
        )
        for cluster in (NEW, OLD)
    ]

    sent = [item for answer in answers for item in world.send(other, answer)]

    assert [(item.to, item.frame["cluster_id"]) for item in sent] == [(ann.endpoint, OLD)]


def test_a_denied_cluster_gets_no_relay():
    world = World()
    one, two = world.connect_many(2)

    world.node.set_rules(denied=[CLUSTER])

    assert world.send(one, one.stream(two.peer_id, b"x")) == []
    assert world.drops({}) == {"denied_cluster": 1}


@pytest.mark.parametrize(
    ("denied", "is_served"),
    [([], True), ([NEW], True), ([NEW, OTHER], False)],
    ids=["lifted", "replaced", "extended"],
)
def test_a_refusal_ends_with_the_block_that_caused_it(denied, is_served):
    listed = {"clusters": [CLUSTER, OTHER], "clusters_allow": True}
    world = World(rules=node.pack_rules(**listed, denied=[OTHER]))
    member, peer = world.connect(Peer("198.51.100.1")), world.prove(Peer("192.0.2.1"))
    world.send(member, member.publish(b"secret"))
    world.send(peer, replace(peer, cluster=OTHER).join())

    world.node.set_rules(**listed, denied=denied)

    sent = world.send(peer, peer.query(codec.sha256(b"secret"), NEW, world.wall_ms))
    assert any(b"secret" in item.data for item in only(sent, codec.QUERY)) == is_served


def test_a_member_of_a_cluster_that_leaves_the_list_is_shut_out_at_its_next_join():
    world = World(rules=node.pack_rules(clusters=[CLUSTER, OTHER], clusters_allow=True))
    member = world.connect(Peer("198.51.100.1"))
    former = world.connect(Peer("192.0.2.1", cluster=OTHER))
    world.send(member, member.publish(b"secret"))
    world.node.set_rules(**LIST)

    def is_served(query_id):
        query = replace(former, cluster=None).query(codec.sha256(b"secret"), query_id, START_MS)
        return any(b"secret" in item.data for item in world.send(former, query))

    assert is_served(OLD)

    world.send(former, former.join())

    assert not is_served(NEW)


def test_a_pong_validates_its_sender_whatever_cluster_it_names():
    world, peer = World(rules=node.pack_rules(denied=[OTHER])), Holder("198.51.100.1")

    world.send(peer, peer.pong(challenge(world, peer), cluster_id=OTHER))

    assert world.known(peer)["validated"]
