"""Sync: summaries are right, differences are found, and everybody who comes late is served."""

from __future__ import annotations

import json
import random
from pathlib import Path

import pytest

from srpnode.core import codec
from tests.core.pair import Pair
from tests.core.syncing import below, got
from tests.support.core import inside
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_ID,
    START_MS,
    SUB,
    Peer,
    World,
    client,
    named,
    only,
)
from tests.support.wire import summaries

pytestmark = pytest.mark.usefixtures("strangers")

VECTORS = Path(__file__).parents[1] / "vectors" / "summaries.json"


@pytest.fixture
def world() -> World:
    return World(replicated_per_minute=0, sync_per_minute=0, cross_cluster_per_minute=0)


def put(world: World, ids: list[bytes], cluster: bytes | None = None, **fields: int) -> None:
    """Packets with these ids are in the cache; nothing was relayed."""
    source = world.prove(Peer("198.51.100.250"))
    for packet_id in ids:
        data = source.publish(
            packet_id.hex().encode(), packet_id=packet_id, hops=16, cluster_id=cluster, **fields
        )
        world.send(source, data)
    held = inside.packets(world.node)
    assert all(packet_id in held for packet_id in ids)


def some_ids(count: int, prefix: str = "", seed: int = 0) -> list[bytes]:
    """Random packet ids that start with the prefix."""
    rng = random.Random(f"{prefix} {seed}")
    return [bytes.fromhex((prefix + rng.randbytes(32).hex())[:64]) for _ in range(count)]


def timeless(data: bytes) -> bytes:
    """A packet without its ttl."""
    return data[:19] + data[23:]


def late_joiner(world: World, address: str = "198.51.100.7", cluster: bytes | None = None) -> Peer:
    peer = world.connect(Peer(address, cluster=cluster))
    world.advance(1)
    peer.received.clear()
    return peer


def differs(prefix: str = "", turn: int = 0) -> bytes:
    """A summary that has something else in every bucket."""
    return summaries.encode(prefix, turn.to_bytes(20, "big"), [bytes(20)] * 16)


def nothing(turn: int) -> bytes:
    """A summary of somebody who lacks everything."""
    return summaries.encode("", named(f"{turn}")[:20], [None] * 16)


# --- summaries ---


@pytest.mark.parametrize("count", [0, 1, 2, 17, 100, 1000])
def test_the_summary_of_all_is_offered_to_a_peer_that_connects(world: World, count: int) -> None:
    """With a time six hours back."""
    ids = some_ids(count)
    put(world, ids)
    peer = world.connect(Peer("198.51.100.7"))
    (item,) = only(world.advance(1), codec.SYNC)
    assert item.to == peer.endpoint
    frame = item.frame
    assert summaries.decode(frame["message"]) == ("", *summaries.summarize(ids))
    assert START_MS - 21_600_000 <= int(frame["usr4"]) <= START_MS - 21_600_000 + 3000
    assert frame["packet_id"] == codec.sha256(codec.UNSET, frame["message"], codec.UNSET)


@pytest.mark.parametrize("prefix", ["", "a", "a0", "a0b", "a0b1", "a0b1c", "a0b1c2d3e4f5"])
@pytest.mark.parametrize("cache_bytes", [16_384, 1_000_000, 20_000_000])
def test_answers_have_the_summaries_of_the_next_level(prefix: str, cache_bytes: int) -> None:
    """The answer is one level down, and what summaries.summarize() says of the ids."""
    world = World(cache_max_bytes=cache_bytes, replicated_per_minute=0)
    ids = [*some_ids(20, prefix), *some_ids(20, seed=9)]
    put(world, ids)
    peer = late_joiner(world)
    _, buckets = summaries.summarize(ids, prefix)
    theirs = [named("differs")[:20] if bucket is not None else None for bucket in buckets]
    sent = world.send(peer, peer.sync(summaries.encode(prefix, named("differs")[:20], theirs)))
    for item in only(sent, codec.SYNC):
        below, answer, children = summaries.decode(item.frame["message"])
        assert below[:-1] == prefix
        assert (answer, children) == summaries.summarize(ids, below)
    asked = {summaries.decode(item.frame["message"])[0] for item in only(sent, codec.SYNC)}
    assert asked == {prefix + f"{digit:x}" for digit in range(16) if buckets[digit] is not None}
    # The same again after changes: nothing of the old hashes is left.
    more = some_ids(10, prefix, seed=1)
    put(world, more)
    world.pass_time(2)
    for item in only(
        world.send(peer, peer.sync(summaries.encode(prefix, named("differs")[:20], theirs))),
        codec.SYNC,
    ):
        below, answer, children = summaries.decode(item.frame["message"])
        assert (answer, children) == summaries.summarize([*ids, *more], below)
    inside.check(world.node)


def test_a_peer_that_asks_again_gets_each_packet_once(world: World) -> None:
    ids = some_ids(1000)
    put(world, ids)
    peer = late_joiner(world)
    for turn in range(4):
        world.send(peer, peer.sync(nothing(turn)))
    world.advance(5)
    assert sorted(got(peer)) == sorted(ids)


def test_summaries_are_those_of_the_reference() -> None:
    """What its own code says of sets of ids is what a node says of its cache, and agrees with."""
    for vector in json.loads(VECTORS.read_text())["vectors"]:
        world = World(replicated_per_minute=0)
        put(world, [bytes.fromhex(text) for text in vector["ids"]])
        peer = late_joiner(world)
        whole = next(row["hash"] for row in vector["summaries"] if row["prefix"] == "")
        assert world.node.gauges()["summary"] == whole
        for row in vector["summaries"]:
            assert world.send(peer, peer.sync(bytes.fromhex(row["encoded"]))) == []
            # One bucket's hash changed: only there we go on.
            buckets = [bucket and bytes.fromhex(bucket) for bucket in row["buckets"]]
            for digit in [digit for digit in range(16) if buckets[digit] is not None]:
                other = [*buckets[:digit], bytes(20), *buckets[digit + 1 :]]
                data = peer.sync(summaries.encode(row["prefix"], bytes(20), other))
                assert below(world.send(peer, data)) == [row["prefix"] + f"{digit:x}"]


def test_the_summary_follows_every_change() -> None:
    """Insertion, ejection and expiry: what pongs carry is right within a second."""
    world = World(cache_max_bytes=200_000, replicated_per_minute=0)
    rng = random.Random(5)
    source = world.connect(Peer("198.51.100.250"))
    for turn in range(30):
        for i in range(rng.randrange(60)):
            text = b"%d %d" % (turn, i) + bytes(rng.randrange(900))
            world.send(source, source.publish(text, ttl=rng.randrange(1000, 60_000), hops=16))
        world.advance(1)
        (pong,) = world.send(source, source.ping())
        expected = summaries.summarize(inside.ids(world.node))[0].hex()
        assert pong.message["cacheSummaryHash"] == expected
        inside.check(world.node)
        world.advance(rng.random() * 10)


def test_equal_summaries_end_a_synchronisation(world: World) -> None:
    ids = some_ids(100)
    put(world, ids)
    peer = late_joiner(world)
    for prefix in ("", "a", "ab"):
        assert world.send(peer, peer.summary(ids, prefix)) == []


@pytest.mark.parametrize(
    "message",
    [
        b"",
        b"\0",
        b"\0" + bytes(19),
        b"\0" + bytes(20) + b"\0",
        b"\0" + bytes(20) + b"\0" + bytes(19),
        b"\0" + bytes(20) + b"\x10" + bytes(20),
        b"\x41" + bytes(33) + bytes(20),
        b"\xff" + bytes(200),
        b"\x01" + bytes(20),
    ],
)
def test_invalid_summaries_are_dropped(world: World, message: bytes) -> None:
    put(world, some_ids(10))
    peer = late_joiner(world)
    before = world.counters()
    assert world.send(peer, peer.sync(message)) == []
    assert world.drops(before) == {"summary": 1}


@pytest.mark.parametrize("digits", [0, 1, 2, 31, 32, 62, 63, 64])
def test_prefixes_of_every_length_are_answered(world: World, digits: int) -> None:
    """Down to whole ids: answered or not, nothing breaks and nothing recurs for ever."""
    ids = some_ids(20)
    put(world, ids)
    peer = late_joiner(world)
    prefix = ids[0].hex()[:digits]
    sent = world.send(peer, peer.sync(summaries.encode(prefix, bytes(20), [bytes(20)] * 16)))
    for item in only(sent, codec.SYNC):
        assert len(summaries.decode(item.frame["message"])[0]) == digits + 1
    assert len(sent) == (16 if digits < 64 else 0)


# --- bringing up to date ---


@pytest.mark.parametrize("count", [1, 8, 9, 100, 700])
def test_late_joiner_gets_everything(world: World, count: int) -> None:
    """It gets each packet of the cache once, with its remaining ttl."""
    ids = some_ids(count)
    put(world, ids)
    peer = late_joiner(world)
    world.send(peer, peer.summary([]))
    world.advance(5)
    packets = [item for item in peer.received if item.type == codec.PUBLISH]
    held = inside.packets(world.node)
    assert sorted(timeless(item.data) for item in packets) == sorted(
        timeless(data) for data in held.values()
    )
    assert all(codec.TTL_MS - 8000 < item.frame["ttl"] <= codec.TTL_MS for item in packets)
    assert len(held) == count


def test_several_late_joiners_at_once(world: World) -> None:
    """They all send the same bytes. The reference peer would serve only the first joiner."""
    ids = some_ids(300)
    put(world, ids)
    peers = [late_joiner(world, f"198.51.100.{i + 1}") for i in range(12)]
    for peer in peers:
        world.send(peer, peer.summary([]))
    world.advance(5)
    assert [sorted(got(peer)) for peer in peers] == [sorted(ids)] * 12


def test_a_repeated_summary_is_ignored_for_a_second(world: World) -> None:
    put(world, some_ids(5))
    peer = late_joiner(world)
    data = peer.summary([])
    assert len(world.send(peer, data)) == 5
    before = world.counters()
    assert world.send(peer, data) == []
    assert world.drops(before) == {"duplicate": 1}
    world.pass_time(1.1)
    assert len(world.send(peer, data)) == 5


def test_packets_of_its_own_clusters_come_first(world: World) -> None:
    """In the order of their arrival, then the rest."""
    strange, own, strange2 = some_ids(200, seed=1), some_ids(50, seed=2), some_ids(200, seed=3)
    put(world, strange, cluster=named("another"))
    put(world, own, cluster=CLUSTER)
    put(world, strange2, cluster=named("another"))
    peer = late_joiner(world, cluster=CLUSTER)
    world.send(peer, peer.summary([]))
    world.advance(5)
    assert got(peer)[:50] == own
    assert sorted(got(peer)[50:]) == sorted(strange + strange2)


def test_joins_forged_in_its_name_do_not_stop_its_packets(world: World) -> None:
    """A join for another cluster adds to the packets that go first. It does not begin them anew."""
    world.node.set_limits(separate_rooms=False, sync_per_minute=60, cross_cluster_per_minute=0)
    ids, clusters = some_ids(100), [named(f"cluster {i}") for i in range(20)]
    put(world, ids, cluster=CLUSTER)
    for i, cluster in enumerate(clusters):
        put(world, some_ids(5, seed=i + 1), cluster=cluster)
    peer = late_joiner(world, cluster=CLUSTER)
    world.send(peer, peer.summary([]))
    for i in range(90):
        forged = Peer(peer.address, peer_id=peer.peer_id, cluster=clusters[i % 20])
        forged.subcluster = named(f"sub {i}")
        world.send(peer, forged.join())
        world.advance(1)
    assert set(ids) <= set(got(peer))


def test_only_missing_packets_are_sent(world: World) -> None:
    """Buckets that both have are compared one level down: the peer asks on."""
    ids = some_ids(400)
    put(world, ids)
    peer = late_joiner(world)
    questions = [""]
    for prefix in questions:
        questions += below(world.send(peer, peer.summary(ids[:200], prefix)))
        assert len(questions) < 500
    world.advance(3)
    assert sorted(got(peer)) == sorted(ids[200:])


def test_we_ask_for_packets_that_we_lack(world: World) -> None:
    """Where we lack what the other side has, our summary goes there, even an empty one."""
    peer = late_joiner(world)
    sent = world.send(peer, peer.summary(some_ids(3, "a") + some_ids(2, "7")))
    assert sorted(summaries.decode(item.frame["message"])[0] for item in sent) == ["7", "a"]
    for item in sent:
        prefix, digest, buckets = summaries.decode(item.frame["message"])
        assert (digest, buckets) == (summaries.EMPTY, [None] * 16)
        assert item.frame["message"] == summaries.encode(prefix, digest, buckets)


def test_a_late_joiner_is_not_flooded(world: World) -> None:
    """It takes some 700 datagrams a second."""
    put(world, some_ids(700))
    peer = late_joiner(world)
    world.send(peer, peer.summary([]))
    counts = [len(only(world.advance(0.1), codec.PUBLISH)) for _ in range(30)]
    assert sum(counts) == 700
    assert max(counts) <= 44


def test_invented_packets_do_not_keep_a_newcomer_from_asking_for_the_real_ones() -> None:
    """Anybody can send it packets with the packetIds of all that it lacks."""
    hub = Peer("203.0.113.6", 3511, peer_id=named("hub"))
    world = client(siblings=(hub,))
    world.advance(1)
    attacker = world.connect(Peer("192.0.2.66", subcluster=SUB))
    ids = some_ids(100)
    for packet_id in ids:
        world.send(attacker, attacker.publish(b"invented", packet_id=packet_id))
    world.send(attacker, attacker.sync(differs()))  # so that others wait
    asked = only(world.send(hub, hub.summary(ids)) + world.advance(0.1), codec.SYNC)
    digits = {
        summaries.decode(item.frame["message"])[0] for item in asked if item.to == hub.endpoint
    }
    assert digits >= set("0123456789abcdef")


def test_a_peer_that_compares_without_end_keeps_nobody_from_sending_packets() -> None:
    world = client()
    holder = world.connect(Peer("198.51.100.7", subcluster=SUB))
    attacker = world.connect(Peer("192.0.2.66", subcluster=SUB))
    for turn in range(3):
        world.send(attacker, attacker.sync(differs("a", turn)))
        world.advance(1)
    assert below(world.send(holder, holder.summary(some_ids(10)))) != []


def test_the_clock_of_the_other_side_does_not_matter(world: World) -> None:
    """The time that a summary carries is not looked at."""
    put(world, some_ids(5))
    for i, wall_ms in enumerate((0, START_MS + 10**10, 1)):
        peer = late_joiner(world, f"198.51.100.{i + 1}")
        assert len(world.send(peer, peer.summary([], wall_ms=wall_ms))) == 5


# --- what changes meanwhile ---


def test_a_job_ends_with_its_peer(world: World) -> None:
    world.node.set_limits(
        separate_rooms=False,
        replicated_per_minute=0,
        sync_per_minute=100,
        cross_cluster_per_minute=0,
    )
    put(world, some_ids(700), cluster=CLUSTER)
    peer = late_joiner(world, cluster=CLUSTER)
    world.send(peer, peer.summary([]))
    world.advance(1)
    assert world.node.gauges()["sync_jobs"] == 1
    peer.alive = False
    world.advance(160)
    assert world.view(peer) is None
    assert world.node.gauges()["sync_jobs"] == 0
    inside.check(world.node)


@pytest.mark.parametrize("seed", range(6))
def test_packets_may_disappear_while_they_are_sent(seed: int) -> None:
    """Expiry and ejection take packets away in the middle of a job.

    All sent packets are complete, and all packets that stay in the cache are sent.
    """
    rng = random.Random(seed)
    world = World(replicated_per_minute=0, cache_max_bytes=300_000, sync_per_minute=0)
    source = world.prove(Peer("198.51.100.250"))
    everything: set[bytes] = set()

    def publish(count: int, ttl: int) -> None:
        for _ in range(count):
            text = rng.randbytes(rng.choice([8, 60, 300, 900]))
            data = source.publish(
                text,
                hops=16,
                ttl=ttl,
                cluster_id=named(rng.choice(["cluster", "cluster", "another"])),
            )
            everything.add(timeless(data))
            world.send(source, data)

    for _ in range(6):
        publish(30, rng.choice([3000, 3000, 4000, 3_600_000]))
    peer = late_joiner(world, cluster=named("cluster"))
    world.send(peer, peer.summary([]))
    for _ in range(60):
        world.advance(0.1)
        publish(rng.choice([0, 0, 5, 40]), rng.choice([1000, 3_600_000]))
        inside.check(world.node)
    got = [timeless(item.data) for item in only(peer.received, codec.PUBLISH)]
    assert set(got) <= everything
    assert len(got) > 50


def test_last_sent_and_the_next_are_ejected_together() -> None:
    """Another packet has their memory now. The job continues with the rest of the cluster."""
    world = World(
        replicated_per_minute=0, cache_max_bytes=20_000, sync_per_minute=0
    )  # 126 blocks of 160 bytes
    source = world.connect(Peer("198.51.100.250"))
    blocks = [2, 2, 1, 2, 7, 2, *[2] * 53, 3]
    digit = NODE_ID[0] >> 4 ^ 15  # ejected packets have the farthest ids
    first = some_ids(5, f"{NODE_ID[0] ^ 0xFF:02x}") + some_ids(15, f"{NODE_ID[0] ^ 0xF0:02x}")
    near = NODE_ID.hex()[0]
    for i, (size, packet_id) in enumerate(
        zip(
            blocks, first + some_ids(20, near) + some_ids(20, f"{int(near, 16) ^ 1:x}"), strict=True
        )
    ):
        data = source.publish(
            b"%02d" % i + bytes(160 * size - 148 - 10), packet_id=packet_id, usr1=None, hops=16
        )
        assert (len(data) + 159) // 160 == size
        world.send(source, data)
    assert world.cached() == len(blocks)
    peer = late_joiner(world, cluster=named("cluster"))
    world.send(
        peer,
        peer.sync(
            summaries.encode("", bytes(20), [None if i == digit else bytes(20) for i in range(16)])
        ),
    )
    peer.received.clear()
    world.pass_time(0.02)
    world.tick()
    sent = [item.frame["packet_id"] for item in peer.received]
    assert sent == first[:4]
    world.send(
        source,
        source.publish(
            bytes(1024), sig=bytes(64), usr2=bytes(32), usr3=bytes(32), usr4=bytes(32), hops=16
        ),
    )
    assert world.count("cache_ejected") == 5
    held = inside.packets(world.node)
    peer.received.clear()
    world.advance(3)
    got = [timeless(item.data) for item in only(peer.received, codec.PUBLISH)]
    assert got == [timeless(held[packet_id]) for packet_id in first[5:]]


# --- limits ---


def live_and_stored(**limits: int) -> tuple[World, Peer, Peer]:
    """1500 packets of one cluster, a member that came late, and one that publishes."""
    world = World(cache_max_bytes=4_000_000, replicated_per_minute=0)
    put(world, some_ids(1500), cluster=named("cluster"))
    publisher = world.connect(Peer("198.51.100.9"))
    peer = late_joiner(world, cluster=named("cluster"))
    world.node.set_limits(separate_rooms=False, **limits)
    return world, publisher, peer


def test_sync_keeps_to_its_share_of_what_a_receiver_takes() -> None:
    """Whatever is asked for, and however often; in the end everything comes."""
    world, _, peer = live_and_stored()
    counts = []
    for turn in range(180):
        world.send(peer, peer.sync(nothing(turn)))
        world.advance(1)
        counts.append(len(got(peer)))
    for start in range(0, 120, 7):
        assert counts[start + 59] - counts[start] <= 2 * 511
    assert world.count("drop_sync_share") > 0
    assert 1500 <= counts[-1] <= 4 * 511 + 8


def test_live_packets_go_while_sync_waits() -> None:
    world, publisher, peer = live_and_stored()
    world.send(peer, peer.summary([]))
    world.advance(20)
    assert world.count("drop_sync_share") > 0
    live = [b"live %d" % i for i in range(400)]
    for text in live:
        world.send(publisher, publisher.publish(text))
    assert {codec.sha256(text) for text in live} <= set(got(peer))


def test_other_clusters_take_no_more_than_half_of_a_share() -> None:
    """Somebody floods a cluster without members here, and others are asked to pass it on."""
    world, _, peer = live_and_stored(replicated_per_minute=0, cross_cluster_per_minute=0)
    flooder = world.connect(Peer("203.0.113.66", cluster=named("flood")))
    for i in range(3000):
        world.send(flooder, flooder.publish(b"flood %d" % i))
    assert len(got(peer)) in (255, 256)
    assert world.count("drop_foreign_share") > 0


def test_forged_summaries_cost_their_victim_no_more_than_a_share() -> None:
    """They carry a validated peer's endpoint, a thousand a second."""
    world, _, victim = live_and_stored()
    rng = random.Random(3)
    for second in range(20):
        for i in range(1000):
            prefix = f"{rng.randrange(4096):03x}"[: rng.randrange(4)]
            buckets = [rng.choice([None, bytes(20)]) for _ in range(16)]
            message = summaries.encode(prefix, named(f"{second} {i}")[:20], buckets)
            world.send(victim, victim.sync(message))
        world.advance(1)
    assert len(got(victim)) <= 511 * 80 // 60 + 1
    assert len(only(victim.received, codec.SYNC)) <= 2048 * 80 // 60 + 1
    assert world.count("drop_sync_summaries") > 0


def test_a_configured_peer_gets_all_packets_once_in_ten_minutes() -> None:
    """Anybody can say in its name that it has nothing, and that it has been up for ever."""
    other = Peer("203.0.113.6", 3511)
    world = World(siblings=(other,))
    put(world, some_ids(1000))
    world.prove(other)
    for turn in range(600):
        world.send(other, other.ping(natType=31, uptime=1e12))
        world.send(other, other.sync(nothing(turn)))
        world.advance(1)
    assert set(got(other)) == set(some_ids(1000))
    assert len(got(other)) <= 2 * 1024 + 1


def test_a_configured_peer_that_was_restarted_gets_all_packets_again() -> None:
    other = Peer("203.0.113.6", 3511, uptime_ms=60_000)
    world = World(siblings=(other,))
    put(world, some_ids(1000))
    world.prove(other)
    for turn in range(2):
        other.received.clear()
        world.send(other, other.sync(nothing(turn)))
        world.advance(KEEP_ALIVE + 5)
        assert set(got(other)) == set(some_ids(1000))
        other.uptime_ms = 1000
        world.advance(KEEP_ALIVE + 1)


def test_a_greedy_peer_leaves_others_a_part_of_what_a_program_gives() -> None:
    world = client(sync_per_minute=64)
    put(world, some_ids(200), cluster=CLUSTER)
    greedy = late_joiner(world, "198.51.100.8", CLUSTER)
    world.send(greedy, greedy.sync(nothing(0)))
    world.advance(60)
    other = late_joiner(world, cluster=CLUSTER)
    world.send(other, other.sync(nothing(1)))
    world.advance(4)
    assert len(got(other)) >= 8


def test_a_greedy_peer_leaves_the_others_their_share_of_the_work() -> None:
    """It asks for summaries without end."""
    world = World(replicated_per_minute=0, control_per_minute=0)
    put(world, some_ids(800))
    greedy, modest = late_joiner(world, "198.51.100.66"), late_joiner(world, "198.51.100.7")
    answered = [bool(world.send(greedy, greedy.sync(differs("ab", i)))) for i in range(3000)]
    assert world.count("drop_sync_work") > 0
    assert not all(answered)
    assert below(world.send(modest, modest.sync(differs("cd")))) != []


def test_packet_ids_below_a_long_prefix_count_as_work() -> None:
    """Their hashes are not kept, so each summary hashes all of them again."""
    world = World(replicated_per_minute=0, cache_max_bytes=16_000_000)
    ids = [packet_id for digit in range(16) for packet_id in some_ids(60, f"abc{digit:x}")]
    put(world, ids)
    greedy = late_joiner(world)
    same, _ = summaries.summarize(ids, "abc")
    for turn in range(150):
        packet = codec.encode(
            codec.SYNC,
            packet_id=named(f"{turn}"),
            message=summaries.encode("abc", same, [None] * 16),
        )
        world.send(greedy, packet)
    assert world.count("drop_sync_work") > 0


def test_a_busy_address_costs_a_configured_peer_none_of_its_work() -> None:
    """In a large cache, one bucket takes more than half of that work."""
    other = Peer("203.0.113.6", 3511)
    world = World(siblings=(other,), replicated_per_minute=0, cache_max_bytes=16_000_000)
    ids = [packet_id for digit in range(16) for packet_id in some_ids(60, f"abc{digit:x}")]
    put(world, ids)
    world.prove(other)
    same, _ = summaries.summarize(ids, "abc")
    message = summaries.encode("abc", same, [None] * 16)
    for turn in range(120):
        world.pass_time(0.001)
        world.send(other, codec.encode(codec.SYNC, packet_id=named(f"{turn}"), message=message))
    assert world.count("drop_sync_work") == 0


def test_a_comparison_of_many_ids_is_spread_over_time() -> None:
    """Sixteen summaries of all ids at once would keep everybody else waiting."""
    world = World(replicated_per_minute=0, sync_summaries_per_minute=0, cache_max_bytes=20_000_000)
    put(world, some_ids(6000))
    peers = [late_joiner(world, f"198.51.100.{i + 1}") for i in range(3)]
    put(world, some_ids(1000, seed=1))
    for peer in peers:
        at_once = below(world.send(peer, peer.sync(differs())))
        assert len(at_once) <= 2048 // (7000 // 16) + 2
    steps = 0
    while len(below(peers[-1].received)) < 16:
        world.advance(0.01)
        inside.check(world.node)
        steps += 1
    assert 2 <= steps < 100
    every = [f"{digit:x}" for digit in range(16)]
    assert [sorted(set(below(peer.received))) for peer in peers] == [every] * 3


# --- when all jobs are taken ---


@pytest.mark.parametrize("others", ["wait for their share", "are of one network"])
def test_a_late_joiner_is_served_when_all_jobs_are_taken(others: str) -> None:
    """One that serves other clusters or waits gives way, or one of a network that has several."""
    world = World(
        replicated_per_minute=0, sync_per_minute=0, sync_jobs=4, cache_max_bytes=4_000_000
    )
    strange, own = some_ids(2000, seed=1), some_ids(200, seed=2)
    put(world, strange, cluster=named("another"))
    put(world, own, cluster=CLUSTER)
    is_one_network = others == "are of one network"
    world.node.set_limits(separate_rooms=False, sync_per_minute=0 if is_one_network else 250)
    for i in range(4):
        address = f"203.0.113.{i + 1}" if is_one_network else f"203.0.{i}.1"
        greedy = late_joiner(world, address, named("another"))
        world.send(greedy, greedy.summary([]))
    world.advance(0.1)
    assert world.node.gauges()["sync_jobs"] == 4
    peer = late_joiner(world, cluster=CLUSTER)
    world.send(peer, peer.summary([]))
    world.advance(3)
    assert set(own) <= set(got(peer))
    inside.check(world.node)


@pytest.mark.full
@pytest.mark.parametrize("greedy_peers", [pytest.param(20, marks=pytest.mark.long), 150])
def test_a_late_joiner_is_served_in_a_storm(greedy_peers: int) -> None:
    """Validated peers ask without end, for summaries and packets, at twice what the node does."""
    world = World(control_per_minute=0, replicated_per_minute=0, peers=1024, sync_jobs=16)
    ids = some_ids(400)
    put(world, ids, cluster=CLUSTER)
    world.node.set_limits(separate_rooms=False)
    greedy = [
        late_joiner(world, f"203.0.{i // 200}.{i % 200 + 1}", CLUSTER) for i in range(greedy_peers)
    ]
    rng = random.Random(7)
    peer = Peer("198.51.100.7")
    missing = set(ids)
    for second in range(12):
        if second == 3:
            world.connect(peer)
        if second >= 3:
            world.send(peer, peer.summary(sorted(set(ids) - missing)))
        for i in range(90_000 // greedy_peers):
            for one in rng.sample(greedy, 4):
                turn = second * 10_000 + i
                world.send(
                    one, one.sync(nothing(turn) if i % 16 == 0 else differs(f"{i % 16:x}", turn))
                )
        world.advance(1)
        missing -= set(got(peer))
    assert not missing
    assert world.count("out_sync") <= 12 * (1_000_000 // 32)
    assert world.count("drop_sync_work") + world.count("drop_sync_summaries") > 10_000
    assert max(len(got(one)) for one in greedy) <= 511 * (60 + greedy_peers + 12) // 60 + 1
    inside.check(world.node)


# --- two nodes ---


@pytest.mark.parametrize(
    ("only_one", "common", "only_two"),
    [
        (0, 0, 0), (1, 0, 0), (0, 0, 1), (1, 0, 1), (5, 0, 5), (0, 50, 0), (3, 50, 3),
        (40, 40, 40), (300, 0, 300),
        (300, 300, 300), (0, 300, 300), (700, 1, 1), (1, 500, 0),
    ],
)  # fmt: skip
def test_two_nodes_converge(only_one: int, common: int, only_two: int) -> None:
    """Whatever each holds, soon both hold everything, and their summaries say the same."""
    pair = Pair(replicated_per_minute=0, sync_per_minute=0)
    texts = [b"packet %d" % i for i in range(only_one + common + only_two)]
    pair.put(pair.one, texts[: only_one + common])
    pair.put(pair.two, texts[only_one:])
    pair.advance(8)
    one, two = pair.caches()
    assert one == two == {codec.sha256(text) for text in texts}
    assert pair.equal()
    # Only packets that one side lacked were sent.
    crossed = [item.frame["packet_id"] for item in only(pair.traffic, codec.PUBLISH)]
    lacking = {codec.sha256(text) for text in texts[:only_one] + texts[only_one + common :]}
    assert set(crossed) == lacking
    assert len(crossed) <= 2 * len(lacking)
    for world in pair.worlds:
        inside.check(world.node)


def test_packets_below_one_prefix_converge() -> None:
    """Ids that begin alike for many digits: the recursion goes as deep as it must."""
    pair = Pair(replicated_per_minute=0, sync_per_minute=0)
    ids = some_ids(20, "abcdef0123456789")
    put(pair.one, ids[:12])
    put(pair.two, ids[8:])
    pair.advance(10)
    assert pair.equal()
    assert len(pair.caches()[0]) == 20


def test_convergence_within_the_default_rates() -> None:
    """More packets than a minute allows take more than a minute."""
    pair = Pair(cache_max_bytes=4_000_000)
    source = Peer("198.51.100.250")
    pair.one.node.set_limits(separate_rooms=False, replicated_per_minute=0)
    pair.put(pair.one, [b"packet %d" % i for i in range(2500)])
    pair.one.node.set_limits(separate_rooms=False)
    assert pair.one.view(source) is not None
    for _ in range(14):
        pair.advance(31, step=0.1)
        if pair.equal():
            break
    assert pair.equal(), [len(ids) for ids in pair.caches()]


@pytest.mark.parametrize(("silence", "rounds"), [(1, 0), (2.5, 1)])
def test_a_round_starts_soon_after_two_keep_alives_of_silence(silence: float, rounds: int) -> None:
    """The node may have missed packets, although its rounds have become rare."""
    world = World()
    peer = world.connect(Peer("198.51.100.7"))
    world.advance(1200)
    world.pass_time(silence * KEEP_ALIVE)
    before = world.count("sync_rounds")

    world.send(peer, peer.ping())
    world.advance(15)

    assert world.count("sync_rounds") - before == rounds
