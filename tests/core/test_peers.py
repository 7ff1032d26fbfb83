"""The table of peers: which peers keep their places, and which endpoint holds a peerId."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from srpnode.core import codec
from tests.support.core import inside
from tests.support.core.world import (
    KEEP_ALIVE,
    NODE_ID,
    SUB,
    Endpoint,
    Peer,
    Sent,
    World,
    named,
    number,
    only,
)

NAME = named("the victim")
SIBLING = Peer("203.0.113.6", 3511, peer_id=named("sibling"), alive=False)


@pytest.fixture
def world() -> World:
    return World()


@pytest.fixture
def victim(world: World) -> Peer:
    peer = world.connect(Peer("198.51.100.7", peer_id=NAME))
    world.pass_time(2)
    return peer


def asked(sent: list[Sent]) -> list[Endpoint]:
    return [item.to for item in only(sent, codec.PING)]


def answer(world: World, peer: Peer, sent: list[Sent]) -> None:
    """The peer answers the pings that it got among these."""
    for item in only(sent, codec.PING):
        if item.to == peer.endpoint:
            world.send(peer, peer.pong(item))


# --- names: four ways to claim one ---


def claim_by_pong(world: World, claimant: Peer) -> list[Sent]:
    """The claimant proves its endpoint, and calls itself by the name in that very pong."""
    (ping,) = only(world.send(claimant, Peer(claimant.address, claimant.port).ping()), codec.PING)
    world.peers[claimant.endpoint] = claimant
    return world.send(claimant, claimant.pong(ping))


def claim_by_ping(world: World, claimant: Peer) -> list[Sent]:
    """It has a name already: it is asked first, and its answer claims the other."""
    world.prove(Peer(claimant.address, claimant.port))
    world.peers[claimant.endpoint] = claimant
    return world.send(claimant, claimant.connection_ping(), follow=True)


def claim_by_join(world: World, claimant: Peer) -> list[Sent]:
    world.prove(Peer(claimant.address, claimant.port))
    world.peers[claimant.endpoint] = claimant
    return world.send(claimant, claimant.join(), follow=True)


def claim_parked(world: World, claimant: Peer) -> list[Sent]:
    """A connection ping in the victim's name waits for the validation of the claimant."""
    world.peers[claimant.endpoint] = claimant
    return world.send(claimant, claimant.connection_ping(), follow=True)


Claim = Callable[[World, Peer], list[Sent]]
CLAIMS: list[Claim] = [claim_by_pong, claim_by_ping, claim_by_join, claim_parked]


@pytest.mark.parametrize("claim", CLAIMS)
def test_a_name_stays_with_a_holder_that_answers(world: World, victim: Peer, claim: Claim) -> None:
    for i in range(5):
        answer(world, victim, claim(world, Peer("198.51.100.66", 6000 + i, peer_id=NAME)))
        world.advance(1.2)
        assert world.holder(NAME) == victim.endpoint
    assert world.known(victim)["connected"]
    assert world.count("drop_name_taken") > 0
    assert world.count("names_moved") == 0
    inside.check(world.node)


@pytest.mark.parametrize("claim", CLAIMS)
def test_a_peer_that_moved_has_its_name_after_a_second(
    world: World, victim: Peer, claim: Claim
) -> None:
    """It claims the name again when its old endpoint has been silent for a second."""
    victim.alive = False
    heir = Peer("198.51.100.66", peer_id=NAME)
    assert victim.endpoint in asked(claim(world, heir)), "nobody asked the holder"
    assert world.holder(NAME) == victim.endpoint
    world.pass_time(1.2)
    world.send(heir, heir.join(), follow=True)
    assert world.holder(NAME) == heir.endpoint
    assert world.known(heir)["connected"]
    assert world.count("names_moved") == 1
    inside.check(world.node)


@pytest.mark.parametrize("silence", [3, 20, 100])
def test_a_holder_that_was_silent_has_its_name_back(
    world: World, victim: Peer, silence: int
) -> None:
    """However often the other claims it meanwhile, and afterwards."""
    victim.alive = False
    thief = Peer("198.51.100.66", peer_id=NAME)
    claim_by_pong(world, thief)
    world.pass_time(1.2)
    world.send(thief, thief.connection_ping(), follow=True)
    world.advance(silence)
    assert world.holder(NAME) == thief.endpoint
    victim.alive = True
    world.send(victim, victim.ping(natType=31), follow=True)  # its heartbeat
    assert world.holder(NAME) == victim.endpoint
    for _ in range(10):
        answer(world, victim, world.send(thief, thief.connection_ping(), follow=True))
        world.advance(1)
        assert world.holder(NAME) == victim.endpoint
    assert world.known(victim)["connected"]
    inside.check(world.node)


def test_an_old_endpoint_is_no_older_under_a_new_name(world: World) -> None:
    """The thief was there before its victim, under another name."""
    thief = world.connect(Peer("198.51.100.66"))
    world.advance(5)
    victim = world.connect(Peer("198.51.100.7", peer_id=NAME))
    world.advance(5)
    victim.alive = False
    thief.peer_id = NAME
    for _ in range(2):
        world.send(thief, thief.connection_ping(), follow=True)
        world.pass_time(1.2)
    assert world.holder(NAME) == thief.endpoint
    victim.alive = True
    world.send(victim, victim.ping(natType=31), follow=True)
    assert world.holder(NAME) == victim.endpoint
    inside.check(world.node)


def test_a_holder_that_could_not_be_asked_keeps_its_name(world: World, victim: Peer) -> None:
    """The ping to it did not leave, so it owes no answer."""
    thief = Peer("198.51.100.66", peer_id=NAME)
    (ping,) = only(world.send(thief, thief.connection_ping()), codec.PING)
    world.node.set_limits(bandwidth_out_bytes_per_second=1)
    assert asked(world.send(thief, thief.pong(ping))) == []
    world.node.set_limits()
    world.pass_time(3)
    world.send(thief, thief.pong(ping))
    assert world.holder(NAME) == victim.endpoint


def test_many_claims_are_one_question(world: World, victim: Peer) -> None:
    """Somebody who claims a name a thousand times does not make us flood its holder."""
    sent: list[Sent] = []
    for i in range(50):
        thief = Peer(f"203.0.113.{i + 10}", peer_id=NAME)
        sent += claim_by_ping(world, thief)
        for size in range(20):
            sent += world.send(thief, thief.connection_ping(cacheSize=float(size)))
    assert asked(sent).count(victim.endpoint) == 1


@pytest.mark.full
def test_a_liar_with_many_names_keeps_nobody_waiting(world: World) -> None:
    """One endpoint claims 300 names, again and again. Who moves meanwhile is named all the same."""
    holders = [
        *world.connect_many(150, network="192.0.2"),
        *world.connect_many(150, network="192.0.3"),
    ]
    victim = world.connect(Peer("198.51.100.7", peer_id=NAME, alive=False))
    liar = world.prove(Peer("198.51.100.66"))
    heir = Peer("198.51.100.8", peer_id=NAME)
    for round_ in range(30):
        for holder in holders:
            liar.peer_id = holder.peer_id
            answer(world, holder, world.send(liar, liar.connection_ping(), follow=True))
        if round_ in (0, 15):
            claim_parked(world, heir)
        world.advance(0.1)
    assert victim.endpoint != world.holder(NAME) == heir.endpoint
    assert all(world.holder(holder.peer_id) == holder.endpoint for holder in holders)
    inside.check(world.node)


def test_our_own_name_cannot_be_claimed(world: World) -> None:
    liar = Peer("198.51.100.66", peer_id=NODE_ID)
    (ping,) = only(world.send(liar, Peer(liar.address).ping()), codec.PING)
    for _ in range(2):  # before it is validated, and after
        for data in (liar.connection_ping(), liar.pong(ping)):
            before = world.counters()
            assert world.send(liar, data) == []
            assert world.drops(before) == {"self_named": 1}
        world.prove(Peer(liar.address))
    assert world.holder(NODE_ID) is None


@pytest.mark.parametrize("claim", CLAIMS)
def test_a_configured_name_cannot_be_claimed(claim: Claim) -> None:
    """Not even while its holder was never heard."""
    world = World(siblings=(SIBLING,))
    for i in range(2):
        claim(world, Peer("198.51.100.66", 6000 + i, peer_id=SIBLING.peer_id))
        world.advance(10)
        assert world.holder(SIBLING.peer_id) == SIBLING.endpoint
    assert not world.known(SIBLING)["validated"]


def test_a_configured_endpoint_keeps_its_name() -> None:
    """Somebody else sits at the configured address: neither validated nor renamed."""
    world = World(siblings=(SIBLING,))
    other = Peer(SIBLING.address, SIBLING.port, peer_id=named("somebody else"))
    (ping,) = [item for item in world.advance(1) if item.to == SIBLING.endpoint]
    before = world.counters()
    world.send(other, other.pong(ping))
    assert world.drops(before) == {"name_taken": 1}
    assert not world.known(SIBLING)["validated"]
    assert world.holder(SIBLING.peer_id) == SIBLING.endpoint


def test_a_peer_may_rename_itself(world: World, victim: Peer) -> None:
    """An application restarted on the same port with a new key."""
    again = Peer(victim.address, victim.port, peer_id=named("new key"))
    world.send(again, again.connection_ping(), follow=True)
    assert world.holder(again.peer_id) == again.endpoint
    assert world.holder(NAME) is None
    inside.check(world.node)


def test_an_endpoint_takes_few_names_in_a_minute(world: World, victim: Peer) -> None:
    taken = 0
    for i in range(20):
        again = Peer(victim.address, victim.port, peer_id=named(f"{i}"))
        world.send(again, again.connection_ping(), follow=True)
        taken += world.holder(again.peer_id) == again.endpoint
    assert taken == 4


@pytest.mark.parametrize("ticked", [True, False])
def test_the_name_of_a_peer_that_is_gone_is_free(world: World, victim: Peer, ticked: bool) -> None:
    """Also when it is still in the table, because nobody ticked the node."""
    victim.alive = False
    if ticked:
        world.advance(6 * KEEP_ALIVE)
    else:
        world.pass_time(4 * KEEP_ALIVE + 1)
    heir = Peer("198.51.100.66", peer_id=NAME)
    assert victim.endpoint not in asked(claim_by_pong(world, heir))
    assert world.holder(NAME) == heir.endpoint
    assert world.count("names_moved") == 0
    inside.check(world.node)


def test_a_claimed_name_gets_no_streams(world: World, victim: Peer) -> None:
    sender = world.connect(Peer("198.51.100.9"))
    claim_by_ping(world, Peer("198.51.100.66", peer_id=NAME))
    (item,) = world.send(sender, sender.stream(NAME, b"secret"))
    assert item.to == victim.endpoint


# --- places ---


def fill(world: World, count: int, network: int, *, port: int = 9000) -> int:
    """`count` peers at different addresses answer our ping. Returns how many are validated."""
    before = world.count("validations")
    for i in range(count):
        endpoint = Peer(f"{network}.{i >> 16 & 255}.{i >> 8 & 255}.{i & 255}", port)
        world.send(endpoint, endpoint.ping(), follow=True)
    return world.count("validations") - before


@pytest.mark.parametrize("what", ["address", "prefix"])
def test_one_machine_or_network_cannot_take_the_whole_table(what: str) -> None:
    limit: dict[str, Any] = {f"peers_per_{what}": 10}
    world = World(**limit)
    for i in range(50):
        host = f"198.51.100.{66 if what == 'address' else i + 1}"
        peer = world.peers[host, 3000 + i] = Peer(host, 3000 + i)
        world.send(peer, peer.ping(), follow=True)
    assert world.node.gauges()["peers"] == 10
    assert world.count(f"drop_peers_{what}") == 40
    world.connect(Peer("198.51.101.67"))
    for peer in world.peers.values():
        peer.alive = False
    world.advance(6 * KEEP_ALIVE)
    for i in range(10):
        world.prove(Peer("198.51.100.66", 4000 + i))
    inside.check(world.node)


def test_full_table_keeps_living_peers() -> None:
    """However many newcomers there are, peers that answer their heartbeats keep their places."""
    world = World(peers=64)
    members = [world.connect(Peer(f"198.51.{i}.1")) for i in range(40)]
    fill(world, 200, 11)
    world.advance(2 * KEEP_ALIVE)
    before = world.counters()
    fill(world, 300, 12)
    assert world.drops(before)["peers_full"] > 0
    assert all(world.view(member) is not None for member in members)
    inside.check(world.node)


def test_a_full_table_makes_room_for_other_networks() -> None:
    """One network has all places, and all its peers are well."""
    world = World(peers=40, spare_peers=0)
    world.connect_many(40)
    newcomers = [world.connect(Peer(f"203.0.{i}.1")) for i in range(20)]
    world.advance(2 * KEEP_ALIVE)
    assert all(world.view(peer) is not None for peer in newcomers)
    inside.check(world.node)


def test_full_table_makes_room_for_the_living() -> None:
    """Peers that missed a heartbeat give way before their four keep-alives are over."""
    world = World(peers=64)
    members = world.connect_many(8)
    fill(world, 200, 11)  # they prove themselves once, and never answer again
    assert world.count("drop_peers_full") > 0
    world.advance(2 * KEEP_ALIVE)
    newcomers = 0
    for i in range(40):
        newcomers += fill(world, 1, 12, port=3000 + i)
    assert newcomers >= 38
    assert world.count("peers_evicted") >= 38
    assert all(world.view(member) is not None for member in members)
    inside.check(world.node)


def test_a_full_table_does_not_confirm_connections() -> None:
    """It does not confirm the connection: what the newcomer sends would be dropped."""
    world = World(peers=20, spare_peers=0)
    world.connect_many(20)
    world.advance(KEEP_ALIVE)
    newcomer = Peer("198.51.101.1")
    (pong, *_) = only(
        world.send(newcomer, newcomer.connection_ping(pingId="0123456789ab")), codec.PONG
    )
    assert "isConnection" not in pong.message
    assert pong.message["address"] == newcomer.address
    member = Peer("198.51.100.1")
    (pong, *_) = only(world.send(member, member.connection_ping(pingId="0123456789ab")), codec.PONG)
    assert pong.message["isConnection"] is True
    roomy = World()
    (pong, *_) = only(
        roomy.send(newcomer, newcomer.connection_ping(pingId="0123456789ab")), codec.PONG
    )
    assert pong.message["isConnection"] is True


def test_peers_that_never_connect_are_replaced_first() -> None:
    """After ten seconds, also if they answer their heartbeats."""
    world = World(peers=40, spare_peers=0)
    members = [world.connect(Peer(f"198.51.{i}.1")) for i in range(20)]
    idle = [world.prove(Peer(f"203.0.{i}.1")) for i in range(20)]
    assert fill(world, 10, 12) == 0, "within ten seconds nobody gives way"
    world.advance(11)
    assert fill(world, 60, 12, port=4000) > 5
    assert all(world.view(member) is not None for member in members)
    assert sum(world.view(peer) is None for peer in idle) == world.count("peers_evicted") > 5
    inside.check(world.node)


def test_configured_peers_are_never_evicted() -> None:
    world = World(peers=16, siblings=(SIBLING,))
    fill(world, 100, 11)
    world.advance(2 * KEEP_ALIVE)
    fill(world, 64, 12)
    assert world.count("peers_evicted") > 0
    assert world.holder(SIBLING.peer_id) == SIBLING.endpoint


def test_a_thousand_departed_peers_leave_empty_tables() -> None:
    """All tables are as empty as at the start, and can be filled again."""
    world = World(peers=1000, unvalidated_per_second=0)
    for _ in range(3):
        before = world.count("departures")
        assert (
            inside.crowd(world.node, 1000, number("11.0.0.1"), 300, world.mono_us, world.wall_ms)
            == 1000
        )
        world.take()
        inside.check(world.node)
        world.advance(6 * KEEP_ALIVE)
        assert world.count("departures") - before == 1000
        gauges = world.node.gauges()
        assert (
            gauges["peers"],
            gauges["connected"],
            gauges["clusters"],
            gauges["memberships"],
        ) == (0, 0, 0, 0)
        inside.check(world.node)


# --- memberships ---


def test_a_peer_has_272_memberships(world: World) -> None:
    """Those that it renews stay: clusters that are forged in its name push out each other."""
    peer = world.connect(Peer("198.51.100.7", subcluster=named("sub")))
    world.send(peer, peer.join())
    world.advance(2 * KEEP_ALIVE)
    world.send(peer, peer.join())
    forged = Peer(peer.address, peer_id=peer.peer_id)
    for i in range(300):
        forged.cluster = named(f"cluster {i}")
        world.send(forged, forged.join())
    assert world.node.gauges()["memberships"] == world.node.gauges()["clusters"] == 272
    assert world.count("member_table_full") == 30
    inside.check(world.node)
    world.connect_many(10, network="198.51.101", cluster=named("others"))
    sender = world.connect(Peer("198.51.100.8", subcluster=named("sub")))
    assert world.send(sender, sender.publish(b"x"))[0].to == peer.endpoint


def test_forged_joins_that_are_renewed_do_not_end_an_older_membership(world: World) -> None:
    peer = world.connect(Peer("198.51.100.7", subcluster=SUB))
    sender = world.connect(Peer("198.51.100.8", subcluster=SUB))
    forged = Peer(peer.address, peer_id=peer.peer_id)
    for second in range(3):
        for i in range(14 + second):
            forged.subcluster = named(f"forged {i}")
            world.send(forged, forged.join())
        world.advance(1)
    world.connect_many(10, network="198.51.101", subcluster=named("others"))
    assert world.send(sender, sender.publish(b"x"))[0].to == peer.endpoint


def test_a_forged_join_ends_no_membership_while_the_tables_are_nearly_full() -> None:
    world = World(peers=64)
    peer = world.connect(Peer("198.51.100.7", subcluster=SUB))
    sender = world.connect(Peer("198.51.100.8", subcluster=SUB))
    for i in range(20):
        greedy = world.connect(Peer(f"203.0.113.{i + 1}"))
        for j in range(16):
            greedy.cluster = named(f"cluster {i} {j}")
            world.send(greedy, greedy.join())
    forged = Peer(peer.address, peer_id=peer.peer_id, subcluster=named("forged"))
    world.send(forged, forged.join())
    assert world.send(sender, sender.publish(b"x"))[0].to == peer.endpoint


def test_a_membership_that_is_not_renewed_ends(world: World) -> None:
    peer = world.connect(Peer("198.51.100.7"))
    for minute in range(8):
        world.send(peer, Peer(peer.address, peer_id=peer.peer_id, cluster=named("kept")).join())
        world.advance(2 * KEEP_ALIVE + 1)
        assert len(world.known(peer)["clusters"]) == 2, minute
    world.advance(KEEP_ALIVE)
    assert world.known(peer)["clusters"] == [named("kept")[:8].hex()]
    inside.check(world.node)


def test_published_clusters_leave_room_for_members() -> None:
    """Packets of ever new clusters fill the cache, not the table in which members meet."""
    world = World(peers=64, replicated_per_minute=0)
    attacker = world.connect(Peer("198.51.100.66"))
    for i in range(1000):
        world.send(attacker, attacker.publish(b"%d" % i, cluster_id=named(f"cluster {i}")))
    assert world.cached() > 500
    world.connect_many(20, network="203.0.113", cluster=named("others"))
    one = world.connect(Peer("198.51.100.7", cluster=named("ours")))
    two = world.connect(Peer("198.51.100.8", cluster=named("ours")))
    sent = only(world.send(one, one.join()), codec.INTRO)
    assert two.endpoint in {item.to for item in sent}
    assert world.count("cluster_table_full") == world.count("member_table_full") == 0
    inside.check(world.node)


def test_members_of_many_clusters_leave_room_for_others() -> None:
    """Twenty peers that join 32 clusters each do not keep the members of other clusters apart."""
    world = World(peers=64, replicated_per_minute=0)
    for i in range(20):
        greedy = world.connect(Peer(f"203.0.113.{i + 1}"))
        for j in range(32):
            greedy.cluster = named(f"cluster {i} {j}")
            world.send(greedy, greedy.join())
    for i in range(20):
        one = world.connect(Peer(f"198.51.100.{i + 1}", cluster=named(f"ours {i}")))
        two = world.connect(Peer(f"198.51.101.{i + 1}", cluster=named(f"ours {i}")))
        sent = only(world.send(one, one.join()), codec.INTRO)
        assert two.endpoint in {item.to for item in sent}, i
    inside.check(world.node)


def test_a_peer_becomes_a_member_with_its_next_join_when_there_is_room() -> None:
    """It came while the table of clusters was full."""
    world = World(clusters=4)
    *first, late = world.connect_many(5, cluster=None)
    for peer in (*first, late):
        peer.cluster = named(peer.address)
        world.send(peer, peer.join())
    assert world.known(late)["clusters"] == []
    for peer in first:
        peer.alive = False
    world.advance(6 * KEEP_ALIVE)
    world.send(late, late.join())
    assert world.known(late)["clusters"] == [named(late.address)[:8].hex()]


@pytest.mark.parametrize("limit", ["peers_per_address", "peers_per_prefix"])
def test_a_limit_of_zero_peers_refuses_nobody(limit: str) -> None:
    world = World(**{limit: 0})

    peers = [world.connect(Peer("198.51.100.7", port)) for port in (9000, 9001, 9002)]

    assert all(world.known(peer)["connected"] for peer in peers)
    assert world.drops({}) == {}


@pytest.mark.parametrize(
    ("first_connects", "seconds", "is_replaced"),
    [(False, 5, False), (False, 11, True), (True, 11, False), (True, 46, True)],
    ids=["new", "lingering", "connected", "missed a heartbeat"],
)
def test_a_full_table_evicts_a_peer_that_did_not_connect_or_missed_a_heartbeat(
    first_connects: bool, seconds: int, is_replaced: bool
) -> None:
    world, first, second = World(peers=1, spare_peers=0), Peer("192.0.2.7"), Peer("192.0.2.8")
    (world.connect if first_connects else world.prove)(first)
    world.pass_time(seconds)

    world.send(second, second.ping(), follow=True)

    assert (world.view(first) is None, world.view(second) is not None) == (is_replaced, is_replaced)


@pytest.mark.parametrize("peer", [Peer("198.51.100.7"), SIBLING], ids=["client", "linked server"])
def test_another_nat_type_makes_the_node_ask_a_client_but_no_linked_server(peer: Peer) -> None:
    world = World(siblings=(SIBLING,))
    world.connect(peer)

    sent = world.send(peer, peer.connection_ping(natType=7))

    assert asked(sent) == ([] if peer is SIBLING else [peer.endpoint])
    assert world.known(peer)["natType"] == 31


def test_a_ping_does_not_rename_a_linked_server() -> None:
    world = World(siblings=(SIBLING,))
    world.prove(SIBLING)
    forged = Peer(*SIBLING.endpoint, peer_id=NAME)

    sent = world.send(forged, forged.connection_ping()) + world.send(forged, forged.join())

    assert (asked(sent), world.drops({})) == ([], {"name_taken": 2})
    assert (world.holder(SIBLING.peer_id), world.holder(NAME)) == (SIBLING.endpoint, None)


def test_a_full_table_keeps_a_linked_server_that_does_not_answer() -> None:
    world = World(peers=1, spare_peers=0, siblings=(SIBLING,))
    member, newcomer = world.connect(Peer("192.0.2.7")), Peer("192.0.2.8")

    world.send(newcomer, newcomer.ping(), follow=True)

    assert [bool(world.view(peer)) for peer in (SIBLING, member, newcomer)] == [True, True, False]


def test_a_newcomer_above_the_limit_of_its_address_evicts_nobody() -> None:
    world = World(peers=1, spare_peers=0, peers_per_address=1)
    first, second = world.prove(Peer("192.0.2.7")), Peer("192.0.2.7", 9001)
    world.pass_time(11)

    world.send(second, second.ping(), follow=True)

    assert (bool(world.view(first)), world.drops({})) == (True, {"peers_address": 1})


def test_a_peer_whose_name_was_refused_gets_a_free_one_with_a_ping(
    world: World, victim: Peer
) -> None:
    peer = world.prove(Peer("192.0.2.7", peer_id=NAME))
    peer.peer_id = named("free")

    world.send(peer, peer.connection_ping())

    assert world.holder(peer.peer_id) == peer.endpoint


def test_a_holder_is_connected_again_each_time_that_it_gets_its_name_back(
    world: World, victim: Peer
) -> None:
    """That is no new name, of which an endpoint gets only four in a minute."""
    thief, connected = Peer("192.0.2.7", peer_id=NAME), []
    to_thief = only(world.send(thief, thief.ping()), codec.PING)[0]

    for _ in range(6):
        world.send(thief, thief.pong(to_thief))
        world.pass_time(0.7)
        (to_victim,) = only(world.send(thief, thief.pong(to_thief)), codec.PING)
        connected.append(world.known(victim)["connected"])
        world.send(victim, victim.pong(to_victim))
        connected.append(world.known(victim)["connected"])

    assert connected == 6 * [False, True]


def test_a_peer_that_missed_a_heartbeat_is_evicted_before_one_that_did_not_connect() -> None:
    world, newcomer = World(peers=2, spare_peers=0), Peer("192.0.2.9")
    silent = world.connect(Peer("192.0.2.7"))
    world.pass_time(35)
    lingering = world.prove(Peer("192.0.2.8"))
    world.pass_time(11)

    world.send(newcomer, newcomer.ping(), follow=True)

    assert [bool(world.view(peer)) for peer in (silent, lingering, newcomer)] == [False, True, True]
