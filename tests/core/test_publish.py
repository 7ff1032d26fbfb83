"""Published packets: handled once, stored, relayed, and relayed again when the cache is full."""

from __future__ import annotations

import random

import pytest

from srpnode.core import codec
from tests.support.core import inside
from tests.support.core.world import KEEP_ALIVE, NODE_ID, Peer, Sent, World, named, only


@pytest.fixture
def world() -> World:
    return World(replicated_per_minute=0)


def same_but_hops(sent: Sent, original: bytes, hops: int) -> bool:
    """Whether a relayed datagram is the original with another hop count, and nothing else."""
    return sent.data == original[:11] + hops.to_bytes(4, "big") + original[15:]


def same_but_time(sent: Sent, original: bytes, hops: int, left_ms: tuple[int, int]) -> bool:
    """The same, for a packet whose remaining ttl is in the range left_ms."""
    same = (
        sent.data[:19] + sent.data[23:]
        == original[:11] + hops.to_bytes(4, "big") + original[15:19] + original[23:]
    )
    return same and left_ms[0] <= sent.frame["ttl"] <= left_ms[1]


# --- once ---


def test_a_packet_is_stored_and_relayed_once(world: World) -> None:
    """It goes to three peers. Only its hops change."""
    sender, *others = world.connect_many(6)
    data = sender.publish(b"x" * 900, hops=1, clock=99, sig=b"s" * 64, usr2=named("key"))
    sent = world.send(sender, data)
    assert len({item.to for item in sent}) == len(sent) == 3
    assert {item.to for item in sent} <= {peer.endpoint for peer in others}
    assert all(same_but_hops(item, data, 2) for item in sent)
    assert inside.packets(world.node) == {codec.sha256(b"x" * 900): data}
    before = world.counters()
    for peer in [sender, *others] * 5:
        assert world.send(peer, data) == []
    assert world.drops(before) == {"duplicate": 30}


def test_packets_with_one_id_and_different_content_are_both_kept(world: World) -> None:
    """Nobody can check the id of a fragment: who guesses one keeps no packet from anybody."""
    attacker, sender, asker = world.connect_many(3)
    forged = attacker.publish(b"forged", packet_id=named("fragment"))
    genuine = sender.publish(b"genuine", packet_id=named("fragment"))
    for peer, data in ((attacker, forged), (sender, genuine)):
        assert len(world.send(peer, data)) == 2
    answers = world.send(asker, asker.query(named("fragment"), named("q"), world.wall_ms))
    assert {item.frame["message"] for item in answers} == {b"forged", b"genuine"}
    inside.check(world.node)


@pytest.mark.parametrize("worse", [{"hops": 16}, {"ttl": 5000}, {"ttl": 65_000}])
def test_a_worse_copy_does_not_use_up_a_packet(world: World, worse: dict[str, int]) -> None:
    """One that has come far, or is about to expire, sent first."""
    attacker, sender, *_ = world.connect_many(5)
    world.send(attacker, sender.publish(b"x", **worse))
    sent = world.send(sender, sender.publish(b"x"))
    assert len(sent) == (3 if "hops" in worse else 0)
    world.advance(70)
    assert world.cached() == 1


def test_copies_of_a_packet_do_not_push_out_each_other(world: World) -> None:
    """Each has another time left. The cache refuses the packet, as it has many with this id."""
    sender, *_ = world.connect_many(5)
    packet_id = named("one id")
    for i in range(8):
        world.send(sender, sender.publish(b"%d" % i, packet_id=packet_id))
    copies = [sender.publish(b"x", packet_id=packet_id, ttl=1 << i) for i in range(25)]
    assert all(world.send(sender, data) for data in copies)
    assert not any(world.send(sender, data) for data in copies)
    assert world.count("cache_refused") == 25


@pytest.mark.parametrize("ttl", [1000, codec.TTL_MS])
def test_a_packet_is_remembered_for_six_keep_alives_or_as_long_as_it_is_cached(ttl: int) -> None:
    world = World()
    sender, *_ = world.connect_many(4)
    data = sender.publish(b"x", ttl=ttl)
    assert len(world.send(sender, data)) == 3
    for _ in range(6):
        world.advance(KEEP_ALIVE)
        assert world.send(sender, data) == []
    world.advance(KEEP_ALIVE + 70)
    assert bool(world.send(sender, data)) == (ttl == 1000)


@pytest.mark.parametrize("days", [0, 25, 40, 49.7, 60])
def test_nothing_is_remembered_after_weeks(days: float) -> None:
    """What a 32-bit clock of milliseconds would mix up."""
    world = World(peers=8)
    sender = world.connect(Peer("198.51.100.7"))
    data = sender.publish(b"once", ttl=1000)
    world.send(sender, data)
    world.advance(400)
    world.pass_time(days * 86400)
    world.tick()
    world.connect(sender)
    before = world.counters()
    world.send(sender, data)
    assert world.drops(before) == {}


def test_packets_forgotten_early_are_counted() -> None:
    world = World(gate_entries=64, replicated_per_minute=0)
    peer = world.connect(Peer("198.51.100.7"))
    for i in range(1000):
        world.send(peer, peer.publish(b"packet %d" % i))
    assert world.count("dedup_evicted") > 800


def test_packets_stay_when_all_members_of_their_cluster_left(world: World) -> None:
    peer = world.connect(Peer("198.51.100.7"))
    world.send(peer, peer.publish(b"left behind"))
    peer.alive = False
    world.advance(6 * KEEP_ALIVE)
    assert (world.node.gauges()["clusters"], world.cached()) == (0, 1)
    inside.check(world.node)


# --- any packet ---


@pytest.mark.parametrize("hops", [0, 1, 14, 15])
def test_hops_grow_by_one(world: World, hops: int) -> None:
    sender, *_ = world.connect_many(4)
    sent = world.send(sender, sender.publish(b"x", hops=hops))
    assert [item.frame["hops"] for item in sent] == [hops + 1] * 3


@pytest.mark.parametrize("hops", [16, 17, 255, 256, 2**32 - 1])
def test_too_many_hops_are_stored_and_not_relayed(world: World, hops: int) -> None:
    sender, *_ = world.connect_many(2)
    data = sender.publish(b"x", hops=hops)
    assert world.send(sender, data) == []
    assert list(inside.packets(world.node).values()) == [data]


def test_fragments_are_packets_too(world: World) -> None:
    sender, other = world.connect_many(2)
    message = bytes(range(256)) * 20
    for part in codec.split(message, ts=1):
        data = sender.publish(
            part["message"],
            index=part["index"],
            packet_id=part["packet_id"],
            previous_id=part["previous_id"],
            next_id=part["next_id"],
        )
        (item,) = world.send(sender, data)
        assert item.to == other.endpoint
        assert same_but_hops(item, data, 2)
    assert world.cached() == 6


@pytest.mark.usefixtures("strangers")
def test_packets_of_no_cluster_are_stored_and_relayed(world: World) -> None:
    sender, other = world.connect_many(2)
    data = sender.publish(b"x", cluster_id=None, subcluster_id=None)
    assert [item.to for item in world.send(sender, data)] == [other.endpoint]
    assert world.cached() == 1


@pytest.mark.parametrize("length", [0, 1, 31])
def test_packets_with_a_short_id_are_refused(world: World, length: int) -> None:
    sender, *_ = world.connect_many(3)
    assert world.send(sender, sender.publish(b"x", packet_id=b"i" * length)) == []
    assert world.drops({}) == {"packet_id": 1}
    assert world.cached() == 0


def test_trailing_bytes_are_left_behind(world: World) -> None:
    """They are no part of the packet, and would be a way to carry anything."""
    sender, other = world.connect_many(2)
    data = sender.publish(b"x")
    (item,) = world.send(sender, data + b"trailing" * 100)
    assert item.to == other.endpoint
    assert same_but_hops(item, data, 2)
    assert list(inside.packets(world.node).values()) == [data]


def test_packet_cut_inside_its_signature_travels_as_it_is(world: World) -> None:
    sender, _ = world.connect_many(2)
    data = sender.publish(b"x", sig=b"s" * 64)[:-10]
    (item,) = world.send(sender, data)
    assert same_but_hops(item, data, 2)
    assert list(inside.packets(world.node).values()) == [data]


# --- a full cache ---


def fill(world: World, sender: Peer, size: int = 900) -> None:
    """Publishes until the cache ejects."""
    while world.count("cache_ejected") == 0:
        number = world.count("in_publish")
        world.send(sender, sender.publish(b"%06d" % number + b"x" * (size - 6)))


@pytest.mark.parametrize("size", [10, 300, 900, 1024])
def test_the_cache_holds_what_it_says_and_never_more(size: int) -> None:
    world = World(cache_max_bytes=200_000, replicated_per_minute=0)
    sender = world.connect(Peer("198.51.100.7"))
    fill(world, sender, size)
    for i in range(200):
        world.send(sender, sender.publish(b"more %d" % i + b"x" * (size - 8)))
    assert 100_000 < world.node.gauges()["cache_bytes"] <= 200_000
    inside.check(world.node)


def distance(packet_id: bytes) -> int:
    """Of a packet from the node."""
    return int.from_bytes(packet_id, "big") ^ int.from_bytes(NODE_ID, "big")


def test_ejection_takes_the_oldest_and_sends_it_to_nobody() -> None:
    world = World(cache_max_bytes=100_000, replicated_per_minute=0, sync_per_minute=0)
    sender, *_ = world.connect_many(5)
    fill(world, sender)
    for i in range(300):
        held = list(inside.packets(world.node).items())
        before = world.counters()
        new = sender.publish(b"new %d" % i + b"x" * 890)
        sent = world.send(sender, new)
        now = inside.packets(world.node)
        gone = [(packet_id, old) for packet_id, old in held if packet_id not in now]
        assert len(gone) == world.changed(before).get("cache_ejected", 0)
        assert gone == held[: len(gone)]
        assert [item.frame["packet_id"] for item in sent] == [codec.decode(new)["packet_id"]] * 3
    inside.check(world.node)


def test_the_full_cache_of_a_client_holds_the_newest_and_the_nearest() -> None:
    """A quarter holds the newest packets, the rest those with ids nearest to its own.

    Eviction looks at a sample, so packets at the border may differ.
    """
    world = World(is_client=True, cache_max_bytes=300_000, replicated_per_minute=0)
    sender = world.connect(Peer("198.51.100.7"))
    order = []
    for i in range(900):
        data = sender.publish(b"%d" % i + bytes(850))
        order.append(codec.decode(data)["packet_id"])
        world.send(sender, data)
    held = set(inside.packets(world.node))
    newest = order[-len(held) // 4 + 2 :]
    assert held.issuperset(newest)
    near = sorted(order[: -len(newest)], key=distance)[: len(held) - len(newest)]
    assert len(held.intersection(near)) >= 0.95 * len(near)
    assert set(inside.ids(world.node)) == set(order)
    inside.check(world.node)


def test_an_ejected_packet_is_refused_while_other_peers_let_it_expire() -> None:
    world = World(cache_max_bytes=16_384, replicated_per_minute=0)
    sender = world.connect(Peer("198.51.100.7"))
    world.send(sender, sender.publish(b"first" + bytes(900), ttl=600_000))
    fill(world, sender)
    world.advance(660)
    before = world.count("cache_inserted")

    world.send(sender, sender.publish(b"first" + bytes(900), ttl=1))

    assert world.count("cache_inserted") == before


def test_what_was_ejected_does_not_come_back() -> None:
    """Its id is known as long as it would have lived: sent again by whomever, it is no news."""
    world = World(cache_max_bytes=16_384, replicated_per_minute=0)
    sender, other = world.connect_many(2)
    first = sender.publish(b"first" + bytes(900), ttl=600_000)
    world.send(sender, first)
    for i in range(60):
        world.send(sender, sender.publish(b"%d" % i + bytes(300)))
    world.advance(300)
    for data in [sender.publish(b"%d" % i + bytes(300)) for i in range(60)] + [first]:
        before = world.counters()
        assert world.send(other, data) == []
        assert world.drops(before) == {"duplicate": 1}


def test_packets_near_the_node_take_no_more_than_their_number() -> None:
    """A packet with an id like ours replaces at most one packet, and no new one."""
    world = World(cache_max_bytes=300_000, replicated_per_minute=0)
    sender = world.connect(Peer("198.51.100.7"))
    for i in range(600):
        world.send(sender, sender.publish(b"%d" % i + bytes(850)))
    rng = random.Random(4)
    for i in range(100):
        held = set(inside.packets(world.node))
        ground = NODE_ID[:1] + bytes([NODE_ID[1] ^ rng.randrange(16)]) + rng.randbytes(30)
        world.send(sender, sender.publish(b"near %d" % i + bytes(850), packet_id=ground))
        now = set(inside.packets(world.node))
        assert len(held - now) <= 1
    for i in range(50):
        data = sender.publish(b"after %d" % i + bytes(850))
        world.send(sender, data)
        assert codec.decode(data)["packet_id"] in inside.packets(world.node)
    inside.check(world.node)


def test_a_large_packet_ejects_several_small_ones() -> None:
    world = World(cache_max_bytes=16_384, replicated_per_minute=0)
    sender, *_ = world.connect_many(5)
    fill(world, sender, 100)
    before = world.count("cache_ejected")
    sent = world.send(sender, sender.publish(b"x" * 1024, sig=b"s" * 64))
    gone = world.count("cache_ejected") - before
    assert gone > 3
    assert len(sent) == 3
    inside.check(world.node)


def test_ids_that_begin_alike_push_out_only_each_other(world: World) -> None:
    """An attacker chooses thousands: other packets and the cost of a lookup stay."""
    sender, attacker = world.connect_many(2)
    honest = [b"honest %d" % i for i in range(200)]
    for text in honest:
        world.send(sender, sender.publish(text))
    alike = b"\xab\xcd\xef\x01"
    for i in range(3000):
        world.send(attacker, attacker.publish(b"%d" % i, packet_id=alike + named(f"{i}")[:28]))
    held = inside.packets(world.node)
    assert all(codec.sha256(text) in held for text in honest)
    assert sum(packet_id.startswith(alike) for packet_id in held) <= 64
    assert world.count("cache_refused") + world.count("cache_ejected") >= 3000 - 64
    inside.check(world.node)


def test_an_ejected_packet_with_too_many_hops_is_not_relayed() -> None:
    world = World(cache_max_bytes=16_384, replicated_per_minute=0)
    sender, *_ = world.connect_many(5)
    for i in range(100):
        assert world.send(sender, sender.publish(b"%d" % i + bytes(900), hops=16)) == []
    assert world.count("cache_ejected") > 0


# --- time ---

EMPTY_ROOM = named("a room without members")


@pytest.mark.parametrize("ttl_s", [1, 10, 64, 1000, 21_600, 40_000, 4_000_000])
@pytest.mark.parametrize("cache_ttl", [100, 21_600])
@pytest.mark.usefixtures("strangers")
def test_an_expired_packet_is_relayed_one_last_time(ttl_s: int, cache_ttl: int) -> None:
    """It expires after its ttl, at most after six hours or the configured time."""
    world = World(cache_ttl=cache_ttl)
    sender, *_ = world.connect_many(4)
    data = sender.publish(b"x", ttl=ttl_s * 1000, subcluster_id=EMPTY_ROOM)
    world.send(sender, data)
    assert only(world.advance(min(ttl_s, cache_ttl) - 0.5), codec.PUBLISH) == []
    assert world.cached() == 1
    sent = only(world.advance(3.5), codec.PUBLISH)
    assert world.cached() == 0
    assert len(sent) == 3
    assert all(same_but_time(item, data, 2, (1, 1)) for item in sent), "elsewhere it lives anew"
    assert only(world.advance(100), codec.PUBLISH) == []


@pytest.mark.parametrize(("ttl", "hops", "copies"), [(0, 1, 3), (5000, 16, 0)])
@pytest.mark.usefixtures("strangers")
def test_the_least_time_and_the_most_hops(world: World, ttl: int, hops: int, copies: int) -> None:
    sender, *_ = world.connect_many(4)
    world.send(sender, sender.publish(b"x", ttl=ttl, hops=hops, subcluster_id=EMPTY_ROOM))
    assert len(only(world.advance(10), codec.PUBLISH)) == copies
    assert world.cached() == 0
    inside.check(world.node)


@pytest.mark.usefixtures("strangers")
def test_many_expire_in_bounded_steps(world: World) -> None:
    """A thousand packets that expire in one second leave over several ticks, each once."""
    world.node.set_limits(
        separate_rooms=False, replicated_per_minute=0, sync_per_minute=0, cross_cluster_per_minute=0
    )
    sender, *_ = world.connect_many(4)
    for i in range(1000):
        world.send(sender, sender.publish(b"%d" % i, ttl=5000, subcluster_id=EMPTY_ROOM))
    world.pass_time(10)
    left = world.cached()
    gone: list[Sent] = []
    for _ in range(200):
        sent = only(world.tick(), codec.PUBLISH)
        gone += sent
        assert left - world.cached() <= 64
        left = world.cached()
        world.pass_time(0.01)
    assert left == 0
    assert len(gone) == 3000
    assert len({item.frame["packet_id"] for item in gone}) == 1000
    inside.check(world.node)
