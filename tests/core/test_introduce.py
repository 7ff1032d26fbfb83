"""Introductions: the node tells two validated peers the endpoints of each other."""

from __future__ import annotations

import itertools
from typing import Any

import pytest

from srpnode.core import codec
from tests.core.joins import introduced, join, passed_on, stamped
from tests.support.core import inside
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_ID,
    SUB,
    Peer,
    World,
    named,
    number,
    only,
)

HARD, EASY = (5, 13, 21, 29), (7, 15, 23, 31)


@pytest.fixture
def world() -> World:
    return World()


@pytest.mark.usefixtures("strangers")
def test_both_peers_of_an_introduction_get_the_endpoint_of_the_other(world: World) -> None:
    """Everything that both sides are told."""
    other = world.connect(Peer("198.51.100.8", nat_type=7))
    joiner = world.connect(Peer("198.51.100.7", nat_type=15, subcluster=named("sub")))
    world.pass_time(1.234)
    sent = world.send(joiner, joiner.join(clock=5))
    assert introduced(sent, joiner) == [other.endpoint]
    for item, about in zip(sent, (joiner, other), strict=True):
        assert item.message == {
            "requesterPeerId": about.peer_id.hex(),
            "responderPeerId": NODE_ID.hex(),
            "isRendezvous": False,
            "natType": about.nat_type,
            "address": about.address,
            "port": about.port,
        }
        frame = item.frame
        assert frame["hops"] == 2
        assert frame["clock"] == 1
        assert frame["cluster_id"] == joiner.cluster
        assert frame["subcluster_id"] == joiner.subcluster
        assert frame["usr1"] == b"\0"  # reference peers get no time
        assert len(frame["packet_id"]) == 32
    assert sent[0].frame["packet_id"] != sent[1].frame["packet_id"]


def test_all_members_get_the_same_introduction(world: World) -> None:
    """Every other has a packetId of its own: a client takes each once."""
    members = world.connect_many(5, nat_type=7)
    joiner = world.connect(Peer("198.51.101.7", nat_type=15))
    sent = only(world.send(joiner, joiner.join()), codec.INTRO)
    assert len({item.data for item in sent if item.to != joiner.endpoint}) == 1
    assert len({item.frame["packet_id"] for item in sent}) == 1 + len(members)


def test_a_member_whose_bandwidth_is_used_up_spoils_no_other_introduction() -> None:
    world = World(address_out_bytes_per_second=10_000)
    members = world.connect_many(4)
    source = world.connect(Peer("192.0.2.1"))
    for i in range(20):
        world.send(source, source.stream(members[0].peer_id, bytes([i]) * 1000))
    for i in range(8):
        joiner = world.prove(Peer(f"198.51.101.{i + 1}"))
        told = [item for item in world.send(joiner, joiner.join()) if item.to != joiner.endpoint]
        assert {item.message["requesterPeerId"] for item in told} == {joiner.peer_id.hex()}


# --- who meets whom ---


@pytest.mark.usefixtures("strangers")
def test_members_of_the_subcluster_first_then_of_the_cluster(world: World) -> None:
    near = world.connect_many(3, network="198.51.101")
    close = world.connect_many(2, network="198.51.102", subcluster=SUB)
    world.connect_many(5, network="198.51.103", cluster=named("another"), subcluster=SUB)
    met = join(world, world.connect(Peer("198.51.100.7", subcluster=SUB)))
    assert set(met[:2]) == {peer.endpoint for peer in close}
    assert len(met) == 3
    assert met[2] in {peer.endpoint for peer in near}


@pytest.mark.parametrize("count", [0, 1, 2, 3, 4])
@pytest.mark.usefixtures("strangers")
def test_others_only_for_places_left_free(world: World, count: int) -> None:
    members = world.connect_many(count, network="198.51.101")
    others = world.connect_many(10, network="198.51.102", cluster=named("another"))
    met = join(world, world.connect(Peer("198.51.100.7")))
    assert set(met[:count]) == {peer.endpoint for peer in members}
    assert set(met[count:]) <= {peer.endpoint for peer in others}
    assert len(met) == max(count, 3)


def test_everybody_of_a_cluster_meets_everybody(world: World) -> None:
    """Fifty clients in five clusters."""
    clients = [Peer(f"198.51.100.{i + 1}", cluster=named(f"cluster {i % 5}")) for i in range(50)]
    met = set()
    for client in clients:
        world.connect(client)
        met |= {frozenset((client.endpoint, other)) for other in join(world, client)}
    for one, two in itertools.combinations(clients, 2):
        assert one.cluster != two.cluster or frozenset((one.endpoint, two.endpoint)) in met


def test_repeated_joins_go_round_a_large_cluster() -> None:
    """A third of the limit each time."""
    world = World(introductions=18)
    others = world.connect_many(20, subcluster=SUB)
    joiner = world.connect(Peer("198.51.101.7", subcluster=SUB))
    join(world, joiner)
    world.advance(2 * KEEP_ALIVE + 1)
    met: set[tuple[str, int]] = set()
    for _ in range(7):
        new = join(world, joiner)
        assert len(new) == 6
        met |= set(new)
        world.advance(2 * KEEP_ALIVE + 1)
    assert met == {peer.endpoint for peer in others}


def test_introductions_that_start_port_guessing_come_last(world):
    """A reference peer queues its pings behind the 1024 datagrams of each such attempt."""
    for i in range(6):
        world.connect(Peer(f"198.51.{i + 1}.1", nat_type=(5, 7)[i % 2], subcluster=SUB))
    joiner = world.connect(Peer("198.51.100.7", nat_type=7, subcluster=SUB))

    world.send(joiner, joiner.join())

    intros = only(joiner.received, codec.INTRO)
    assert [item.message["natType"] for item in intros] == [7, 7, 7, 5, 5, 5]


@pytest.mark.parametrize("is_joiner", [True, False])
@pytest.mark.parametrize(("join_key", "is_listed_at_once"), [(None, True), ("a key", False)])
def test_version_0_5_behind_a_hard_nat_is_made_to_list_an_open_member(
    world, is_joiner, join_key, is_listed_at_once
):
    hard = world.prove(Peer("198.51.100.7", nat_type=5, subcluster=SUB, join_key=join_key))
    easy = world.prove(Peer("198.51.101.7", nat_type=31, subcluster=SUB))

    for peer in (easy, hard) if is_joiner else (hard, easy):
        world.send(peer, peer.join())

    (to_hard,), (to_easy,) = (only(peer.received, codec.INTRO) for peer in (hard, easy))
    told = to_hard.message["natType"], bytes.fromhex(to_hard.message["responderPeerId"])
    assert told == ((5, easy.peer_id) if is_listed_at_once else (31, NODE_ID))
    assert (to_hard.message["address"], to_hard.message["port"]) == easy.endpoint
    assert to_easy.message["responderPeerId"] == NODE_ID.hex()


@pytest.mark.parametrize("is_joiner", [True, False])
@pytest.mark.parametrize("join_key", [None, "a key"])
def test_a_rendezvous_makes_a_hard_reference_peer_list_an_open_member(world, is_joiner, join_key):
    """The member sends its own joins to another server."""
    hard = world.prove(Peer("198.51.100.7", nat_type=5, subcluster=SUB, join_key=join_key))
    easy = world.prove(Peer("198.51.101.7", nat_type=31, subcluster=SUB, join_key=join_key))
    joiner, member = (hard, easy) if is_joiner else (easy, hard)
    join(world, joiner)
    member.join_key = None  # the response to a rendezvous has none in any version

    world.send(member, member.join(hops=0, rendezvousRequesterPeerId=joiner.peer_id.hex()))

    (to_hard,) = only(hard.received, codec.INTRO)
    assert to_hard.message["responderPeerId"] == easy.peer_id.hex()


@pytest.mark.parametrize("is_first", [True, False])
def test_version_0_5_behind_a_hard_nat_meets_no_peer_before_both_are_members(world, is_first):
    """It ignores a second introduction, so it would never learn of the room."""
    hard = world.connect(Peer("198.51.100.7", nat_type=5, cluster=None))
    easy = world.connect(Peer("198.51.101.7", nat_type=31, cluster=None))
    for peer in (hard, easy):
        peer.cluster, peer.subcluster = CLUSTER, SUB
    first, second = (hard, easy) if is_first else (easy, hard)

    assert not join(world, first)
    assert join(world, second)

    (to_hard,) = only(hard.received, codec.INTRO)
    assert to_hard.message["responderPeerId"] == easy.peer_id.hex()


@pytest.mark.parametrize("one", HARD + EASY)
@pytest.mark.parametrize("two", HARD + EASY)
@pytest.mark.usefixtures("strangers")
def test_peers_of_other_clusters_meet_only_if_a_few_pings_connect_them(one: int, two: int) -> None:
    """The others would need us as their proxy, or the port pool."""
    is_cheap = {one, two} <= set(EASY) or bool({one, two} & {15, 31})
    for cluster in ("cluster", "another"):
        world = World()
        other = Peer("198.51.101.1", nat_type=one, cluster=named(cluster), join_key="a key")
        join(world, world.connect(other))
        met = join(world, world.connect(Peer("198.51.100.7", nat_type=two, join_key="a key")))
        assert len(met) == (cluster == "cluster" or is_cheap)


@pytest.mark.parametrize(("one", "two"), [(5, 7), (7, 5), (5, 5)])
@pytest.mark.parametrize("room", [SUB, named("another")])
def test_only_members_of_one_room_guess_ports_or_get_a_relay(world, one, two, room):
    world.connect(Peer("198.51.101.1", nat_type=one, subcluster=room))
    met = join(world, world.connect(Peer("198.51.100.7", nat_type=two, subcluster=SUB)))
    assert len(met) == (room == SUB)


@pytest.mark.parametrize(("nat_type", "meets"), [(5, False), (7, True)])
@pytest.mark.usefixtures("strangers")
def test_a_rendezvous_makes_no_stranger_guess_ports(world: World, nat_type: int, meets: bool):
    """A reference peer answers relayed joins for all rooms of its cluster."""
    joiner = world.connect(Peer("198.51.100.7", nat_type=7, subcluster=SUB))
    stranger = world.connect(Peer("198.51.101.1", nat_type=nat_type, subcluster=named("another")))
    join(world, stranger)
    stranger.subcluster = SUB
    answer = stranger.join(hops=0, rendezvousRequesterPeerId=joiner.peer_id.hex())
    assert bool(only(world.send(stranger, answer), codec.INTRO)) == meets


@pytest.mark.usefixtures("strangers")
def test_the_join_of_another_server_reaches_no_stranger_that_would_guess_ports() -> None:
    server = Peer("203.0.113.6", 3511)
    world = World(siblings=(server,))
    world.advance(1)
    member = world.connect(Peer("198.51.100.1", nat_type=5, subcluster=SUB))
    cheap = world.connect(Peer("198.51.101.1", nat_type=7, subcluster=named("another")))
    world.connect(Peer("198.51.102.1", nat_type=5, subcluster=named("another")))
    joiner = Peer("192.0.2.77", nat_type=7, subcluster=SUB)
    sent = passed_on(world, server, stamped(joiner, server))
    assert {item.to for item in sent} == {member.endpoint, cheap.endpoint}


@pytest.mark.parametrize(("here", "there"), [(5, 31), (15, 5), (5, 5)])
def test_with_a_hard_nat_the_join_of_another_server_reaches_only_members(here, there):
    server = Peer("203.0.113.6", 3511)
    world = World(siblings=(server,))
    world.advance(1)
    member = world.connect(Peer("198.51.100.1", nat_type=here, subcluster=SUB))
    world.connect(Peer("198.51.101.1", nat_type=here, subcluster=named("another")))
    joiner = Peer("192.0.2.77", nat_type=there, subcluster=SUB)

    sent = passed_on(world, server, stamped(joiner, server))

    assert {item.to for item in sent} == {member.endpoint}


@pytest.mark.parametrize("own", ["203.0.113.5", "10.0.0.1", "127.0.0.1"])
def test_introductions_stay_within_one_kind_of_network(own: str) -> None:
    """Who is told to send to somebody's 10.0.0.7 elsewhere sends to another machine."""
    kinds = {"203.0.113.5": ["198.51.100.8", "203.0.113.9"]}
    places = [*kinds["203.0.113.5"], own[:-1] + "77", own[:-1] + "88"]
    for one, two in itertools.combinations(places, 2):
        world = World(address=number(own))
        other = world.connect(Peer(two))
        joiner = world.connect(Peer(one))
        ask = joiner.join(hops=0, rendezvousRequesterPeerId=other.peer_id.hex())
        alike = one.startswith(("10.", "127.")) == two.startswith(("10.", "127."))
        assert bool(join(world, joiner)) == alike
        assert bool(only(world.send(joiner, ask), codec.INTRO)) == alike


def test_indexed_peers_are_not_introduced() -> None:
    sibling = Peer("203.0.113.6", 3511, peer_id=named("sibling"))
    world = World(siblings=(sibling,))
    world.advance(1)
    world.send(sibling, sibling.connection_ping())
    joiner = world.connect(Peer("198.51.100.7"))
    assert world.send(sibling, sibling.join()) == []
    sent = world.send(joiner, joiner.join())
    assert only(sent, codec.INTRO) == []
    assert [item.to for item in only(sent, codec.JOIN)] == [sibling.endpoint]


def test_nobody_is_introduced_to_a_silent_peer(world: World) -> None:
    world.connect(Peer("198.51.100.8", alive=False))
    world.pass_time(4 * KEEP_ALIVE + 1)
    assert join(world, world.connect(Peer("198.51.100.7"))) == []


def test_a_busy_member_is_introduced_where_others_are_lacking() -> None:
    """A member is busy if it has not answered the last ping."""
    world = World(introductions=3)
    busy = world.connect(Peer("198.51.100.8", alive=False))
    world.advance(KEEP_ALIVE + 4)
    assert join(world, world.connect(Peer("198.51.100.7"))) == [busy.endpoint]
    world.connect_many(2, network="198.51.101")
    met = join(world, world.connect(Peer("198.51.100.10")))
    assert len(met) == 3
    assert busy.endpoint not in met


@pytest.mark.parametrize("by_rendezvous", [True, False])
def test_a_peer_takes_part_in_so_many_introductions(world: World, by_rendezvous: bool) -> None:
    """However many ask for it; a minute brings new ones."""
    world.node.set_limits(introductions_per_minute=30)
    victim = world.connect(Peer("192.0.2.77"))
    for i in range(60):
        other = world.prove(Peer(f"198.51.100.{i + 1}"))
        wanted: dict[str, Any] = (
            {"rendezvousRequesterPeerId": victim.peer_id.hex()} if by_rendezvous else {}
        )
        world.send(other, other.join(**wanted))
    assert len(only(victim.received, codec.INTRO)) == 30
    assert world.count("introductions_full") >= world.count("members_postponed") > 0


def test_peers_of_other_clusters_take_a_sixteenth_of_them(world: World) -> None:
    """A flood of joins for random clusters leaves a peer its introductions to its own."""
    world.node.set_limits(introductions_per_minute=160)
    victim = world.connect(Peer("192.0.2.77"))
    for i in range(100):
        liar = world.connect(Peer(f"198.51.100.{i + 1}", cluster=named(f"random {i}")))
        world.send(liar, liar.join())
    assert len(only(victim.received, codec.INTRO)) <= 10
    assert world.count("members_postponed") == 0
    assert victim.endpoint in join(world, world.connect(Peer("198.51.101.1")))


def test_joins_in_its_name_leave_a_peer_half_of_its_introductions(world: World) -> None:
    """Anybody can forge them. Peers that come later still meet it."""
    world.node.set_limits(introductions_per_minute=40)
    victim = world.connect(Peer("192.0.2.77", subcluster=SUB))
    for other in world.connect_many(60):
        join = Peer(victim.address, peer_id=victim.peer_id).join(
            rendezvousRequesterPeerId=other.peer_id.hex()
        )
        world.send(victim, join)
    assert world.count("introductions_full") > 0
    newcomer = world.prove(Peer("198.51.101.1", subcluster=SUB))
    assert victim.endpoint in introduced(world.send(newcomer, newcomer.join()), newcomer)


# --- echoes ---
# A pong names no cluster, and a connected peer takes no second introduction: a join tells them.


@pytest.mark.usefixtures("strangers")
def test_a_joiner_behind_a_hard_nat_hears_of_an_easy_member_by_a_join() -> None:
    world = World()
    easy = world.connect(Peer("198.51.100.8", nat_type=31))
    hard = world.connect(Peer("198.51.100.9", nat_type=5, subcluster=SUB, join_key="a key"))
    world.send(hard, hard.join())
    echo, again = only(world.advance(5), codec.JOIN)
    assert echo.to == again.to == hard.endpoint
    assert echo.frame["hops"] == 16  # for the joiner alone: nobody passes it on
    assert (echo.frame["cluster_id"], echo.frame["subcluster_id"]) == (hard.cluster, SUB)
    assert (
        echo.message
        == again.message
        == {
            "requesterPeerId": easy.peer_id.hex(),
            "natType": 31,
            "address": easy.address,
            "port": easy.port,
        }
    )
    assert again.frame["packet_id"] != echo.frame["packet_id"]  # a client takes each once


@pytest.mark.parametrize("nat_type", [31, 15])
def test_a_reference_member_behind_a_hard_nat_hears_of_an_easy_joiner(nat_type: int) -> None:
    world = World()
    member = world.connect(Peer("198.51.100.8", nat_type=5, subcluster=SUB))
    world.connect(Peer("198.51.101.8", nat_type=5, subcluster=SUB, cookie=77))  # one of ours
    world.connect(Peer("198.51.102.8", nat_type=5, subcluster=named("other")))
    joiner = world.connect(Peer("198.51.103.8", nat_type=nat_type, subcluster=SUB))
    world.send(joiner, joiner.join())
    (echo,) = only(world.advance(5), codec.JOIN)
    assert echo.to == member.endpoint
    assert echo.message["requesterPeerId"] == joiner.peer_id.hex()
    assert (echo.frame["hops"], echo.frame["subcluster_id"]) == (16, SUB)


def test_a_joiner_of_a_second_subcluster_and_its_members_hear_of_each_other_by_joins() -> None:
    world = World()
    member = world.connect(Peer("198.51.100.8", subcluster=named("two")))
    joiner = world.connect(Peer("198.51.100.9", subcluster=named("one")))
    for peer in (member, joiner):
        world.send(peer, peer.join())
    assert only(world.advance(3), codec.JOIN) == []
    joiner.subcluster = named("two")
    world.send(joiner, joiner.join())
    echoes = only(world.advance(3), codec.JOIN)
    assert {(echo.to, echo.message["requesterPeerId"]) for echo in echoes} == {
        (joiner.endpoint, member.peer_id.hex()),
        (member.endpoint, joiner.peer_id.hex()),
    }
    assert [(echo.frame["hops"], echo.frame["subcluster_id"]) for echo in echoes] == [
        (16, named("two"))
    ] * 2
    world.advance(100)
    world.send(joiner, joiner.join())
    assert only(world.advance(3), codec.JOIN) == [], "once more, for the same"


@pytest.mark.parametrize(("join_key", "counts"), [("a key", [2, 2]), (None, [2, 0])])
def test_only_version_0_6_hears_of_a_second_room_again_after_a_fallback(join_key, counts):
    """Both joins to a peer take only one place of `deferred_joins_per_peer`."""
    world = World(deferred_joins_per_peer=3)  # the third place is for the reminders
    member = world.prove(Peer("198.51.100.8", nat_type=5, subcluster=SUB, join_key=join_key))
    joiner = world.prove(Peer("198.51.101.9", nat_type=7, subcluster=named("1"), join_key=join_key))
    for peer in (member, joiner):
        world.send(peer, peer.join())
    world.advance(3)

    joiner.subcluster = SUB
    world.send(joiner, joiner.join())

    joins = [only(world.advance(2), codec.JOIN) for _ in range(2)]
    echoes = [[item for item in part if "rendezvousDeadline" not in item.message] for part in joins]
    assert [len(part) for part in echoes] == counts
    assert len({item.frame["packet_id"] for part in echoes for item in part}) == sum(counts)


@pytest.mark.parametrize(("joiner", "member"), [(31, 31), (7, 31), (5, 7), (5, 5)])
def test_nobody_else_gets_an_echo(world: World, joiner: int, member: int) -> None:
    """Only the reminders of test_partners.py, which have a deadline."""
    world.connect(Peer("198.51.100.8", nat_type=member))
    join(world, world.connect(Peer("198.51.100.9", nat_type=joiner)))
    assert all("rendezvousDeadline" in item.message for item in only(world.advance(3), codec.JOIN))


def test_a_joiner_that_leaves_gets_no_echo(world: World) -> None:
    world.connect(Peer("198.51.100.8", nat_type=31))
    join(world, world.connect(Peer("198.51.100.9", nat_type=5)))
    world.pass_time(1000)
    assert only(world.tick(), codec.JOIN) == []
    inside.check(world.node)


def test_our_own_client_gets_the_time_in_its_introduction(world):
    ours = world.connect(Peer("198.51.100.8", cookie=77_777))
    joiner = world.connect(Peer("198.51.100.7"))

    intros = only(world.send(joiner, joiner.join()), codec.INTRO)

    times = {item.to: item.frame["usr1"] for item in intros}
    assert times == {ours.endpoint: str(world.wall_ms).encode(), joiner.endpoint: b"\0"}
