"""Ping and pong: the keys of a pong, connections and heartbeats."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from srpnode.core import codec
from tests.core.pair import Pair
from tests.support.core import inside
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    MAIN,
    NODE_ID,
    PROBE,
    Peer,
    Sent,
    World,
    client,
    named,
    number,
    only,
)
from tests.support.wire import summaries

PING_ID, LONG_PING_ID, REFLECTION_ID = "0123456789ab", "0123456789abc", "ba9876543210"


@pytest.fixture
def world() -> World:
    return World()


def pong_of(world: World, peer: Peer, data: bytes, **where: Any) -> Sent:
    """The answer from the main socket; there is exactly one."""
    (pong,) = [
        item
        for item in world.send(peer, data, **where)
        if item.type == codec.PONG and item.socket == MAIN
    ]
    return pong


# --- pongs ---

# Every combination that matters: what the ping says, what the pong says beyond what it always says.

OBSERVED = {"address": "198.51.100.7", "port": 9000}
CASES: list[tuple[dict[str, Any], dict[str, Any]]] = [
    ({}, {"natType": 31, **OBSERVED}),
    ({"natType": 7}, {"natType": 31, **OBSERVED}),
    ({"isReflection": True}, {"isReflection": True, **OBSERVED}),
    ({"isReflection": False}, {"natType": 31, **OBSERVED}),
    ({"isConnection": True}, {"natType": 31, **OBSERVED}),
    ({"isConnection": False, "natType": 31}, {"natType": 31, **OBSERVED}),
    ({"isConnection": True, "natType": 31}, {"natType": 31, "isConnection": True}),
    (
        {"isConnection": True, "natType": 31, "isReflection": True},
        {"isReflection": True, "isConnection": True},
    ),
    ({"pingId": PING_ID}, {"natType": 31, "pingId": PING_ID, **OBSERVED}),
    ({"pingId": LONG_PING_ID}, {"natType": 31, "pingId": LONG_PING_ID, **OBSERVED}),
    (
        {"reflectionId": REFLECTION_ID, "isReflection": True},
        {"reflectionId": REFLECTION_ID, "isReflection": True, **OBSERVED},
    ),
    ({"reflectionId": REFLECTION_ID}, {"reflectionId": REFLECTION_ID, "natType": 31, **OBSERVED}),
    ({"isProbe": True}, {"natType": 31, "isProbe": True, **OBSERVED}),
    ({"isProbe": False}, {"natType": 31, "isProbe": False, **OBSERVED}),
    ({"isProbe": True, "isConnection": True, "natType": 31}, {"natType": 31, "isConnection": True}),
    (
        {
            "isConnection": True,
            "natType": 5,
            "pingId": PING_ID,
            "cacheSummaryHash": "ab" * 20,
            "cacheSize": 3.0,
        },
        {"natType": 31, "isConnection": True, "pingId": PING_ID},
    ),
]


@pytest.mark.parametrize("known", [False, True])
@pytest.mark.parametrize(("ping", "told"), CASES)
def test_a_pong_repeats_the_keys_of_its_ping(
    world: World, ping: dict[str, Any], told: dict[str, Any], known: bool
) -> None:
    peer = Peer("198.51.100.7")
    if known:
        world.prove(peer)
    world.pass_time(12.5)
    pong = pong_of(world, peer, peer.ping(**ping))
    assert pong.to == peer.endpoint
    always = {
        "requesterPeerId": peer.peer_id.hex(),
        "responderPeerId": NODE_ID.hex(),
        "cacheSummaryHash": summaries.EMPTY.hex(),
        "uptime": 12500.0,
        "cacheSize": 0.0,
    }
    assert pong.message == {**always, **told}
    frame = pong.frame
    assert frame["cluster_id"] == frame["subcluster_id"] == codec.UNSET
    assert (frame["hops"], frame["index"], frame["ttl"]) == (0, -1, codec.TTL_MS)
    again = pong_of(world, peer, peer.ping(**ping)).frame
    assert len(frame["packet_id"]) == 32
    assert frame["packet_id"] != again["packet_id"]


def test_pong_leaves_from_where_the_ping_arrived(world: World) -> None:
    """Clients match source addresses. The node is bound to all of its own."""
    peer = Peer("198.51.100.7")
    data = peer.ping(
        isReflection=True, reflectionId=REFLECTION_ID, probeExternalPort=40000
    ) + bytes(300)
    for local in ("203.0.113.5", "203.0.113.99", "10.0.0.1"):
        sent = world.send(peer, data, local=local)
        assert len(sent) == 3
        assert {item.local for item in sent} == {local}


@pytest.mark.parametrize("socket", [MAIN, 2, 200])
def test_a_program_answers_from_the_socket_that_was_pinged(socket: int) -> None:
    """Behind a hard NAT only its mapping lets the next answer in.

    The system chooses the address: it may have changed since the ping arrived.
    """
    peer = Peer("198.51.100.7")
    sent = client().send(peer, peer.ping(pingId=PING_ID), socket=socket)
    assert [(item.type, item.socket) for item in sent] == [
        (codec.PONG, socket),
        (codec.PING, socket),
    ]
    assert {item.local for item in sent} == {"0.0.0.0"}


def test_identical_pings_are_each_answered(world: World) -> None:
    peer = world.connect(Peer("198.51.100.7"))
    data = peer.ping(pingId=PING_ID)
    pongs = [pong_of(world, peer, data) for _ in range(5)]
    assert all(pong.message == pongs[0].message for pong in pongs)
    assert len({pong.frame["packet_id"] for pong in pongs}) == 5


def test_pong_names_the_asker_to_the_letter(world: World) -> None:
    """Clients compare ids as text. Upper case comes back as lower case."""
    peer = Peer("198.51.100.7")
    message = peer.ping(bare=True)
    upper = message.replace(peer.peer_id.hex().encode(), peer.peer_id.hex().upper().encode())
    assert pong_of(world, peer, upper).message["requesterPeerId"] == peer.peer_id.hex()


def test_a_pong_has_size_and_summary_of_the_cache(world: World) -> None:
    """cacheSize at once, the summary hash within a second."""
    peer = world.connect(Peer("198.51.100.7"))
    ids = []
    for i in range(50):
        world.send(peer, peer.publish(b"packet %d" % i))
        ids.append(codec.sha256(b"packet %d" % i))
    assert pong_of(world, peer, peer.ping()).message["cacheSize"] == 50
    world.advance(1)
    message = pong_of(world, peer, peer.ping()).message
    assert message["cacheSummaryHash"] == summaries.summarize(ids)[0].hex()


def test_packet_ids_do_not_give_away_the_generator(world: World) -> None:
    """They are new every time, and nobody can compute from them what the node will draw next."""
    mask, gamma = 2**64 - 1, 0x9E3779B97F4A7C15

    def mix(z: int) -> int:
        z = (z ^ z >> 30) * 0xBF58476D1CE4E5B9 & mask
        z = (z ^ z >> 27) * 0x94D049BB133111EB & mask
        return z ^ z >> 31

    def unmix(z: int) -> int:
        z ^= z >> 31 ^ z >> 62
        z = z * pow(0x94D049BB133111EB, -1, 2**64) & mask
        z ^= z >> 27 ^ z >> 54
        z = z * pow(0xBF58476D1CE4E5B9, -1, 2**64) & mask
        return z ^ z >> 30 ^ z >> 60

    assert unmix(mix(123456789)) == 123456789
    peer = world.prove(Peer("198.51.100.7"))
    words: list[int] = []
    for _ in range(20):
        packet_id = pong_of(world, peer, peer.ping()).frame["packet_id"]
        for at in range(0, 32, 8):
            drawn = bytes(a ^ b for a, b in zip(packet_id, NODE_ID, strict=True))[at : at + 8]
            words += [
                int.from_bytes(drawn, "little"),
                int.from_bytes(packet_id[at : at + 8], "little"),
            ]
    following = {mix(unmix(word) + gamma * step & mask) for word in words for step in range(1, 9)}
    assert not following & set(words)
    assert len(set(words)) >= 20


# --- the probe socket ---


def test_a_reflection_ping_gets_a_second_pong_from_the_probe_socket(world: World) -> None:
    """A second pong from the probe socket, to the port asked for, which it names."""
    peer = Peer("198.51.100.7")
    data = peer.ping(isReflection=True, reflectionId=REFLECTION_ID, probeExternalPort=40000)
    first, second = only(world.send(peer, data), codec.PONG)
    assert (first.to, first.socket) == (peer.endpoint, MAIN)
    assert (second.to, second.socket) == (("198.51.100.7", 40000), PROBE)
    assert second.message == {**first.message, "port": 40000}


@pytest.mark.parametrize("uptime_s", [0, 20, 3 * 365 * 86400])
def test_the_short_ping_of_version_0_5_gets_its_probe_pong_within_the_reply_budget(world, uptime_s):
    """Without that pong, every such peer takes its NAT for a port-restricted one."""
    world.pass_time(uptime_s)
    peer = Peer("198.151.100.177", 50000, cluster=None)
    data = peer.ping(isReflection=True, reflectionId=REFLECTION_ID, probeExternalPort=40000)

    sent = world.send(peer, data)

    (probe,) = (item for item in sent if item.socket == PROBE)
    assert (probe.message["reflectionId"], probe.message["port"]) == (REFLECTION_ID, 40000)
    assert sum(len(item.data) for item in sent) <= 3 * len(data) == 3 * 289


@pytest.mark.parametrize("port", [1, 53, 1023])
def test_a_probe_pong_never_goes_to_a_privileged_port(port: int) -> None:
    """A reflector must not reach a victim's DNS or NTP, unless the operator allows it."""
    for allowed in (False, True):
        world = World(privileged_ports=allowed)
        peer = world.prove(Peer("198.51.100.7"))
        sent = world.send(peer, peer.ping(probeExternalPort=port) + bytes(300))
        assert [item.to[1] for item in sent if item.socket == PROBE] == [port] * allowed


def test_probe_pongs_of_two_identities_differ() -> None:
    """A client counts them by packetId."""
    peer = Peer("198.51.100.7")
    data = peer.ping(isReflection=True, reflectionId=REFLECTION_ID, probeExternalPort=40000)
    ids = {
        item.frame["packet_id"]
        for world in (World(), World(peer_id=named("other")))
        for item in world.send(peer, data)
        if item.socket == PROBE
    }
    assert len(ids) == 2


def test_without_a_probe_socket_there_is_no_second_pong() -> None:
    world = World(probe_port=0)
    peer = Peer("198.51.100.7")
    sent = world.send(
        peer, peer.ping(isReflection=True, reflectionId=REFLECTION_ID, probeExternalPort=40000)
    )
    assert [item.socket for item in sent] == [MAIN] * len(sent)


# --- connecting ---


@pytest.mark.parametrize("nat_type", [5, 7, 13, 15, 21, 23, 29, 31])
@pytest.mark.parametrize("is_connection", [True, False])
def test_a_ping_with_a_nat_type_connects(world: World, nat_type: int, is_connection: bool) -> None:
    """Also a heartbeat: after a restart of the node its peers send nothing but these and joins."""
    peer = world.prove(Peer("198.51.100.7"))
    world.send(peer, peer.ping(natType=nat_type, isConnection=is_connection))
    view = world.known(peer)
    assert view["connected"]
    assert view["natType"] == nat_type


@pytest.mark.parametrize("text", [b"null", b"0", b"1", b"4", b"32", b"63", b'"31"', b"-1", b"5.5"])
def test_a_ping_without_a_valid_nat_type_does_not(world: World, text: bytes) -> None:
    peer = world.prove(Peer("198.51.100.7"))
    message = b'{"requesterPeerId":"%s","natType":%s,"isConnection":true}'
    data = message % (peer.peer_id.hex().encode(), text)
    world.send(peer, codec.encode(codec.PING, cluster_id=CLUSTER, message=data))
    world.send(peer, peer.ping(isConnection=True))
    assert not world.known(peer)["connected"]


def test_another_nat_type_has_to_be_proven(world: World) -> None:
    """Who forges the endpoint of a peer could have it introduced in a way that does not work."""
    peer = world.connect(Peer("198.51.100.7", nat_type=31))
    (ping,) = only(world.send(peer, peer.ping(natType=5)), codec.PING)
    assert world.known(peer)["natType"] == 31
    world.send(peer, peer.pong(ping, natType=5))
    assert world.known(peer)["natType"] == 5


def test_a_ping_makes_no_member_of_a_node(world: World) -> None:
    """Only joins do: a ping in the name of a peer would make it a member of anything."""
    peer = world.prove(Peer("198.51.100.7"))
    world.send(peer, peer.connection_ping())
    assert world.known(peer)["clusters"] == []


def test_a_ping_makes_a_member_at_a_peer_of_the_same_subcluster() -> None:
    world = client()
    for name in ("sub", "another"):
        peer = world.prove(Peer("198.51.100.7", subcluster=named(name)))
        world.send(peer, peer.connection_ping())
    clusters = world.known(peer)["clusters"]
    assert clusters == [named("sub")[:8].hex(), CLUSTER[:8].hex()]


@pytest.mark.usefixtures("strangers")
def test_a_connection_ping_starts_a_sync(world: World) -> None:
    """At most every six seconds, and ever less often while caches differ."""
    peer = world.connect(Peer("198.51.100.7"))
    offers = []
    for second in range(60):
        sent = only(world.advance(1), codec.SYNC)
        if any(summaries.decode(item.frame["message"])[0] == "" for item in sent):
            offers.append(second)
        world.send(peer, peer.connection_ping(cacheSummaryHash="01" * 20))
    assert offers == [0, 6, 12, 24, 48]


@pytest.mark.parametrize("uptime", [1e300, -1e300, 4e12, 0.5])
def test_any_uptime_is_taken(world: World, uptime: float) -> None:
    peer = world.connect(Peer("198.51.100.7"))
    assert world.send(peer, peer.ping(natType=31, uptime=uptime)) != []


def test_later_packets_leave_from_where_a_peer_last_answered(world: World) -> None:
    """A peer that talks to our second address gets everything from there."""
    peer, sender = world.connect_many(2)
    peer.alive = False
    world.advance(KEEP_ALIVE + 1)
    world.send(peer, peer.pong(only(peer.received, codec.PING)[-1]), local="203.0.113.99")
    (item,) = world.send(sender, sender.stream(peer.peer_id, b"x"))
    assert item.local == "203.0.113.99"


# --- heartbeats ---


def test_every_peer_is_pinged_every_keep_alive(world: World) -> None:
    peers = world.connect_many(50)
    world.advance(0.5)
    for _ in range(10):
        pings = only(world.advance(KEEP_ALIVE), codec.PING)
        count = Counter(item.to for item in pings)
        assert set(count) == {peer.endpoint for peer in peers}
        assert set(count.values()) == {1}


def test_heartbeats_keep_their_pace() -> None:
    """Peers that came in one moment are not pinged in one moment."""
    world = World(peers=20_000, unvalidated_per_second=0)
    assert (
        inside.crowd(world.node, 10_000, number("11.0.0.1"), 100, world.mono_us, world.wall_ms)
        == 10_000
    )
    world.take()
    world.pass_time(KEEP_ALIVE - 0.5)
    world.tick()
    at: list[float] = []
    for step in range(4000):
        world.pass_time(0.005)
        at += [step * 0.005] * len(world.tick())
    assert len(at) == 10_000
    busiest = max(Counter(int(second * 10) for second in at).values())
    assert busiest <= 4 * 10_000 / KEEP_ALIVE / 10 + 100, busiest
    assert 5 <= at[-1] - at[0] <= KEEP_ALIVE


def test_heartbeats_stay_spread() -> None:
    """Once spread, the order stays: no second brings more than its share."""
    world = World(peers=4000, unvalidated_per_second=0)
    inside.crowd(world.node, 3000, number("11.0.0.1"), 100, world.mono_us, world.wall_ms)
    world.take()
    for i in range(3000):
        host = number("11.0.0.1") + i
        address = ".".join(str(host >> shift & 255) for shift in (24, 16, 8, 0))
        world.peers[(address, 9000)] = Peer(
            address, 9000, peer_id=host.to_bytes(4, "little") + b"\1" * 28
        )
    world.advance(3 * KEEP_ALIVE)
    start = world.mono_us
    seconds: Counter[int] = Counter()
    for _ in range(300):
        seconds[(world.mono_us - start) // 1_000_000] += len(only(world.advance(0.1), codec.PING))
    assert sum(seconds.values()) == 3000
    assert max(seconds.values()) <= 2.5 * 3000 / KEEP_ALIVE
    assert world.count("departures") == 0


def test_heartbeat_to_peers_and_to_indexed_peers() -> None:
    """Also an unready client can answer; indexed peers are told our NAT type."""
    sibling = Peer("203.0.113.6", 3511, peer_id=named("sibling"))
    world = World(siblings=(sibling,))
    peer = world.connect(Peer("198.51.100.7"))
    pings = {item.to: item for item in only(world.advance(KEEP_ALIVE + 1), codec.PING)}
    assert pings[peer.endpoint].message["isReflection"] is True
    assert "natType" not in pings[peer.endpoint].message
    assert pings[sibling.endpoint].message["isConnection"] is True
    assert pings[sibling.endpoint].message["natType"] == 31
    assert all(item.message["requesterPeerId"] == NODE_ID.hex() for item in pings.values())


@pytest.mark.parametrize(("uptime_s", "pings"), [(4.0, 30), (60.0, 20), (3600.0, 10)])
def test_peers_that_do_not_live_long_are_pinged_more_often(
    world: World, uptime_s: float, pings: int
) -> None:
    """After a quarter of their usual time of life, within a third of a keep-alive and one."""
    peers = world.connect_many(20, uptime_ms=uptime_s * 1000)
    world.advance(3 * KEEP_ALIVE)
    count = Counter(item.to for item in only(world.advance(10 * KEEP_ALIVE), codec.PING))
    assert set(count) == {peer.endpoint for peer in peers}
    assert all(abs(value - pings) <= 1 for value in count.values()), count


def test_answers_that_nobody_asked_for_do_not_shorten_the_interval(world: World) -> None:
    """One peer that says again and again that it is young, with a pingId it was given once."""
    peers = world.connect_many(20, uptime_ms=3_600_000)
    world.advance(3 * KEEP_ALIVE)
    ping = only(peers[0].received, codec.PING)[-1]
    for _ in range(100):
        world.send(peers[0], peers[0].pong(ping, uptime=1000.0))
    count = Counter(item.to for item in only(world.advance(5 * KEEP_ALIVE), codec.PING))
    assert max(count.values()) <= 6


@pytest.mark.full
def test_a_crowd_is_not_pinged_more_often() -> None:
    """At most a thousand pings a second leave before a keep-alive is over."""
    world = World(peers=40_000, unvalidated_per_second=0, keep_alive=KEEP_ALIVE)
    assert (
        inside.crowd(world.node, 30_000, number("11.0.0.1"), 100, world.mono_us, world.wall_ms)
        == 30_000
    )
    world.take()
    young = world.connect(Peer("198.51.100.7"))
    young.uptime_ms = 1000.0
    sent = Counter(item.to for item in only(world.advance(2.5 * KEEP_ALIVE), codec.PING))
    assert sent[young.endpoint] in (2, 3)
    assert sum(sent.values()) <= 1000 * 2.5 * KEEP_ALIVE


@pytest.mark.parametrize("uptime_s", [1.0, 3600.0])
def test_two_lost_answers_lose_no_peer(world: World, uptime_s: float) -> None:
    peer, *_ = world.connect_many(20, uptime_ms=uptime_s * 1000)
    world.advance(3 * KEEP_ALIVE)
    peer.alive = False
    missed: list[Sent] = []
    while len(missed) < 2:
        missed += [
            item for item in only(world.advance(0.5), codec.PING) if item.to == peer.endpoint
        ]
    peer.alive = True
    world.advance(2 * KEEP_ALIVE)
    assert world.count("departures") == 0
    assert world.known(peer)["validated"]


def test_a_shorter_interval_loses_no_peer_that_answers() -> None:
    """The first answers shorten the interval to a third, while many peers wait for their ping."""
    world = World()
    world.connect_many(200, uptime_ms=30_000)
    world.advance(3 * KEEP_ALIVE)
    assert world.count("departures") == 0


def test_who_is_heard_stays_as_long_as_its_proof(world: World) -> None:
    """Its answers are lost, and its own pings arrive."""
    deaf, dead, *_ = world.connect_many(20, uptime_ms=1000.0)
    world.advance(3 * KEEP_ALIVE)
    deaf.alive = dead.alive = False
    for _ in range(3):
        world.advance(KEEP_ALIVE - 1)
        world.send(deaf, deaf.ping())
    assert world.view(dead) is None
    assert world.known(deaf)["validated"]
    for _ in range(3):
        world.advance(KEEP_ALIVE)
        world.send(deaf, deaf.ping())
    assert not (world.view(deaf) or {"validated": False})["validated"]


def test_the_temporal_distance_is_smoothed(world: World) -> None:
    """The time from ping to pong. A second answer changes nothing."""
    peer = world.connect(Peer("198.51.100.7", alive=False))
    seen = []
    for delay_ms in (80, 80, 240, 240):
        pings: list[Sent] = []
        while not pings:
            pings = only(world.advance(0.001), codec.PING)
        world.pass_time(delay_ms / 1000)
        world.send(peer, peer.pong(pings[0]))
        seen.append(world.known(peer)["distance"])
        world.send(peer, peer.pong(pings[0]))
        assert world.known(peer)["distance"] == seen[-1]
    assert seen == [80, 80, 120, 150]


def test_one_short_uptime_does_not_shorten_the_heartbeats(world: World) -> None:
    world.connect(Peer("198.51.100.7", uptime_ms=3_600_000))
    world.advance(5)
    world.connect(Peer("198.51.100.8", uptime_ms=1000))

    assert len(only(world.advance(4 * KEEP_ALIVE + 1), codec.PING)) == 2 * 4


# --- departures and restarts ---


def test_silent_peer_is_dropped_after_four_keep_alives(world: World) -> None:
    peer = world.connect(Peer("198.51.100.7", subcluster=named("sub")))
    other = world.connect(Peer("198.51.100.8"))
    peer.alive = False
    sent = world.advance(4 * KEEP_ALIVE - 1)
    assert len([item for item in only(sent, codec.PING) if item.to == peer.endpoint]) == 3
    assert world.view(peer) is not None
    world.advance(KEEP_ALIVE)
    assert world.view(peer) is None
    assert world.view(other) is not None
    assert world.count("departures") == 1
    gauges = world.node.gauges()
    assert (gauges["peers"], gauges["connected"], gauges["clusters"], gauges["memberships"]) == (
        1,
        1,
        1,
        1,
    )
    inside.check(world.node)


def test_silent_indexed_peer_stays() -> None:
    sibling = Peer("203.0.113.6", 3511, peer_id=named("sibling"))
    world = World(siblings=(sibling,))
    world.advance(1)
    assert world.node.gauges()["indexed"] == 1
    sibling.alive = False
    sent = world.advance(20 * KEEP_ALIVE)
    assert len([item for item in only(sent, codec.PING) if item.to == sibling.endpoint]) == 20
    assert world.node.gauges()["indexed"] == 0
    view = world.view(sibling)
    assert view is not None
    assert not view["validated"]
    sibling.alive = True
    world.advance(2 * KEEP_ALIVE)
    assert world.node.gauges()["indexed"] == 1


@pytest.mark.usefixtures("strangers")
def test_a_restarted_node_is_found_by_its_peers() -> None:
    """The same identity, nothing remembered: heartbeats and joins of the peers suffice."""
    peers = World().connect_many(5)
    after = World()
    for peer in peers[:4]:
        after.send(peer, peer.ping(natType=31), follow=True)
    sent = after.send(peers[4], peers[4].join(), follow=True)
    assert after.node.gauges()["connected"] == 5
    assert len(only(sent, codec.INTRO)) == 2 * 3  # who are no members yet


@pytest.mark.parametrize("late_s", [0.0, 5.0, 100.0])
def test_siblings_find_each_other(late_s: float) -> None:
    """Two identities list each other as indexed peers. Either may start first."""
    pair = Pair()
    pair.one.advance(late_s)
    pair.two.pass_time(late_s)
    pair.advance(32, step=0.1)
    assert [world.node.gauges()["indexed"] for world in pair.worlds] == [1, 1]
    assert [world.count("drop_reply_budget") for world in pair.worlds] == [0, 0]
