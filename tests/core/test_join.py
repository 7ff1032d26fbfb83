"""Joins: the node tells what it observed, and does not believe joins that others relayed."""

from __future__ import annotations

import ipaddress
from typing import Any

import pytest

from srpnode.core import codec, node
from tests.core.joins import introduced, join, passed_on, stamped
from tests.support.core import inside
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_ADDRESS,
    NODE_ID,
    NODE_PORT,
    START_MS,
    SUB,
    Peer,
    World,
    client,
    named,
    number,
    only,
    with_cookie,
)

VICTIM = "192.88.99.200"


@pytest.fixture
def world() -> World:
    return World()


# --- direct joins ---


def test_a_join_makes_its_sender_a_connected_member(world: World) -> None:
    peer = world.prove(Peer("198.51.100.7", nat_type=7, subcluster=SUB))
    world.send(peer, peer.join())
    view = world.known(peer)
    assert view["connected"]
    assert view["natType"] == 7
    assert world.count("claims_wrong") == 0
    assert view["clusters"] == [SUB[:8].hex(), CLUSTER[:8].hex()]


@pytest.mark.parametrize("hops", [0, 1])
@pytest.mark.parametrize(
    "claim",
    [
        {"address": VICTIM},
        {"port": 53},
        {"address": VICTIM, "port": 53},
        {"address": "127.0.0.1"},
        {"address": "10.0.0.1", "port": 22},
        {"address": "255.255.255.255"},
        {"address": NODE_ADDRESS, "port": NODE_PORT},
    ],
)
def test_a_claimed_endpoint_is_told_to_nobody(
    world: World, claim: dict[str, Any], hops: int
) -> None:
    """The joiner is introduced all the same: behind a hard NAT the claim is honestly wrong."""
    members = world.connect_many(4, network="198.51.100")
    others = world.connect_many(4, network="198.51.101", cluster=named("another"))
    joiner = world.connect(Peer("198.51.100.66"))
    sent = world.send(joiner, joiner.join(hops=hops, **claim))
    assert set(introduced(sent, joiner)) == {peer.endpoint for peer in members}
    named_addresses = {
        value
        for item in sent
        for key, value in item.message.items()
        if key in ("address", "rendezvousAddress")
    }
    assert named_addresses <= {
        NODE_ADDRESS,
        *(peer.address for peer in [joiner, *members, *others]),
    }
    assert all(item.message["port"] == joiner.port for item in only(sent, codec.JOIN))
    assert world.count("claims_wrong") == 1


@pytest.mark.usefixtures("strangers")
def test_a_relayed_copy_says_who_observed_the_joiner(world: World) -> None:
    """Endpoint and rendezvous are ours to say. The rest is kept, but not the joiner's cookie."""
    joiner = world.connect(Peer("198.51.100.7", subcluster=SUB, nat_type=5))
    other = world.connect(Peer("198.51.101.8", cluster=named("another"), nat_type=5))
    forged: dict[str, Any] = {
        "rendezvousAddress": VICTIM,
        "rendezvousPort": 53,
        "rendezvousType": 31,
        "rendezvousPeerId": named("nobody").hex(),
        "rendezvousDeadline": float(START_MS + 10**9),
    }
    data = joiner.join(clock=77, packet_id=named("the join"), key="abc", address=VICTIM, **forged)
    (item,) = only(world.send(joiner, data), codec.JOIN)
    assert item.to == other.endpoint
    kept = ("packet_id", "ttl", "cluster_id", "subcluster_id")
    original, copy = dict(codec.decode(data)), dict(item.frame)
    assert [copy[name] for name in kept] == [original[name] for name in kept]
    assert copy["clock"] == 1
    assert item.message == {
        "requesterPeerId": joiner.peer_id.hex(),
        "natType": 5,
        "address": joiner.address,
        "port": joiner.port,
        "key": "abc",
        "rendezvousAddress": NODE_ADDRESS,
        "rendezvousPort": NODE_PORT,
        "rendezvousType": 31,
        "rendezvousPeerId": NODE_ID.hex(),
        "rendezvousDeadline": START_MS + 1000 * KEEP_ALIVE,
    }


@pytest.mark.parametrize(("hops", "copies"), [(0, [2]), (1, [2])])
@pytest.mark.usefixtures("strangers")
def test_a_relayed_copy_is_no_direct_join(world: World, hops: int, copies: list[int]) -> None:
    """Its receiver must see that the node is not the joiner."""
    joiner = world.connect(Peer("198.51.100.7", nat_type=5))
    world.connect(Peer("198.51.101.8", cluster=named("another"), nat_type=5))
    sent = only(world.send(joiner, joiner.join(hops=hops)), codec.JOIN)
    assert [item.frame["hops"] for item in sent] == copies


@pytest.mark.parametrize("settings", [{"address": 0}, {"nat_type": 15}])
def test_only_a_node_that_everybody_reaches_relays_joins(settings: dict[str, Any]) -> None:
    """Its copies name it as the rendezvous peer."""
    world = World(**settings)
    joiner = world.connect(Peer("198.51.100.7", nat_type=5))
    world.connect(Peer("198.51.101.8", cluster=named("another"), nat_type=5))
    assert world.send(joiner, joiner.join()) == []


def test_a_private_joiner_is_not_named_elsewhere() -> None:
    world = World(address=number("10.0.0.1"))
    world.connect(Peer("198.51.101.8", cluster=named("another"), nat_type=5))
    joiner = world.connect(Peer("10.0.0.7", nat_type=5))
    assert world.send(joiner, joiner.join()) == []


def test_not_relayed_to_those_just_introduced(world: World) -> None:
    """The copy carries the packetId of the joiner's next join and would make them deaf to it."""
    world.connect_many(12)
    world.connect_many(3, network="198.51.101", cluster=named("another"))
    for i in range(10):
        joiner = world.connect(Peer(f"198.51.102.{i + 1}"))
        sent = world.send(joiner, joiner.join())
        met = {item.to for item in only(sent, codec.INTRO)}
        assert not met & {item.to for item in only(sent, codec.JOIN)}
        assert joiner.endpoint not in {item.to for item in only(sent, codec.JOIN)}


def test_a_join_reaches_two_well_known_peers() -> None:
    """Of three, one may be another identity of the same process: the others still hear of it."""
    well_known = tuple(
        Peer(f"203.0.113.{i}", 3511, peer_id=named(f"well-known {i}")) for i in (6, 7, 8)
    )
    drawn = set()
    for seed in range(16):
        world = World(siblings=well_known, seed=bytes([seed]) * 32)
        world.advance(1)
        for peer in well_known:
            world.send(peer, peer.connection_ping())
        joiner = world.connect(Peer("198.51.100.7"))
        copies = [item.to for item in only(world.send(joiner, joiner.join()), codec.JOIN)]
        assert len(copies) == len(set(copies)) == 2
        drawn.add(frozenset(copies))
    assert len(drawn) == 3


def test_relayed_copies_are_few(world: World) -> None:
    world.node.set_limits(introductions=1)
    world.connect_many(30)
    joiner = world.connect(Peer("198.51.102.1"))
    assert len(only(world.send(joiner, joiner.join()), codec.JOIN)) <= 4


def test_joins_of_a_batch_meet_each_other(world: World) -> None:
    """All of a batch is handled in order: who joins first is there for the next."""
    peers = [world.prove(Peer(f"198.51.100.{i + 1}")) for i in range(4)]
    batch = [(peer.join(), number(peer.address), peer.port, 0) for peer in peers]
    out = inside.receive_batch(world.node, batch, world.mono_us, world.wall_ms)
    kinds = [data[4] for data, *_ in out]
    assert kinds.count(codec.INTRO) == 2 * (1 + 2 + 3)


# --- once ---


def test_a_repeated_join_is_introduced_before_members_would_give_up(world: World) -> None:
    other = world.connect(Peer("198.51.100.8"))
    joiner = world.connect(Peer("198.51.100.7"))
    assert join(world, joiner) == [other.endpoint]
    before = world.counters()
    for claim in ({}, {"packet_id": named("new")}, {"key": "abc"}):
        assert world.send(joiner, joiner.join(**claim)) == []
    assert world.drops(before) == {"duplicate": 3}
    world.advance(1.25 * KEEP_ALIVE - 1)
    assert join(world, joiner) == []
    world.advance(2)
    assert join(world, joiner) == [other.endpoint]


def test_a_program_that_was_restarted_is_introduced_at_once(world: World) -> None:
    other = world.connect(Peer("198.51.100.8"))
    joiner = world.connect(Peer("198.51.100.7", cookie=8))
    met = []
    for joiner.cookie in (8, 9, 10):
        (pong,) = only(world.send(joiner, joiner.ping()), codec.PONG)
        for _ in range(2):
            data = with_cookie(joiner.join(), pong)
            met.append(introduced(world.send(joiner, data, follow=True), joiner))
            world.advance(3)
    assert met == 3 * [[other.endpoint], []]


def test_a_peer_that_pretends_to_restart_causes_few_introductions(world: World) -> None:
    world.connect(Peer("198.51.100.8"))
    joiner = world.connect(Peer("198.51.100.7", cookie=8))
    met = 0
    for _ in range(40):
        joiner.cookie += 1
        met += len(introduced(world.send(joiner, joiner.join(), follow=True), joiner))
        world.advance(0.25)
    assert met <= 6


def test_a_reference_peer_that_restarts_at_its_endpoint_is_introduced_at_once(world: World) -> None:
    joiner, other = world.connect_many(2)
    assert join(world, joiner) == [other.endpoint]
    world.advance(3)
    world.send(joiner, joiner.ping(natType=joiner.nat_type))
    assert join(world, joiner) == []

    world.send(joiner, joiner.connection_ping())

    assert [join(world, joiner), join(world, joiner)] == [[other.endpoint], []]


def test_repeated_connection_pings_cause_few_introductions(world: World) -> None:
    joiner, _ = world.connect_many(2)
    met = 0
    for _ in range(40):
        world.send(joiner, joiner.connection_ping())
        met += len(join(world, joiner))
        world.advance(0.25)
    assert met <= 6


def test_a_program_that_was_restarted_needs_no_cookie_for_its_first_join(world: World) -> None:
    other = world.connect(Peer("198.51.100.8"))
    joiner = world.connect(Peer("198.51.100.7", cookie=8))
    (pong,) = only(world.send(joiner, joiner.ping()), codec.PONG)
    world.send(joiner, with_cookie(joiner.ping(), pong))
    joiner.cookie = 9
    assert introduced(world.send(joiner, joiner.join(), follow=True), joiner) == [other.endpoint]


def test_a_join_with_the_right_address_follows_one_with_the_old_one(world: World) -> None:
    """Who joins before it knows its new address joins once more. Not the other way round."""
    other = world.connect(Peer("198.51.100.8"))
    joiner = world.connect(Peer("198.51.100.7"))
    old = joiner.join(address="198.51.100.99")
    for data, met in (
        (old, [other.endpoint]),
        (old, []),
        (joiner.join(), [other.endpoint]),
        (old, []),
        (joiner.join(), []),
    ):
        assert introduced(world.send(joiner, data), joiner) == met
        world.advance(1)


@pytest.mark.parametrize(
    "change", [{"subcluster": SUB}, {"nat_type": 15}, {"peer_id": named("a new key")}]
)
@pytest.mark.usefixtures("strangers")
def test_something_new_makes_another_join(world: World, change: dict[str, Any]) -> None:
    """Another subcluster, a NAT type found out meanwhile, an application restarted on its port."""
    other = world.connect(Peer("198.51.100.8"))
    joiner = world.connect(Peer("198.51.100.7"))
    assert join(world, joiner) == [other.endpoint]
    again = Peer(**{"address": joiner.address, "peer_id": joiner.peer_id, **change})
    assert introduced(world.send(again, again.join(), follow=True), again) == [other.endpoint]


# --- refusals ---


@pytest.mark.full
@pytest.mark.parametrize("cluster", [None, b"", b"\0"])
def test_a_join_without_a_cluster_is_dropped(world: World, cluster: bytes | None) -> None:
    peer, *_ = world.connect_many(4)
    peer.cluster = cluster
    assert world.send(peer, peer.join()) == []
    assert world.drops({}) == {"cluster_id": 1}


@pytest.mark.parametrize(
    "claim",
    [
        b'"natType":0',
        b'"natType":null',
        b'"natType":33',
        b'"address":"nowhere"',
        b'"address":7',
        b'"port":0',
        b'"port":65536',
    ],
)
def test_a_join_with_an_invalid_type_address_or_port_is_dropped(world: World, claim: bytes) -> None:
    """The reference does not check them at all."""
    peer, *_ = world.connect_many(4)
    fields = {
        b'"natType"': b'"natType":31',
        b'"address"': b'"address":"198.51.100.7"',
        b'"port"': b'"port":9000',
    }
    fields[claim.split(b":")[0]] = claim
    message = (
        b'{"requesterPeerId":"'
        + peer.peer_id.hex().encode()
        + b'",'
        + b",".join(fields.values())
        + b"}"
    )
    assert (
        world.send(peer, codec.encode(codec.JOIN, hops=1, cluster_id=peer.cluster, message=message))
        == []
    )
    assert sum(world.drops({}).values()) == 1


@pytest.mark.parametrize("hops", [1, 2])
def test_a_join_after_its_deadline_is_dropped(world: World, hops: int) -> None:
    peer, *_ = world.connect_many(4)
    assert world.send(peer, peer.join(hops=hops, rendezvousDeadline=float(world.wall_ms - 1))) == []
    assert world.drops({}) == {"stale": 1}


def test_a_member_whose_name_another_holds_gets_packets(world: World) -> None:
    """It came back on another port, and an attacker has claimed its name meanwhile."""
    sender = world.connect(Peer("198.51.100.8", subcluster=SUB))
    thief = world.connect(Peer("192.0.2.66", peer_id=named("victim")))
    victim = world.prove(Peer("198.51.100.7", subcluster=SUB, peer_id=named("victim")))
    world.send(victim, victim.join())
    assert world.holder(victim.peer_id) == thief.endpoint
    assert victim.endpoint in {item.to for item in world.send(sender, sender.publish(b"x"))}


# --- relayed joins ---


@pytest.fixture
def relay(world: World) -> Peer:
    """Another node, at one that has members of two clusters."""
    world.connect_many(8)
    world.connect_many(8, network="198.51.101", cluster=named("another"))
    return world.connect(Peer("203.0.113.50", 3511, cluster=None))


@pytest.mark.parametrize("hops", [2, 3, 15])
def test_a_relayed_join_is_passed_on_to_members_alone(world: World, relay: Peer, hops: int) -> None:
    """They ask its rendezvous peer to introduce them, and pass nothing on."""
    joiner = Peer("192.0.2.77")
    sent = passed_on(world, relay, stamped(joiner, relay, hops=hops))
    assert len(sent) == 3
    for item in sent:
        assert item.to[0].startswith("198.51.100.")
        assert item.frame["hops"] == 16
        assert item.message["requesterPeerId"] == joiner.peer_id.hex()
        assert (item.message["rendezvousAddress"], item.message["rendezvousPort"]) == relay.endpoint
        # A reference peer sends introductions to whatever it names, and nobody validated that.
        assert (item.message["address"], item.message["port"]) == (NODE_ADDRESS, NODE_PORT)
    assert world.view(joiner) is None
    assert world.holder(joiner.peer_id) is None
    assert world.holder(relay.peer_id) == relay.endpoint


@pytest.mark.parametrize(
    ("claim", "reason"),
    [
        ({"rendezvousAddress": None}, "claim"),
        ({"address": "10.0.0.1"}, "scope"),
        ({"port": 53}, "scope"),
        ({"rendezvousAddress": "127.0.0.1"}, "scope"),
        ({"rendezvousPort": 53}, "scope"),
        ({"rendezvousAddress": NODE_ADDRESS, "rendezvousPort": NODE_PORT}, "scope"),
        ({"hops": 16}, "hops"),
    ],
)
def test_relayed_joins_with_invalid_claims_are_dropped(
    world: World, relay: Peer, claim: dict[str, Any], reason: str
) -> None:
    assert passed_on(world, relay, stamped(Peer("192.0.2.77"), relay, **claim)) == []
    assert world.drops({}) == {reason: 1}


def test_the_stamp_of_a_third_is_spread_less(world: World, relay: Peer) -> None:
    """Nobody vouches for an endpoint when the sender is not the rendezvous peer that it names."""
    assert (
        len(passed_on(world, relay, stamped(Peer("192.0.2.77"), Peer("203.0.112.51", 3511)))) == 1
    )


def test_few_joins_point_at_one_network() -> None:
    """However many relay them: their receivers send to the rendezvous peer that they name."""
    world = World(deferred_joins=1024, probes_per_minute=16 * 64 * 4 * 10)
    world.connect_many(8)
    relays = [world.connect(Peer(f"203.0.{i}.50", 3511)) for i in range(10)]
    for i in range(200):
        relay = relays[i % 10]
        joiner = Peer(f"198.51.{i + 1}.9", 2000 + i)
        world.send(relay, stamped(joiner, Peer(f"192.0.2.{i % 100 + 1}", 4000)))
    told = only(world.advance(1), codec.JOIN)
    assert 0 < len(told) <= 10
    assert world.count("drop_probe_budget") >= 190
    joiner = Peer("192.0.2.1", 7777)
    assert len(passed_on(world, relays[0], stamped(joiner, relays[0]))) == 3, (
        "only what names a third party counts"
    )
    world.advance(60)
    assert passed_on(world, relays[1], stamped(joiner, Peer("192.0.2.1", 4000))) != []


def test_a_joiner_that_is_here_is_not_passed_on(world: World, relay: Peer) -> None:
    """It has its introductions from its own join, before the copy comes or meanwhile."""
    here, coming = world.connect(Peer("198.51.100.77")), Peer("198.51.100.78")
    assert passed_on(world, relay, stamped(here, relay, address="192.0.2.1", port=7777)) == []
    world.send(relay, stamped(coming, relay))
    world.connect(coming)
    assert only(world.advance(1), codec.JOIN) == []
    assert world.count("joins_known") == 2


def test_each_copy_about_a_connected_joiner_is_counted_and_displaces_no_other_join() -> None:
    world = World(gate_entries=1024)
    world.connect_many(8)
    relay, here = world.connect(Peer("203.0.113.50", 3511)), world.connect(Peer("198.51.100.77"))
    first = stamped(Peer("192.0.2.77"), relay)
    passed_on(world, relay, first)
    copies = [stamped(here, relay, port=2000 + i) for i in range(2000)]
    before = world.counters()

    sent = [world.send(relay, data) for data in [*copies, copies[-1], first]]

    assert not any(sent)
    assert world.changed(before).keys().isdisjoint({"deferred", "dedup_evicted"})
    assert world.changed(before)["joins_known"] == 2001
    assert world.drops(before) == {"duplicate": 1}


def test_a_relayed_join_is_passed_on_once(world: World, relay: Peer) -> None:
    joiner = Peer("192.0.2.77")
    assert len(passed_on(world, relay, stamped(joiner, relay))) == 3
    other = world.connect(Peer("203.0.113.51", 3511))
    before = world.counters()
    world.send(other, stamped(joiner, relay))
    assert world.drops(before) == {"duplicate": 1}
    world.advance(2 * KEEP_ALIVE + 1)
    assert len(passed_on(world, other, stamped(joiner, relay))) == 1


def test_a_relayed_join_with_wrong_details_does_not_use_up_the_right_one(
    world: World, relay: Peer
) -> None:
    """Anybody can send it first, because joiner and rendezvous peer are known."""
    joiner = Peer("192.0.2.77")
    attacker = world.connect(Peer("198.51.101.66"))
    world.send(attacker, stamped(joiner, relay, rendezvousPeerId=attacker.peer_id.hex()))
    world.advance(1)
    assert len(passed_on(world, relay, stamped(joiner, relay))) == 3


def test_a_relayed_copy_does_not_use_up_the_direct_join(world: World, relay: Peer) -> None:
    """Nor does somebody who sends the victim's join as his own. That makes him a member."""
    victim = world.prove(Peer("192.0.2.77"))
    data = victim.join(packet_id=named("j"))
    world.send(relay, stamped(victim, relay, packet_id=named("j")))
    world.send(relay, data)
    assert len(introduced(world.send(victim, data), victim)) == 8 + 1


def test_one_peer_takes_only_its_share_of_the_places() -> None:
    world = World(deferred_joins=8, deferred_joins_per_peer=3)
    greedy, other, _ = world.connect_many(3)
    for turn in range(3):  # the places come back
        before = world.counters()
        for i in range(5):
            world.send(greedy, stamped(Peer(f"203.0.113.{10 + i}", 9000 + turn), greedy))
        world.send(other, stamped(Peer(f"203.0.113.{20 + turn}"), other))
        assert world.drops(before) == {"deferred_peer": 2}
        assert (
            len({item.message["requesterPeerId"] for item in only(world.advance(1), codec.JOIN)})
            == 4
        )
        if turn == 1:  # one that leaves gives its places back, too
            world.send(greedy, stamped(Peer("203.0.113.40"), greedy))
            world.pass_time(1000)
            world.tick()
            world.connect_many(3)
    inside.check(world.node)


# --- rendezvous ---


def answer(member: Peer, joiner: Peer, **message: Any) -> bytes:
    """A member elsewhere asks to be introduced to a joiner that we stamped."""
    return member.join(
        hops=0, rendezvousRequesterPeerId=joiner.peer_id.hex(), rendezvousType=31, **message
    )


@pytest.mark.parametrize("named_us", [True, False])
def test_a_rendezvous_introduces_exactly_two_peers(world: World, named_us: bool) -> None:
    """The reference's answer names no rendezvous peer: it means the receiver."""
    world.connect_many(5)
    joiner = world.connect(Peer("192.0.2.77", nat_type=7))
    member = world.prove(Peer("192.0.2.78", nat_type=5))
    extra = {"rendezvousPeerId": NODE_ID.hex()} if named_us else {}
    sent = world.send(member, answer(member, joiner, address=VICTIM, **extra))
    greetings = [] if named_us else [codec.PING]  # test_partners.py
    assert [item.type for item in sent] == [*greetings, codec.INTRO, codec.INTRO]
    by_target = {item.to: item.message for item in only(sent, codec.INTRO)}
    assert set(by_target) == {joiner.endpoint, member.endpoint}
    for target, about in ((joiner, member), (member, joiner)):
        message = by_target[target.endpoint]
        assert message["isRendezvous"] is True
        assert (message["address"], message["port"]) == about.endpoint
        assert message["requesterPeerId"] == about.peer_id.hex()
        assert message["natType"] == about.nat_type
    assert world.count("rendezvous") == 1


@pytest.mark.parametrize("wanted", ["nobody", "oneself", "one that left", "another node's"])
def test_a_rendezvous_with_an_unknown_peer_is_dropped(world: World, wanted: str) -> None:
    joiner = world.connect(Peer("192.0.2.77", alive=wanted != "one that left"))
    world.advance(6 * KEEP_ALIVE)
    member = world.connect(Peer("192.0.2.78"))
    who = {"nobody": Peer("192.0.2.99"), "oneself": member}.get(wanted, joiner)
    other = {"rendezvousPeerId": named("another node").hex()} if wanted == "another node's" else {}
    before = world.counters()
    assert world.send(member, answer(member, who, **other)) == []
    assert world.drops(before) == {"rendezvous_unknown": 1}


def test_a_rendezvous_waits_for_the_validation_of_its_sender(world: World) -> None:
    """The answer comes from a peer that we never saw."""
    joiner = world.connect(Peer("192.0.2.77"))
    member = Peer("192.0.2.78")
    sent = world.send(member, answer(member, joiner), follow=True)
    assert {item.to for item in only(sent, codec.INTRO)} == {joiner.endpoint, member.endpoint}


@pytest.mark.parametrize("case", ["other room", "expired"])
def test_a_rendezvous_needs_a_validated_joiner_of_its_room(world: World, case: str) -> None:
    room = named("other") if case == "other room" else SUB
    joiner = world.connect(Peer("192.0.2.77", subcluster=room))
    world.pass_time(4 * KEEP_ALIVE if case == "expired" else 0)
    member = world.connect(Peer("192.0.2.78", subcluster=SUB))

    assert world.send(member, answer(member, joiner)) == []
    assert world.drops({}) == {"rendezvous_unknown": 1}


# --- joins that go no further ---


@pytest.mark.parametrize("hops", [1, 2])
def test_a_join_with_the_peer_id_of_the_node_is_dropped(world: World, hops: int) -> None:
    sender, _ = world.connect_many(2, subcluster=SUB)
    liar = Peer("192.0.2.77", peer_id=NODE_ID, subcluster=named("another room"))
    rooms = world.known(sender)["clusters"]

    sent = world.send(sender, stamped(liar, sender, hops=hops)) + world.advance(1)

    assert (only(sent, codec.JOIN, codec.INTRO), world.drops({})) == ([], {"self_named": 1})
    assert world.known(sender)["clusters"] == rooms


@pytest.mark.parametrize("address", ["0.0.0.0", "2001:db8::1"], ids=["unknown", "IPv6"])
@pytest.mark.parametrize("hops", [1, 2])
def test_a_node_without_an_ipv4_address_relays_no_join(address: str, hops: int) -> None:
    """A relayed join can name only an IPv4 address."""
    server = Peer("203.0.113.50", 3511, cluster=None)
    world = World(siblings=(server,))
    world.node.ask(node.ADDRESS, node.pack_endpoint(address, NODE_PORT))
    world.advance(1)
    member, joiner = world.connect(Peer("198.51.100.7")), Peer("192.0.2.77")
    source, data = (server, stamped(joiner, server)) if hops == 2 else (member, member.join())

    sent = world.send(source, data) + world.advance(1)

    assert only(sent, codec.JOIN) == []


def test_the_own_join_of_a_linked_server_introduces_nobody() -> None:
    server = Peer("203.0.113.50", 3511)
    world = World(siblings=(server,))
    world.advance(1)
    world.connect_many(2)

    assert only(world.send(server, server.join()), codec.INTRO, codec.JOIN) == []


@pytest.mark.parametrize("state", ["not connected", "expired"])
def test_a_joiner_that_is_listed_but_not_served_here_is_passed_on(world: World, state: str) -> None:
    joiner = Peer("192.0.2.77", cluster=None)
    (world.prove if state == "not connected" else world.connect)(joiner)
    world.pass_time(4 * KEEP_ALIVE if state == "expired" else 0)
    member = world.connect(Peer("198.51.100.7"))
    relay = world.connect(Peer("203.0.113.50", 3511, cluster=None))

    sent = passed_on(world, relay, stamped(Peer("192.0.2.77"), relay))

    assert [item.to for item in sent] == [member.endpoint]


def test_a_waiting_join_ends_with_the_validation_of_its_sender() -> None:
    relay = Peer("203.0.113.50", 3511, cluster=None, alive=False)
    world = World(siblings=(relay,))
    world.prove(relay)
    world.advance(4 * KEEP_ALIVE - 0.2)
    world.connect(Peer("198.51.100.7"))

    assert passed_on(world, relay, stamped(Peer("192.0.2.77"), relay)) == []
    assert world.count("deferred") == 1


@pytest.mark.parametrize(
    ("joiner", "claim"),
    [
        (Peer("198.51.100.7"), {"port": 9001}),
        (Peer("198.51.100.7"), {"address": VICTIM}),
        (Peer("2001:db8::7"), {"address": VICTIM}),
    ],
    ids=["port", "address", "IPv6"],
)
def test_a_join_that_names_another_endpoint_is_counted(
    world: World, joiner: Peer, claim: dict[str, Any]
) -> None:
    world.send(world.prove(joiner), joiner.join(**claim))

    assert world.count("claims_wrong") == 1


def test_a_join_that_names_its_ipv6_endpoint_is_not_counted(world: World) -> None:
    joiner = world.prove(Peer("2001:db8::7"))
    endpoint = ipaddress.IPv6Address(joiner.address).packed + joiner.port.to_bytes(2)
    message = codec.decode(joiner.join(address=VICTIM))["message"]

    world.send(joiner, codec.encode(codec.JOIN, cluster_id=CLUSTER, usr2=endpoint, message=message))

    assert (world.known(joiner)["connected"], world.count("claims_wrong")) == (True, 0)


def test_a_wrong_endpoint_does_not_make_a_repeated_join_new(world: World) -> None:
    joiner, member = world.connect_many(2)
    assert join(world, joiner) == [member.endpoint]

    assert world.send(joiner, joiner.join(port=9001)) == []
    assert world.drops({}) == {"duplicate": 1}


def test_a_repeated_response_to_a_rendezvous_is_no_sign_of_a_restart(world: World) -> None:
    joiner, member = world.connect_many(2, cookie=77_777)
    assert only(world.send(member, answer(member, joiner)), codec.INTRO)

    assert world.send(member, answer(member, joiner)) == []


def test_copies_of_a_relayed_join_from_two_servers_reach_a_member_once(world: World) -> None:
    member = world.connect(Peer("198.51.100.7"))
    one, two = world.connect_many(2, network="203.0.113", cluster=None)
    data = stamped(Peer("192.0.2.77"), one)
    world.send(one, data)

    assert [item.to for item in passed_on(world, two, data)] == [member.endpoint]


@pytest.mark.parametrize("hops", [1, 2])
def test_a_join_without_a_receiver_does_not_count_as_relayed(world: World, hops: int) -> None:
    peer = world.connect(Peer("198.51.100.7"))

    world.send(peer, peer.join() if hops == 1 else stamped(Peer("192.0.2.77"), peer))
    world.advance(1)

    assert (world.count("joins_relayed"), world.drops({})) == (0, {})


def test_a_new_join_reaches_a_quarter_of_a_large_federation() -> None:
    servers = tuple(Peer(f"203.0.113.{host}", 3511, cluster=None) for host in range(50, 66))
    world = World(siblings=servers)
    world.advance(KEEP_ALIVE)
    joiner = world.prove(Peer("198.51.100.7"))

    assert len(only(world.send(joiner, joiner.join()), codec.JOIN)) == 4


def test_relayed_joins_make_a_member_send_only_a_few_datagrams_to_one_network() -> None:
    world, victim = client(probes_per_minute=640), Peer(VICTIM)
    relay = world.connect(Peer("198.51.100.7", subcluster=SUB))
    joiners = [Peer(f"192.0.2.{host}", subcluster=SUB) for host in range(1, 31)]

    sent = [item for joiner in joiners for item in world.send(relay, stamped(joiner, victim))]

    assert [item.to for item in sent] == 10 * [victim.endpoint]
    assert world.count("drop_probe_budget") == 20
