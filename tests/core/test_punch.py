"""Connecting to peers that we were introduced to: by the right way, and to nobody's harm."""

from __future__ import annotations

from typing import Any

import pytest

from srpnode.core import codec
from tests.core.paths import events, ways
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_ID,
    SUB,
    Peer,
    Sent,
    World,
    client,
    named,
    only,
)

CONFIGURED = Peer("203.0.113.1", 3511, peer_id=named("configured"))


def peer(nat_type: int = 31, **settings: Any) -> World:
    """A peer of an application behind such a NAT. It knows one well-known peer."""
    world = client(nat_type=nat_type, siblings=(CONFIGURED,), **{"attempts": 64, **settings})
    world.prove(CONFIGURED)
    return world


def aim(world: World, by: Peer, targets: list[Peer], seconds: float = 3.0) -> list[Sent]:
    """What leaves for these when one peer introduces them all; they never answer."""
    sent: list[Sent] = []
    for target in targets:
        sent += world.send(by, by.intro(target, wall_ms=world.wall_ms))
    for _ in range(round(seconds / 0.005)):
        world.pass_time(0.005)
        sent += world.tick()
    return [item for item in sent if item.to[0] in {target.address for target in targets}]


# --- the way by both NAT types ---


@pytest.mark.parametrize(
    ("ours", "theirs", "pings", "openers"),
    [
        (31, 31, 6, 0), (31, 5, 6, 0), (15, 5, 6, 0), (7, 31, 6, 0), (7, 15, 6, 0), (7, 7, 6, 0),
        (5, 31, 6, 0), (5, 15, 6, 0), (7, 5, 0, 1024), (5, 7, 1024, 0), (5, 5, 0, 0),
    ],
)  # fmt: skip
def test_the_way_depends_on_both_nats(ours: int, theirs: int, pings: int, openers: int) -> None:
    """Who is not reached in two seconds is reached through the introducer, as an event tells."""
    world = peer(nat_type=ours)
    world.node.open_pool(256)
    target = Peer("198.51.100.8", nat_type=theirs)
    sent = aim(world, CONFIGURED, [target])
    assert len([item for item in sent if item.data == b"\1"]) == openers
    assert len(only([item for item in sent if len(item.data) > 1], codec.PING)) == pings
    assert len({item.to[1] for item in sent if item.data == b"\1"}) == openers
    assert events(world, "join") == [
        ("join", target.peer_id, CLUSTER, SUB, theirs, False, target.endpoint)
    ]
    world.node.stream(target.stream(target.peer_id, b"x"))
    assert [item.to for item in world.take()] == [CONFIGURED.endpoint]


def test_a_peer_that_comes_by_itself_needs_no_proxy_any_more() -> None:
    world = peer(nat_type=7)
    hard = Peer("198.51.100.8", nat_type=5, subcluster=SUB)
    aim(world, CONFIGURED, [hard])
    events(world, "join")
    hard.port = 7777
    world.send(hard, hard.connection_ping(), follow=True)
    assert events(world, "join") == [("join", hard.peer_id, CLUSTER, SUB, 5, True, hard.endpoint)]
    world.node.stream(hard.stream(hard.peer_id, b"x"))
    assert [item.to for item in world.take()] == [hard.endpoint]
    assert world.count("proxies_upgraded") == 1


def test_who_is_reached_is_told_our_cluster_twice() -> None:
    """What reached it may have been a pong, which names none, and one ping may be lost."""
    world = peer()
    other = Peer("198.51.100.8", subcluster=SUB)
    (ping,) = only(world.send(CONFIGURED, CONFIGURED.intro(other)), codec.PING)
    sent = world.send(other, other.pong(ping, isConnection=True))
    assert [event[:2] for event in events(world, "join")] == [("join", other.peer_id)]
    sent += world.advance(2)
    pings = [item for item in only(sent, codec.PING) if item.to == other.endpoint]
    assert [item.frame["subcluster_id"] for item in pings] == [SUB, SUB]
    assert all(item.message["isConnection"] for item in pings)


def test_every_socket_pings_once_more_when_all_ports_of_the_other_are_open() -> None:
    """The other side opens its ports for a second. Two attempts at a time use all sockets each."""
    world = peer(nat_type=5)
    world.node.open_pool(256)
    targets = [Peer(f"198.51.{i}.1", 4000, nat_type=7) for i in range(2)]
    for target in targets:
        world.send(CONFIGURED, CONFIGURED.intro(target))
    last: dict[str, dict[int, float]] = {target.address: {} for target in targets}
    for step in range(2000):
        world.pass_time(0.001)
        for item in only(world.tick(), codec.PING):
            if item.to[0] in last:
                last[item.to[0]][item.socket] = step / 1000
    for sockets in last.values():
        assert len(sockets) == 256
        assert min(sockets.values()) > 1.2
        assert max(sockets.values()) < 1.7  # the answer has time to come


def test_who_comes_through_an_opened_port_without_a_proof_is_reached_by_proxy() -> None:
    """A reference peer behind a hard NAT answers from another port than it connects from.

    What it streams from there is heard, and pings keep the port open. A forged ping brings no more.
    """
    world = peer(nat_type=7)
    hard = Peer("198.51.100.8", nat_type=5, subcluster=SUB, alive=False)
    openers = aim(world, CONFIGURED, [hard], seconds=0.1)
    place = (hard.address, openers[7].to[1])
    stream = hard.stream(NODE_ID, b"hello")
    assert world.send(place, stream) == []
    assert events(world, "stream") == []
    world.send(place, hard.connection_ping())
    world.send(place, stream)
    assert events(world, "stream") == [("stream", stream, place)]
    sent = [item for item in world.advance(3 * KEEP_ALIVE) if item.to[0] == hard.address]
    assert {item.to for item in sent} == {place}
    assert 3 <= len(sent) <= 6
    world.node.stream(hard.stream(hard.peer_id, b"back"))
    assert [item.to for item in world.take()] == [CONFIGURED.endpoint]


# --- limits ---


def test_ports_opened_in_one_network_are_limited() -> None:
    """A sixteenth of probes_per_minute."""
    world = peer(nat_type=7)
    targets = [Peer(f"198.51.100.{i + 1}", nat_type=5) for i in range(50)]
    sent = aim(world, CONFIGURED, targets)
    assert {item.data for item in sent} == {b"\1"}
    assert len(sent) == 2048  # four attempts share the ports that our router has room for
    assert world.count("drop_probe_budget") == 46
    told = events(world, "join")
    assert {event[1] for event in told} == {target.peer_id for target in targets}
    assert not any(event[5] for event in told)


def test_invented_peers_take_no_place_of_those_that_a_configured_one_introduces() -> None:
    """Neither the way to a peer behind a proxy, nor the attempt to reach another."""
    world = peer(nat_type=5)
    member = world.connect(Peer("203.0.113.50"))
    hard, easy = Peer("198.51.100.8", nat_type=5), Peer("198.51.100.9")
    aim(world, CONFIGURED, [hard], seconds=0)
    world.pass_time(1)
    for nat_type in (5, 31):
        crowd = [Peer(f"192.{nat_type}.{i}.1", nat_type=nat_type) for i in range(100)]
        aim(world, member, crowd, seconds=0)
    assert len(aim(world, CONFIGURED, [easy])) == 6
    world.node.stream(hard.stream(hard.peer_id, b"x"))
    assert [item.to for item in world.take()] == [CONFIGURED.endpoint]


def test_a_configured_peer_corrects_a_false_introduction() -> None:
    """Or whoever introduces a member at a wrong place every two seconds keeps us from it."""
    world = peer()
    liar = world.connect(Peer("203.0.113.50"))
    member = Peer("198.51.100.9")
    aim(world, liar, [Peer("192.0.2.1", peer_id=member.peer_id)], seconds=0)
    assert len(aim(world, CONFIGURED, [member])) == 6


def test_a_configured_peer_corrects_a_false_nat_type() -> None:
    """A peer that nobody can reach directly would get our streams from whoever said that."""
    world = peer(nat_type=7)
    liar = world.connect(Peer("203.0.113.50"))
    member = Peer("198.51.100.9", nat_type=7)
    aim(world, liar, [Peer(member.address, member.port, peer_id=member.peer_id, nat_type=5)])
    assert len(only(aim(world, CONFIGURED, [member]), codec.PING)) == 6


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize(
    ("nat_type", "address"), [(5, "203.0.113.50"), (31, "203.0.113.50"), (31, "198.51.100.9")]
)
def test_a_name_belongs_to_the_place_where_a_configured_peer_introduces_it(
    nat_type: int, address: str, is_first: bool
) -> None:
    """Or whoever tells us a member's peerId gets our streams to it. 5: we reach it by proxy."""
    world = peer(nat_type)
    member = Peer("198.51.100.9", nat_type=nat_type, subcluster=SUB)
    liar = Peer(address, 9001, peer_id=member.peer_id)
    if is_first:
        world.connect(liar)
    for _ in range(3):
        world.peers[member.endpoint] = member
        world.send(CONFIGURED, CONFIGURED.intro(member, wall_ms=world.wall_ms))
        world.send(liar, liar.connection_ping(), follow=True)
        world.advance(KEEP_ALIVE)
        assert ways(world, member) == {(member if nat_type == 31 else CONFIGURED).endpoint}
    assert events(world, "leave") == []


def test_a_member_whose_nat_changes_its_port_is_reached_there() -> None:
    """Nobody introduces it again. If it was a neighbour, the member has its name back at once."""
    world = peer()
    member = Peer("198.51.100.9", subcluster=SUB)
    aim(world, CONFIGURED, [member])
    world.connect(member)
    moved = Peer(member.address, 9001, peer_id=member.peer_id, subcluster=SUB)
    member.alive = False
    for _ in range(3):
        world.send(moved, moved.connection_ping(), follow=True)
        world.advance(1)
    assert ways(world, member) == {moved.endpoint}
    member.alive = True
    world.advance(KEEP_ALIVE)
    assert ways(world, member) == {member.endpoint}


def test_no_introduction_moves_a_configured_peer() -> None:
    world = peer()
    aim(world, CONFIGURED, [Peer("192.0.2.1", peer_id=CONFIGURED.peer_id)])
    assert world.holder(CONFIGURED.peer_id) == CONFIGURED.endpoint


def test_a_later_introduction_takes_no_name_from_a_member_that_answers() -> None:
    """Anybody can forge one in the name of a configured peer."""
    world = peer()
    member = world.connect(Peer("198.51.100.9", subcluster=SUB))
    world.send(CONFIGURED, CONFIGURED.intro(member, wall_ms=world.wall_ms))
    world.pass_time(1)
    thief = world.peers["203.0.113.50", 9000] = Peer("203.0.113.50", peer_id=member.peer_id)
    pings = only(world.send(CONFIGURED, CONFIGURED.intro(thief)), codec.PING)
    while pings:
        asked = world.peers[pings[0].to]
        pings = pings[1:] + only(world.send(asked, asked.pong(pings[0])), codec.PING)
    world.advance(2 * KEEP_ALIVE)
    assert world.view(thief) is not None
    assert world.holder(member.peer_id) == member.endpoint


def test_peers_that_use_opened_ports_leave_places_for_others() -> None:
    world = peer(nat_type=7, attempts=8)
    for i in range(8):
        hard = Peer(f"198.51.{i}.1", nat_type=5, subcluster=SUB, alive=False)
        openers = aim(world, CONFIGURED, [hard], seconds=0.1)
        world.send((hard.address, openers[7].to[1]), hard.connection_ping())
    assert len(aim(world, CONFIGURED, [Peer("192.0.2.1")])) == 6


def test_a_crowd_in_the_table_of_peers_does_not_end_attempts() -> None:
    world = peer(peers=64)
    for i in range(200):
        world.send(crowd := Peer("192.0.2.1", 9000 + i), crowd.ping(), follow=True)
    assert world.count("drop_peers_full") > 0
    assert len(aim(world, CONFIGURED, [Peer("198.51.100.9")])) == 6


def test_a_peer_has_one_socket_of_the_pool_however_many_it_answers() -> None:
    world = peer(nat_type=5)
    world.node.open_pool(256)
    for i in range(2):
        target = Peer(f"198.51.{i}.1", 4000, nat_type=7)
        sent = only(aim(world, CONFIGURED, [target], seconds=0.3), codec.PING)
        sockets = {ping.socket: ping for ping in sent}
        assert len(sockets) == 256 - i
        for socket, ping in sockets.items():
            world.send(target, target.pong(ping, isConnection=True), socket=socket)


def test_streams_find_a_way_when_invented_peers_have_taken_all_proxies() -> None:
    world = peer(nat_type=5, attempts=8)
    member, *invented = [Peer(f"198.51.{i}.1", nat_type=5) for i in range(9)]
    aim(world, CONFIGURED, [member])
    aim(world, CONFIGURED, invented)
    world.node.stream(member.stream(member.peer_id, b"x"))
    assert [item.to for item in world.take()] == [CONFIGURED.endpoint]


@pytest.mark.parametrize("nat_type", [5, 31])
@pytest.mark.parametrize("has_moved", [False, True])
def test_a_false_introduction_puts_no_connected_member_behind_a_proxy(
    has_moved: bool, nat_type: int
) -> None:
    """A member that has really moved does not answer at its old place."""
    world = peer(nat_type)
    member = world.connect(Peer("198.51.100.9"))
    world.send(CONFIGURED, CONFIGURED.intro(member))
    elsewhere = Peer("192.0.2.1", peer_id=member.peer_id, nat_type=nat_type)
    events(world, "join")
    world.pass_time(1)
    sent = world.send(CONFIGURED, CONFIGURED.intro(elsewhere, wall_ms=world.wall_ms))
    (ping,) = [item for item in sent if item.to == member.endpoint]
    if not has_moved:
        world.send(member, member.pong(ping))
    aim(world, CONFIGURED, [])
    assert len(events(world, "join")) == has_moved
    assert ways(world, member) == {(CONFIGURED if has_moved else member).endpoint}


def test_nobody_else_takes_the_name_of_a_member_that_misses_a_ping() -> None:
    """Neither for good nor for a moment, after which the member would have left."""
    world = peer()
    member = world.connect(Peer("198.51.100.9", subcluster=SUB))
    world.send(CONFIGURED, CONFIGURED.intro(member, wall_ms=world.wall_ms))
    liar = Peer("203.0.113.50")
    (ping,) = only(world.send(liar, liar.ping()), codec.PING)
    member.alive = False
    aim(world, world.connect(Peer("203.0.113.51")), [Peer("192.0.2.1", peer_id=member.peer_id)])
    for name in (member.peer_id, liar.peer_id):
        world.send(liar, liar.pong(ping, responderPeerId=name.hex()))
    assert ways(world, member) == {member.endpoint}
    assert events(world, "leave") == []


def test_no_more_ports_than_a_router_has_room_for() -> None:
    """Attempts open 2048 ports in any 30 s; only configured peers cause any."""
    world = peer(nat_type=7, probes_per_minute=0)
    member = world.connect(Peer("203.0.113.50"))
    sent = []
    for turn in range(10):
        targets = [Peer(f"198.{turn}.{i}.1", nat_type=5) for i in range(50)]
        assert aim(world, member, targets) == []
        sent.append(len(aim(world, CONFIGURED, targets)))
    assert max(sum(sent[turn : turn + 5]) for turn in range(10)) == 2048  # a turn takes 6 s


def test_eight_attempts_with_many_ports_may_fail_in_ten_minutes() -> None:
    world = peer(nat_type=7, probes_per_minute=0)
    aim(world, CONFIGURED, [Peer(f"198.0.{i}.1", nat_type=5) for i in range(9)])
    assert (world.count("attempts"), world.count("drop_probe_budget")) == (9, 1)


def test_a_way_through_many_ports_that_succeeds_leaves_room_for_the_next() -> None:
    world = peer(nat_type=7, probes_per_minute=0)
    for i in range(20):
        hard = Peer(f"198.51.{i}.1", nat_type=5, subcluster=SUB)
        assert aim(world, CONFIGURED, [hard], seconds=0.1)
        world.send(hard, hard.connection_ping(), follow=True)


def test_pings_are_limited_to_one_network_and_in_all() -> None:
    world = peer(probes_per_minute=16 * 6 * 10)
    sent = aim(world, CONFIGURED, [Peer(f"198.51.100.{i + 1}", 4000) for i in range(40)])
    assert len(sent) == 10 * 6
    sent = aim(world, CONFIGURED, [Peer(f"198.{i % 250}.{i // 250}.1", 4000) for i in range(60)])
    assert len(sent) == 60 * 6
    world.node.set_limits(probes_per_minute=60)
    world.pass_time(60)
    assert len(aim(world, CONFIGURED, [Peer("198.51.100.1", 6000)])) == 0
