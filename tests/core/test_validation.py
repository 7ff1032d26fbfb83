"""Who is validated, which addresses are served, and what waits for a validation."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

import pytest

from srpnode.core import codec, node
from tests.core.behind import Behind
from tests.core.pair import Pair
from tests.support.core.world import (
    KEEP_ALIVE,
    MAIN,
    NODE_ADDRESS,
    NODE_ID,
    NODE_PORT,
    NODE_PROBE_PORT,
    START_MS,
    START_US,
    Endpoint,
    Peer,
    Sent,
    World,
    client,
    named,
    number,
    only,
    with_cookie,
)

VICTIM: Endpoint = ("198.51.100.200", 9000)


@pytest.fixture
def world() -> World:
    return World()


def question(world: World, source: Peer) -> Sent:
    """The ping that comes with the answer to the first ping of an unvalidated source."""
    (ping,) = only(world.send(source, source.ping()), codec.PING)
    return ping


# --- proofs ---


def test_a_peer_that_answers_our_ping_is_validated(world: World) -> None:
    peer = Peer("198.51.100.7")
    ping = question(world, peer)
    assert (ping.to, ping.socket, ping.local) == (peer.endpoint, MAIN, NODE_ADDRESS)
    # Without isReflection a client that is not ready yet throws on answering.
    assert ping.message["isReflection"] is True
    assert "isConnection" not in ping.message
    assert ping.message["requesterPeerId"] == NODE_ID.hex()
    assert world.send(peer, peer.pong(ping)) == []
    view = world.known(peer)
    assert view["validated"]
    assert not view["connected"]
    assert view["peerId"] == peer.peer_id.hex()


def test_nothing_is_stored_before_validation(world: World) -> None:
    for i in range(2000):
        peer = Peer(f"198.51.{i // 200}.{i % 200 + 1}", 2000 + i)
        world.send(peer, peer.connection_ping())
    gauges = world.node.gauges()
    assert gauges["peers"] == gauges["clusters"] == gauges["memberships"] == 0


def test_each_endpoint_and_each_node_has_its_ping_id(world: World) -> None:
    places = [Peer("198.51.100.7", 2000 + i) for i in range(50)]
    places += [Peer(f"198.51.100.{i + 8}") for i in range(50)]
    ids = {question(world, peer).message["pingId"] for peer in places}
    ids |= {question(World(seed=bytes([i]) * 32), places[0]).message["pingId"] for i in range(1, 9)}
    assert len(ids) == 108
    assert all(len(text) == 12 for text in ids)


def test_another_ping_id_proves_nothing(world: World) -> None:
    peer = Peer("198.51.100.7")
    ping = question(world, peer)
    right, guesses = ping.message["pingId"], random.Random(1)
    wrong = [f"{guesses.getrandbits(48):012x}" for _ in range(100)]
    wrong += [right[:i] + ("0" if right[i] != "0" else "1") + right[i + 1 :] for i in range(12)]
    wrong += [right + "0", "0" + right, question(World(seed=b"\1" * 32), peer).message["pingId"]]
    before = world.counters()
    for text in wrong:
        assert world.send(peer, peer.pong(ping, pingId=text)) == []
    assert world.drops(before) == {"pong_unasked": len(wrong)}
    assert world.view(peer) is None


def test_a_pong_without_ping_id_proves_nothing(world: World) -> None:
    peer = Peer("198.51.100.7")
    ids = {"requesterPeerId": NODE_ID.hex(), "responderPeerId": peer.peer_id.hex()}
    world.send(peer, codec.encode(codec.PONG, message=codec.write_message(ids)))
    assert world.drops({}) == {"pong_unasked": 1}
    assert world.view(peer) is None


def test_a_ping_id_proves_no_other_endpoint(world: World) -> None:
    """Who reads his own pingId cannot validate a victim with it, nor another port of his own."""
    attacker = Peer("198.51.100.66")
    ping = question(world, attacker)
    for place in (VICTIM, (attacker.address, attacker.port + 1), ("198.51.100.67", attacker.port)):
        world.send(place, attacker.pong(ping))
        assert world.view(place) is None
    assert world.drops({}) == {"pong_unasked": 3}


def test_a_recorded_pong_is_worthless_after_two_epochs(world: World) -> None:
    victim = Peer(*VICTIM)
    recorded = victim.pong(question(world, victim))
    world.send(victim, recorded)
    assert world.view(victim) is not None
    world.advance(5 * KEEP_ALIVE)
    before = world.counters()
    for _ in range(10):
        world.send(victim, recorded)
        world.advance(64)
    assert world.drops(before) == {"pong_unasked": 10}
    assert world.view(victim) is None


@pytest.mark.parametrize("late_s", [0.02, 0.5, 2.0, 60.0])
def test_a_pong_may_cross_the_change_of_the_epoch(late_s: float) -> None:
    for start_s in range(1000, 1064, 3):
        world = World(mono_us=start_s * 1_000_000)
        peer = Peer("198.51.100.7")
        ping = question(world, peer)
        world.pass_time(late_s)
        world.send(peer, peer.pong(ping))
        assert world.view(peer) is not None, start_s


def test_a_proof_from_before_a_restart_counts_only_for_the_same_seed_and_time(world: World) -> None:
    peer = Peer("198.51.100.7")
    answer = peer.pong(question(world, peer))
    same, later, other = World(), World(mono_us=START_US + 10**10), World(seed=b"\1" * 32)
    for after, counts in ((same, True), (later, False), (other, False)):
        after.send(peer, answer)
        assert (after.view(peer) is not None) == counts


def test_a_proof_lasts_four_keep_alives(world: World) -> None:
    """Datagrams that anybody can forge do not prolong it."""
    peer = world.connect(Peer("198.51.100.7", alive=False))
    for _ in range(15):
        world.advance(KEEP_ALIVE / 4)
        world.send(peer, peer.ping(natType=31))
        assert world.known(peer)["validated"]
    world.advance(KEEP_ALIVE / 4)
    before = world.counters()
    assert world.send(peer, peer.publish(b"too late")) == []
    assert world.drops(before) == {"unvalidated": 1}


def test_a_probe_is_not_asked_for_a_proof(world: World) -> None:
    """A client takes any ping on its probe socket for a step of its own reflection."""
    peer = Peer("198.51.100.7", 45000)
    probe = peer.ping(isReflection=True, isProbe=True, reflectionId="0123456789ab")
    assert [item.type for item in world.send(peer, probe)] == [codec.PONG]


def test_validated_peers_are_not_asked_again(world: World) -> None:
    peer = world.prove(Peer("198.51.100.7"))
    for ping in (peer.ping(), peer.connection_ping()):
        assert only(world.send(peer, ping), codec.PING) == []


@pytest.mark.parametrize("limits", [{"peers": 1, "spare_peers": 0}, {"peers_per_prefix": 1}])
def test_two_nodes_do_not_ping_each_other_for_ever(limits: dict[str, Any]) -> None:
    """Neither has a place for the other, and both answer a ping with a ping."""
    places = [("203.0.113.5", 3511), ("203.0.113.6", 3511)]
    worlds = [
        World(
            **limits,
            address=number(at),
            seed=at.encode()[-1:] * 32,
            peer_id=named(at),
        )
        for at, _ in places
    ]
    for world in worlds:
        world.connect(Peer("203.0.113.7"))
    queue = [(1, item) for item in worlds[1].send(places[0], Peer(places[0][0]).ping(natType=31))]
    exchanged = 0
    while queue:
        source, item = queue.pop(0)
        exchanged += 1
        assert exchanged < 20
        if item.to == places[1 - source]:
            queue += [
                (1 - source, answer)
                for answer in worlds[1 - source].send(places[source], item.data)
            ]


def test_two_peers_that_refuse_names_do_not_ping_each_other_for_ever(world: World) -> None:
    holder = world.connect(Peer("198.51.100.7"))
    other = world.prove(Peer("198.51.100.8"))
    other.peer_id = holder.peer_id
    asked = [only(world.send(other, other.ping(natType=31)), codec.PING) for _ in range(20)]
    assert sum(map(len, asked)) == 1


# --- cookies ---


def summary(peer: Peer, number: int) -> bytes:
    return peer.summary([named(str(number))])


def query(peer: Peer, number: int) -> bytes:
    return peer.query(named("packet"), named(str(number)), START_MS)


def intro(peer: Peer, number: int) -> bytes:
    return peer.intro(Peer(f"192.0.2.{number + 1}"))


def join(peer: Peer, number: int) -> bytes:
    return Peer(peer.address, subcluster=named(str(number))).join()


def connected_with_pong() -> tuple[World, Peer, Sent]:
    """The peer of a program, a connected peer, and the last pong that it got."""
    world = client()
    peer = world.connect(Peer("198.51.100.7"))
    (pong,) = only(world.send(peer, peer.ping()), codec.PONG)
    return world, peer, pong


@pytest.mark.parametrize("make", [summary, query, intro, join])
def test_packets_without_the_cookie_of_their_sender_are_dropped(
    make: Callable[[Peer, int], bytes],
) -> None:
    world, peer, pong = connected_with_pong()
    world.send(peer, make(peer, 0))
    assert world.count("drop_forged") == 0  # reference peers have no cookies
    world.send(peer, with_cookie(peer.ping(), pong))
    before = world.counters()
    world.send(peer, make(peer, 1))
    assert world.drops(before) == {"forged": 1}
    before = world.counters()
    world.send(peer, with_cookie(make(peer, 2), pong))
    assert world.drops(before) == {}


def test_a_peer_without_cookies_is_heard_where_another_was_before() -> None:
    world, peer, pong = connected_with_pong()
    for cookie in (8, 1):
        peer.cookie = cookie
        world.advance(KEEP_ALIVE + 1)  # it answers our heartbeat
        world.send(peer, with_cookie(peer.connection_ping(), pong) if cookie == 8 else peer.ping())
    assert world.send(peer, summary(peer, 0))
    assert world.count("drop_forged") == 0


def test_two_nodes_send_back_their_cookies() -> None:
    pair = Pair()
    pair.advance(3)
    pair.put(pair.one, [b"1", b"2"])
    pair.advance(2 * KEEP_ALIVE)
    assert pair.caches()[0] == pair.caches()[1] != set()
    syncs = (item.frame for item in only(pair.traffic, codec.SYNC))
    shown = {sync["clock"] for sync in syncs if sync["hops"] == 0}  # a copy keeps its own clock
    assert len(shown) == 2
    assert 1 not in shown
    assert {world.count("drop_forged") for world in pair.worlds} == {0}


# --- addresses ---

PUBLIC = ["1.1.1.1", "100.63.255.255", "100.128.0.0", "172.15.0.1", "172.32.0.1", "192.167.0.1",
          "192.169.0.1", "223.255.255.254", "169.253.0.1", "11.0.0.0"]  # fmt: skip
PRIVATE = ["10.0.0.9", "10.255.255.255", "172.16.0.1", "172.31.255.254", "192.168.0.1",
           "169.254.1.1", "192.168.255.255", "100.64.0.1", "100.127.255.254"]  # fmt: skip
LOOPBACK = ["127.0.0.9", "127.255.255.254"]
NEVER = ["0.0.0.0", "0.1.2.3", "224.0.0.1", "239.255.255.250", "240.0.0.1", "255.255.255.255"]


@pytest.mark.parametrize(
    ("own", "served"),
    [(NODE_ADDRESS, PUBLIC), ("10.0.0.1", PUBLIC + PRIVATE), ("127.0.0.1", PUBLIC + LOOPBACK)],
)
def test_a_node_serves_public_addresses_and_networks_of_its_own_kind(
    own: str, served: list[str]
) -> None:
    """Both as sources of datagrams, and as what a message names. Programs on its machine can always
    ask it."""
    for address in PUBLIC + PRIVATE + LOOPBACK + NEVER:
        world = client(address=number(own))
        introducer = world.connect(Peer("198.51.100.50", 3511))
        before = world.counters()
        answers = world.send((address, 9000), Peer(address).ping(), local=own)
        told = world.send(introducer, introducer.intro(Peer(address)))
        assert bool(told) == (address in served), address
        assert bool(answers) == (address in served + LOOPBACK), address
        refused = [told, answers].count([])
        assert world.drops(before) == ({"scope": refused} if refused else {})


@pytest.mark.parametrize("port", [1, 22, 53, 123, 1023])
def test_privileged_ports_are_served_only_where_the_operator_allows_it(port: int) -> None:
    """A reflector must not reach a victim's DNS or NTP."""
    for allowed in (False, True):
        world = client(privileged_ports=allowed)
        introducer = world.connect(Peer("198.51.100.50", 3511))
        other = Peer("198.51.100.7", port)
        assert bool(world.send(other, other.ping())) == allowed
        assert bool(world.send(introducer, introducer.intro(other))) == allowed


@pytest.mark.parametrize("port", [NODE_PORT, NODE_PROBE_PORT])
def test_nobody_can_aim_us_at_ourselves(port: int) -> None:
    world = client()
    introducer = world.connect(Peer("198.51.100.50", 3511))
    assert world.send(introducer, introducer.intro(Peer(NODE_ADDRESS, port))) == []
    assert world.drops({}) == {"scope": 1}


@pytest.mark.parametrize(
    ("subnet", "source", "is_answered"),
    [
        ((0, "172.17.0.1", 16), "172.17.0.9", True),
        ((0, "172.17.0.1", 16), "172.18.0.9", False),
        ((3, "172.17.0.1", 16), "172.17.0.9", False),
        ((0, "240.0.0.1", 16), "240.0.0.9", False),
    ],
    ids=["container", "other subnet", "other interface", "reserved"],
)
def test_a_private_source_is_answered_only_from_an_inner_subnet_on_its_interface(
    world: World, subnet: tuple[int, str, int], source: str, is_answered: bool
) -> None:
    """In a World, all datagrams arrive on interface 0."""
    world.node.ask(node.INNER_SUBNETS, node.pack_inner_subnets([subnet]))

    assert bool(world.send((source, 9000), Peer(source).ping())) == is_answered


def test_port_zero_is_never_used() -> None:
    world = World(privileged_ports=True)
    peer = Peer("198.51.100.7")

    sent = world.send(peer, peer.ping(probeExternalPort=0))

    assert {item.to for item in sent} == {peer.endpoint}


# --- parking ---


def test_a_join_waits_for_the_validation_of_its_sender(world: World) -> None:
    """A restarted node loses none."""
    member = world.connect(Peer("198.51.100.8"))
    joiner = Peer("198.51.100.7")
    (ping,) = world.send(joiner, joiner.join())
    assert (ping.type, ping.to) == (codec.PING, joiner.endpoint)
    sent = world.send(joiner, joiner.pong(ping))
    assert sorted(item.to for item in only(sent, codec.INTRO)) == [joiner.endpoint, member.endpoint]
    assert world.known(joiner)["connected"]


def test_a_connection_ping_waits_likewise(world: World) -> None:
    peer = Peer("198.51.100.7")
    world.send(peer, peer.connection_ping(), follow=True)
    assert world.known(peer)["connected"]


def join_rooms(world: World, joiner: Peer, rooms: list[bytes]) -> set[bytes]:
    """Joins before the validation. Returns the rooms in which the joiner then meets a member."""
    for host, room in enumerate(dict.fromkeys(rooms)):
        world.connect(Peer(f"192.0.2.{host + 1}", subcluster=room))
    for joiner.subcluster in rooms:
        (ping,) = world.send(joiner, joiner.join())
    sent = only(world.send(joiner, joiner.pong(ping)), codec.INTRO)
    return {item.frame["subcluster_id"] for item in sent if item.to == joiner.endpoint}


@pytest.mark.parametrize("copies", [1, 2])
def test_the_joins_of_three_rooms_wait_together(world: World, copies: int) -> None:
    rooms = [named(name) for name in "abc" for _ in range(copies)]

    assert join_rooms(world, Peer("198.51.100.7", join_key="k" * 44), rooms) == set(rooms)
    assert world.count("unparked") == 3


def test_of_too_many_joins_the_first_ones_and_the_last_one_wait(world: World) -> None:
    rooms = [named(name) for name in "abcdefghij"]

    assert join_rooms(world, Peer("198.51.100.7"), rooms) == {*rooms[:4], rooms[-1]}


def test_one_join_waits_for_each_room_of_an_endpoint(world: World) -> None:
    """A join is not replaced by a ping."""
    world.connect(Peer("198.51.100.8"))
    joiner = Peer("198.51.100.7")
    for i in range(10):
        world.send(joiner, joiner.join(packet_id=named(f"join {i}")))
    (ping,) = only(world.send(joiner, joiner.connection_ping()), codec.PING)
    assert len(only(world.send(joiner, joiner.pong(ping)), codec.INTRO)) == 2
    assert world.send(joiner, joiner.pong(ping)) == []
    assert world.count("unparked") == 1


def test_it_waits_for_four_seconds(world: World) -> None:
    world.connect(Peer("198.51.100.8"))
    joiner = Peer("198.51.100.7")
    (ping,) = world.send(joiner, joiner.join())
    world.pass_time(4.5)
    assert world.send(joiner, joiner.pong(ping)) == []


def test_a_join_in_the_name_of_a_victims_endpoint_waits_in_vain(world: World) -> None:
    """The attacker never sees the ping that the victim gets."""
    member = world.connect(Peer("198.51.100.8"))
    attacker = Peer("198.51.100.66")
    world.send(VICTIM, attacker.join())
    world.prove(attacker)
    assert only(member.received, codec.INTRO, codec.JOIN) == []
    assert world.view(VICTIM) is None


def test_a_peer_that_comes_after_a_flood_of_forged_joins_is_served() -> None:
    world = World(parked=64)
    world.connect(Peer("198.51.100.8"))
    for i in range(5000):
        forged = Peer(f"203.0.{i // 250}.{i % 250 + 1}", 5000)
        world.send(forged, forged.join())
    assert world.count("drop_parking_replaced") >= 5000 - 64
    joiner = Peer("198.51.100.7")
    assert len(only(world.send(joiner, joiner.join(), follow=True), codec.INTRO)) == 2


def ask_to_join(world: World, host: int) -> Callable[[], bool]:
    """Sends a join of a new source. The result responds, and tells whether the join has waited."""
    joiner = Peer(f"192.0.2.{host}")
    (ping,) = world.send(joiner, joiner.join())

    def respond() -> bool:
        world.send(joiner, joiner.pong(ping))
        return bool(world.known(joiner)["connected"])

    return respond


def test_the_join_that_has_waited_longest_makes_room_for_a_new_one() -> None:
    world, joiners = World(parked=2), []
    for host in range(1, 6):
        joiners.append(ask_to_join(world, host))
        world.pass_time(0.1)

    assert [respond() for respond in joiners] == [False, False, False, True, True]
    assert world.drops({}) == {"parking_replaced": 3}


@pytest.mark.parametrize("first", ["join", "ping"])
def test_the_later_packet_of_an_endpoint_is_the_one_that_waits(world: World, first: str) -> None:
    peer = Peer("198.51.100.7")
    world.send(peer, peer.join() if first == "join" else peer.connection_ping())
    peer.nat_type = 7

    world.send(peer, peer.join() if first == "join" else peer.connection_ping(), follow=True)

    assert (world.known(peer)["natType"], world.drops({})) == (7, {})


def test_a_join_that_has_waited_too_long_does_not_keep_a_ping_from_waiting(world: World) -> None:
    peer = Peer("198.51.100.7")
    world.send(peer, peer.join())
    world.pass_time(5)

    world.send(peer, peer.connection_ping(), follow=True)

    assert world.known(peer)["connected"]


@pytest.mark.parametrize(("hours", "drops"), [(1, {}), (2, {"forged": 1})])
def test_a_cookie_is_good_until_the_end_of_the_next_hour(hours: int, drops: dict[str, int]) -> None:
    world = World(keep_alive=3600)
    peer = world.connect(Peer("198.51.100.7"))
    (pong,) = world.send(peer, peer.ping())
    world.send(peer, with_cookie(peer.ping(), pong))
    world.pass_time(hours * 3600)

    world.send(peer, with_cookie(peer.join(), pong))

    assert world.drops({}) == drops


@pytest.mark.parametrize("kind", ["join", "query"])
def test_a_packet_without_the_cookie_of_its_sender_has_no_effect(world: World, kind: str) -> None:
    peer, other = world.connect_many(2)
    world.send(other, other.publish(b"x"))
    (pong,) = world.send(peer, peer.ping())
    world.send(peer, with_cookie(peer.ping(), pong))
    packet = peer.join() if kind == "join" else peer.query(codec.sha256(b"x"), NODE_ID, START_MS)

    assert world.send(peer, packet) == []
    assert world.send(peer, with_cookie(packet, pong)) != []


# --- our own pings ---


def test_a_client_tells_its_nat_type_only_when_it_knows_it() -> None:
    behind, stranger = Behind(7), Peer("192.0.2.7")
    early = only(behind.world.tick(), codec.PING)
    behind.carry(early)
    behind.find_out()

    late = question(behind.world, stranger)

    assert not any({"natType", "isConnection"} & ping.message.keys() for ping in early)
    assert late.message["natType"] == 7


def test_stale_packets_cause_at_most_one_ping_a_second(world: World) -> None:
    """The ping asks for the peer's clock, which may have been set back."""
    peer, pings = world.connect(Peer("198.51.100.7", traits=0)), []

    for seconds in (0, 0.9, 0.2):
        world.pass_time(seconds)
        sent = world.send(peer, peer.query(named("x"), named("q"), START_MS - 10_000))
        pings.append(len(only(sent, codec.PING)))

    assert pings == [1, 0, 1]
