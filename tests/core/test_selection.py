"""Where a packet goes: to members in turn, from a hub to many, to others within a limit."""

from __future__ import annotations

from typing import Any

import pytest

from srpnode.core import codec, node
from tests.core.syncing import below
from tests.support.core import inside
from tests.support.core.world import (
    KEEP_ALIVE,
    SUB,
    Endpoint,
    Peer,
    World,
    client,
    linked_to,
    named,
    number,
    only,
)

MINUTE = 120


@pytest.fixture
def world() -> World:
    return World()


def publish(world: World, sender: Peer, text: bytes) -> list[Endpoint]:
    """Where a new packet goes, in order."""
    return [item.to for item in world.send(sender, sender.publish(text))]


def endpoints(peers: list[Peer]) -> set[Endpoint]:
    return {peer.endpoint for peer in peers}


def got(peers: list[Peer]) -> set[bytes]:
    """The packets that at least one of the peers received."""
    return {
        item.frame["packet_id"] for peer in peers for item in only(peer.received, codec.PUBLISH)
    }


# --- members, and others ---


@pytest.mark.usefixtures("strangers")
def test_members_of_the_subcluster_first_then_of_the_cluster(world: World) -> None:
    sender, *close = world.connect_many(3, subcluster=SUB)
    near = world.connect(Peer("198.51.102.1"))
    world.connect_many(30, network="198.51.103", cluster=named("another"))
    for i in range(20):
        targets = publish(world, sender, b"%d" % i)
        assert set(targets[:2]) == endpoints(close)
        assert targets[2:] == [near.endpoint]


@pytest.mark.usefixtures("strangers")
def test_others_fill_the_places_left_and_vary(world: World) -> None:
    sender, member = world.connect_many(2)
    others = world.connect_many(10, network="198.51.101", cluster=named("another"))
    reached = set()
    for i in range(50):
        first, *rest = publish(world, sender, b"%d" % i)
        assert first == member.endpoint
        assert len(set(rest)) == 2
        reached |= set(rest)
    assert reached == endpoints(others)


def test_every_member_has_its_turn(world: World) -> None:
    """A large cluster: the load goes round, nobody is left out."""
    sender, *others = world.connect_many(31)
    received: dict[object, int] = {peer.endpoint: 0 for peer in others}
    for i in range(100):
        for item in world.send(sender, sender.publish(b"%d" % i)):
            received[item.to] += 1
    assert sum(received.values()) == 300
    assert min(received.values()) >= 5
    assert max(received.values()) <= 15


@pytest.mark.usefixtures("strangers")
def test_the_nearer_of_others_is_preferred(world: World) -> None:
    """Draft: peers are weighed by temporal distance, the time from ping to pong."""
    sender = world.connect(Peer("198.51.100.7"))
    others = world.connect_many(20, network="198.51.101", cluster=named("another"))
    near = {peer.endpoint for peer in others[:10]}
    for peer in [sender, *others]:
        peer.alive = False
    due = [item for item in world.advance(KEEP_ALIVE + 1) if item.type == codec.PING]
    assert len(due) == 21
    for item in sorted(due, key=lambda item: item.to not in near):
        peer = world.peers[item.to]
        world.pass_time(0 if item.to in near else 0.2)
        world.send(peer, peer.pong(item))
    count = {True: 0, False: 0}
    for i in range(200):
        for item in world.send(sender, sender.publish(b"%d" % i)):
            count[item.to in near] += 1
    assert count[True] > 1.5 * count[False] > 0


def test_who_is_not_connected_or_silent_gets_nothing(world: World) -> None:
    sender = world.connect(Peer("198.51.100.7"))
    world.prove(Peer("198.51.100.8"))
    world.connect(Peer("198.51.100.9", alive=False))
    world.advance(4 * KEEP_ALIVE - 1)
    world.pass_time(2)
    assert publish(world, sender, b"x") == []


def test_every_member_of_a_crowd_has_its_turn(world: World) -> None:
    """An office behind one address."""
    sender, *others = world.connect_many(61)
    received = {peer.endpoint: 0 for peer in others}
    for i in range(300):
        for item in world.send(sender, sender.publish(b"%d" % i)):
            received[item.to] += 1
    assert sum(received.values()) == 900
    assert min(received.values()) > 0


# --- a hub: nobody's member, which knows who came a moment ago ---


def members(world: World, count: int, **values: Any) -> list[Peer]:
    """Connects `count` members of one subcluster, each in another network."""
    return [world.connect(Peer(f"198.51.{i}.7", subcluster=SUB, **values)) for i in range(count)]


def test_a_hub_sends_to_many_members(world: World) -> None:
    """To all of a subcluster, up to publish_fan_out."""
    sender, *others = members(world, 60)
    world.connect_many(20, network="203.0.114", cluster=named("another"))
    assert sorted(publish(world, sender, b"x")) == sorted(endpoints(others))
    members(world, 140)
    assert len(set(publish(world, sender, b"y"))) == 108


def test_a_hub_prefers_those_heard_last() -> None:
    world = World(publish_fan_out=10)
    sender, *others = members(world, 41)
    world.pass_time(1)
    fresh = others[5:40:4]
    for peer in fresh:
        world.send(peer, peer.ping())
    targets = publish(world, sender, b"x")
    assert len(targets) == 10
    assert set(targets) >= endpoints(fresh)


@pytest.mark.parametrize(
    ("fan_out", "traits", "is_served"),
    [(5, None, True), (4, None, False), (5, 15, False)],
    ids=["a reference peer", "no free place", "our own client"],
)
def test_a_hub_gives_free_places_to_silent_members_that_cannot_catch_up(
    fan_out: int, traits: int | None, is_served: bool
) -> None:
    world = World(publish_fan_out=fan_out)
    sender, silent, *others = members(world, 6, traits=traits)
    silent.alive = False
    world.advance(1.5 * KEEP_ALIVE)
    world.pass_time(2)

    targets = set(publish(world, sender, b"x"))

    assert targets >= endpoints(others)
    assert (silent.endpoint in targets) == is_served


@pytest.mark.parametrize("kind", ["member", "server"])
def test_a_blocked_peer_gets_no_packet_after_its_next_heartbeat(kind):
    remote = Peer("203.0.113.10", 3511, peer_id=named("other server"))
    world = linked_to([remote])
    world.advance(1)
    sender, member = members(world, 2)
    blocked = member if kind == "member" else remote
    assert blocked.endpoint in publish(world, sender, b"before")

    rules = node.pack_rules([(blocked.endpoint[0], 32, False)])
    world.node.run_command(node.RULES, bytearray(rules))
    world.advance(1.5 * KEEP_ALIVE)
    world.pass_time(2)

    assert set(publish(world, sender, b"after")) == endpoints([member, remote]) - {blocked.endpoint}


def test_a_network_full_of_members_gets_a_share_of_a_hub() -> None:
    """Somebody with a /24 joins with all its addresses, and is heard last."""
    world = World(publish_fan_out=30, fan_out_packets_per_second=800)
    sender, *others = members(world, 21)
    world.pass_time(1)
    crowd = world.connect_many(100, network="203.0.113", subcluster=SUB)
    reached = [set(publish(world, sender, b"%d" % i)) for i in range(10)]
    assert all(endpoints(others) <= targets for targets in reached)
    copies = sum(len(targets & endpoints(crowd)) for targets in reached)
    assert 2 * 10 <= copies <= 2 * 10 + 800 // 8


def test_a_crowd_of_any_size_hides_no_member_from_a_hub() -> None:
    """A hub looks at 100 members for each packet, and the crowd has three times as many."""
    world = World(publish_fan_out=20, fan_out_packets_per_second=0)
    sender, *others = members(world, 16)
    for port in range(300):
        world.connect(Peer("203.0.113.66", 1024 + port, subcluster=SUB))
    for i in range(10):
        assert endpoints(others) <= set(publish(world, sender, b"%d" % i))


def test_hubs_share_the_members() -> None:
    """Each prefers other members, so that together they reach more."""
    hubs = [Peer(f"203.0.113.{i + 10}", 3511, peer_id=named(f"hub {i}")) for i in range(2)]
    reached = []
    for hub, other in (hubs, hubs[::-1]):
        world = World(peer_id=hub.peer_id, siblings=(other,), publish_fan_out=20)
        world.advance(1)
        sender, *_ = members(world, 41)
        reached.append(set(publish(world, sender, b"x")) - {other.endpoint})
    assert len(reached[0] | reached[1]) >= 35


def test_a_hub_above_its_rate_sends_to_three_members() -> None:
    """Beyond fan_out_packets_per_second a packet goes to three members in turn."""
    world = World(publish_fan_out=10, fan_out_packets_per_second=25)
    sender, *others = members(world, 31)
    assert [len(publish(world, sender, b"%d" % i)) for i in range(8)] == [10, 10, 10, 3, 3, 3, 3, 3]
    assert world.count("fan_outs_narrowed") == 5
    world.advance(1)
    assert len(publish(world, sender, b"later")) == 10
    assert {to for i in range(100) for to in publish(world, sender, b"turn %d" % i)} == endpoints(
        others
    )


def test_an_expired_packet_goes_to_no_member_of_a_large_room(world: World) -> None:
    sender, *_ = members(world, 31)
    assert len(world.send(sender, sender.publish(b"short-lived", ttl=1000))) == 30
    assert only(world.advance(5), codec.PUBLISH) == []


def test_looking_for_members_uses_the_budget_too() -> None:
    """Our own clients that do not answer cost a look each time, and get nothing."""
    world = World(publish_fan_out=10, fan_out_packets_per_second=25)
    sender, *others = members(world, 51, traits=15)
    for peer in others:
        peer.alive = False
    world.advance(KEEP_ALIVE + 4)
    assert world.count("departures") == 0
    assert [publish(world, sender, b"%d" % i) for i in range(5)] == [[]] * 5
    assert world.count("fan_outs_narrowed") == 2


def test_a_busy_network_leaves_half_of_the_budget_to_quiet_ones() -> None:
    world = World(publish_fan_out=10, fan_out_packets_per_second=100, replicated_per_minute=0)
    flooder, quiet, *_ = members(world, 31)
    for i in range(40):
        publish(world, flooder, b"flood %d" % i)
    world.pass_time(1)
    assert [len(publish(world, flooder, b"later %d" % i)) for i in range(6)] == [10] * 5 + [3]
    assert [len(publish(world, quiet, b"quiet %d" % i)) for i in range(6)] == [10] * 5 + [3]


def test_a_member_sends_to_those_it_met_last() -> None:
    """They are known to few. One more in turn; after a hub, which reached many, two."""
    hub = Peer("203.0.113.6", 3511, peer_id=named("hub"))
    world = client(siblings=(hub,))
    world.advance(1)
    sender, *others = members(world, 30)
    for host in range(2):
        world.pass_time(1)
        others.append(world.connect(Peer(f"203.0.114.{host + 1}", subcluster=SUB)))
    for i in range(10):
        targets = publish(world, sender, b"%d" % i)
        assert len(targets) == 3
        assert endpoints(others[-2:]) <= set(targets)
        data = hub.publish(b"%d by the hub" % i, cluster_id=sender.cluster, subcluster_id=SUB)
        assert len(world.send(hub, data)) == 2
        assert len(world.send(sender, sender.publish(b"late %d" % i, hops=4))) == 5


# --- packets that come together go to the same peers ---


def publish_together(world: World, packets: list[tuple[Peer, bytes]]) -> list[list[Endpoint]]:
    """Where each datagram of a batch goes, if it is a publish."""
    batch = [(data, number(peer.address), peer.port, 0) for peer, data in packets]
    known = {(number(address), port): (address, port) for address, port in world.peers}
    targets: dict[bytes, list[Endpoint]] = {
        codec.decode(data)["packet_id"]: [] for _, data in packets if data[4] == codec.PUBLISH
    }
    for data, address, port, *_ in inside.receive_batch(
        world.node, batch, world.mono_us, world.wall_ms
    ):
        if data[4] == codec.PUBLISH:
            targets[codec.decode(data)["packet_id"]].append(known[address, port])
    return list(targets.values())


def test_a_batch_of_a_cluster_goes_to_the_same_few_peers(world: World) -> None:
    sender, *_ = world.connect_many(100)
    targets = publish_together(world, [(sender, sender.publish(b"%d" % i)) for i in range(32)])
    assert [len(set(each)) for each in targets] == [3] * 32
    assert targets == [targets[0]] * 16 + [targets[16]] * 16
    assert targets[0] != targets[16]


def test_clusters_of_a_batch_keep_apart(world: World) -> None:
    clusters = [
        world.connect_many(9, network=f"198.51.{i}", cluster=named(f"cluster {i}"))
        for i in range(4)
    ]
    senders = [peers[0] for peers in clusters]
    packets = [(peer, peer.publish(b"%d" % i + peer.peer_id)) for i in range(4) for peer in senders]
    for (sender, _), targets in zip(packets, publish_together(world, packets), strict=True):
        assert {address.rpartition(".")[0] for address, _ in targets} == {
            sender.address.rpartition(".")[0]
        }


def test_nobody_gets_its_own_packet_back(world: World) -> None:
    peers = world.connect_many(8)
    packets = [(peer, peer.publish(b"%d" % i + peer.peer_id)) for i in range(4) for peer in peers]
    for (sender, _), targets in zip(packets, publish_together(world, packets), strict=True):
        assert len(set(targets) - {sender.endpoint}) == 3


def test_who_joins_between_two_packets_gets_the_second(world: World) -> None:
    sender, *others = members(world, 5)
    newcomer = world.connect(Peer("203.0.113.7", subcluster=named("elsewhere")))
    newcomer.subcluster = SUB
    packets = [
        (sender, sender.publish(b"before")),
        (newcomer, newcomer.join()),
        (sender, sender.publish(b"after")),
    ]
    before, after = publish_together(world, packets)
    assert set(before) == endpoints(others)
    assert set(after) == endpoints([*others, newcomer])


def test_a_batch_uses_up_the_budget_of_a_hub_like_single_packets() -> None:
    world = World(publish_fan_out=10, fan_out_packets_per_second=25)
    sender, *_ = members(world, 31)
    packets = [(sender, sender.publish(b"%d" % i)) for i in range(8)]
    assert [len(targets) for targets in publish_together(world, packets)] == [10] * 3 + [3] * 5
    assert world.count("fan_outs_narrowed") == 5


# --- packets that leave their cluster ---
# Each reaches all that its receivers know, so their number is limited, live and by sync together.


@pytest.fixture
def crossing() -> World:
    """Ten peers of one cluster."""
    world = World(sync_per_minute=0, cross_cluster_per_minute=MINUTE)
    world.connect_many(10)
    return world


def flood(world: World, count: int) -> Peer:
    """A peer publishes `count` packets of a cluster without other members."""
    flooder = world.connect(Peer("203.0.113.66", cluster=named("flood")))
    for i in range(count):
        publish(world, flooder, b"flood %d" % i)
    return flooder


def others_of(world: World) -> list[Peer]:
    return [peer for peer in world.peers.values() if peer.cluster == named("cluster")]


@pytest.mark.usefixtures("strangers")
def test_a_busy_network_gets_half_of_the_crossings(crossing: World) -> None:
    flood(crossing, 1000)
    assert MINUTE // 2 <= len(got(others_of(crossing))) <= MINUTE // 2 + 1
    assert crossing.count("crossings") + crossing.count("crossings_refused") == 1000
    assert len(inside.packets(crossing.node)) == 1000, "they are stored all the same"


@pytest.mark.usefixtures("strangers")
def test_a_batch_crosses_no_more_than_single_packets(crossing: World) -> None:
    flooder = flood(crossing, 0)
    packets = [(flooder, flooder.publish(b"%d" % i)) for i in range(200)]
    targets = publish_together(crossing, packets)
    assert [len(each) for each in targets] == [3] * (MINUTE // 2) + [0] * (200 - MINUTE // 2)
    assert crossing.count("crossings") == MINUTE // 2
    assert crossing.count("crossings_refused") == 200 - MINUTE // 2


@pytest.mark.usefixtures("strangers")
def test_crossings_come_back_with_time(crossing: World) -> None:
    flooder = flood(crossing, 50)
    for second in range(90):
        for i in range(10):
            publish(crossing, flooder, b"%d %d" % (second, i))
        crossing.advance(1)
    refilled = 90 * MINUTE // 60
    assert refilled + MINUTE // 2 - 3 <= len(got(others_of(crossing))) <= refilled + MINUTE


@pytest.mark.usefixtures("strangers")
def test_a_quiet_network_is_served_beside_a_flood(crossing: World) -> None:
    """Until all is used up: endpoints enough that publish little each get what there is."""
    flood(crossing, 1000)
    served = []
    for i in range(100):
        quiet = crossing.connect(Peer(f"198.51.{i + 101}.7", cluster=named(f"alone {i}")))
        served.append(len(publish(crossing, quiet, b"quiet %d" % i)))
    assert served == [3] * (MINUTE // 2) + [0] * (100 - MINUTE // 2)


def test_members_get_all_packets_beside_a_flood(crossing: World) -> None:
    flood(crossing, 1000)
    sender, *rest = others_of(crossing)
    for i in range(200):
        assert len(set(publish(crossing, sender, b"event %d" % i)) & endpoints(rest)) == 3


@pytest.mark.usefixtures("strangers")
def test_joins_cross_within_a_limit_of_their_own(crossing: World) -> None:
    """Each joins another cluster; a publisher's packets are counted apart from them."""
    liar = flood(crossing, 0)
    for i in range(1000):
        liar.cluster = named(f"cluster {i}")
        crossing.send(liar, liar.join())
    assert (
        16
        <= sum(len(only(peer.received, codec.JOIN)) for peer in others_of(crossing))
        <= MINUTE // 2 + 1
    )
    quiet = crossing.connect(Peer("198.51.101.77", cluster=named("a few")))
    assert only(crossing.send(quiet, quiet.join()), codec.JOIN) != []
    assert publish(crossing, quiet, b"quiet") != []
    inside.check(crossing.node)


@pytest.mark.usefixtures("strangers")
def test_questions_cross_within_a_limit_of_their_own(crossing: World) -> None:
    """Else one question would reach every peer of the network four times."""
    asker, member, *_ = crossing.connect_many(2, network="203.0.113", cluster=named("another"))
    questions = [
        asker.query(named("unknown"), named(f"{i}"), crossing.wall_ms) for i in range(2 * MINUTE)
    ]
    sent = [[item.to for item in crossing.send(asker, question)] for question in questions]
    assert all(member.endpoint in receivers for receivers in sent)
    assert sum(len(receivers) > 1 for receivers in sent) == MINUTE // 2


@pytest.mark.usefixtures("strangers")
def test_sync_counts_each_crossing_packet_once(crossing: World) -> None:
    """However many late joiners get it; in the end all have all."""
    crossing.node.set_limits(
        separate_rooms=False,
        replicated_per_minute=0,
        sync_per_minute=0,
        cross_cluster_per_minute=MINUTE,
    )
    source = crossing.connect(Peer("203.0.113.66", cluster=named("another")))
    for i in range(300):
        crossing.send(source, source.publish(b"%d" % i, hops=16))
    late = crossing.connect_many(5, network="198.51.101")
    crossing.advance(1)
    for peer in late:
        crossing.send(peer, peer.summary([]))
    crossing.advance(1)
    assert MINUTE // 2 <= crossing.count("crossings") <= MINUTE // 2 + 20
    for _ in range(7):
        for peer in late:
            prefixes = [""]
            for prefix in prefixes:
                prefixes += below(crossing.send(peer, peer.summary(sorted(got([peer])), prefix)))
        crossing.advance(30)
    assert [len(got([peer])) for peer in late] == [300] * 5
    assert crossing.count("crossings") == 300


def test_an_indexed_peer_keeps_room_for_what_has_members_here() -> None:
    """Of a cluster without any it gets what stored packets may take, of others everything."""
    sibling = Peer("192.0.2.77", port=3511, peer_id=named("sibling"), cluster=None)
    world = World(siblings=(sibling,), introducer_per_minute=512)
    world.prove(sibling)
    member, *_ = world.connect_many(3)
    flood(world, 1000)
    assert 512 <= len(got([sibling])) <= 512 + 32
    for i in range(100):
        assert sibling.endpoint in publish(world, member, b"event %d" % i)


@pytest.mark.usefixtures("strangers")
def test_crossings_may_be_unlimited(crossing: World) -> None:
    crossing.node.set_limits(separate_rooms=False, sync_per_minute=0, cross_cluster_per_minute=0)
    flood(crossing, 1000)
    assert len(got(others_of(crossing))) == 1000
