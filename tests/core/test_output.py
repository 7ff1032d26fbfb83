"""What leaves, and how much: replies stay small, and every exit has its limits."""

from __future__ import annotations

import random
from typing import Any

import pytest

from srpnode.core import codec
from tests.support.core import inside
from tests.support.core.world import (
    MAIN,
    NODE_ID,
    PROBE,
    Endpoint,
    Peer,
    World,
    client,
    named,
    number,
    only,
)
from tests.support.wire.vectors import verdict_on

VICTIM: Endpoint = ("198.51.100.200", 9000)
REFLECTION: dict[str, Any] = {
    "isReflection": True,
    "reflectionId": "0123456789ab",
    "probeExternalPort": 40000,
}

# --- replies: rule 2 of "Never a weapon" ---


def forged(rng: random.Random) -> bytes:
    """A ping, pong or join: small, large, with and without what makes answers grow."""
    source = Peer(*VICTIM, cluster=rng.choice([None, named("cluster")]))
    kind = rng.choice([codec.PING, codec.PING, codec.PING, codec.PONG, codec.JOIN])
    if kind == codec.JOIN:
        data = source.join(hops=rng.choice([0, 1, 2]))
    elif kind == codec.PONG:
        data = codec.encode(
            kind,
            message=codec.write_message(
                {
                    "requesterPeerId": NODE_ID.hex(),
                    "responderPeerId": source.peer_id.hex(),
                    "pingId": "0" * 12,
                },
            ),
        )
    else:
        keys: dict[str, Any] = {
            "probeExternalPort": rng.randrange(1, 65536),
            "reflectionId": "0123456789ab",
            "pingId": "0123456789abc",
            "natType": rng.choice([5, 7, 15, 31]),
            "isConnection": True,
            "isReflection": True,
            "isProbe": rng.random() < 0.5,
            "cacheSummaryHash": "ab" * 20,
            "uptime": 30000.0,
        }
        chosen: dict[str, Any] = {key: value for key, value in keys.items() if rng.random() < 0.5}
        data = source.ping(bare=rng.random() < 0.5, **chosen)
    return data + rng.choice([b"", b"\0" * rng.randrange(1, 300)])


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("validated", [False, True])
def test_three_bytes_for_a_byte(seed: int, validated: bool) -> None:
    """One datagram brings its source at most three bytes for each of its own, and others nothing.

    A validated peer may be asked for a proof besides, once in a second.
    """
    world = World(peers=64, cache_max_bytes=16384)
    members = world.connect_many(3)
    for member in members:
        world.send(member, member.publish(b"something to sync " + member.peer_id))
    if validated:
        world.prove(Peer(*VICTIM))
    rng = random.Random(seed)
    longest = 0.0
    for _ in range(1500):
        data = forged(rng)
        if validated and data[4] == codec.JOIN:
            continue
        sent = world.send(VICTIM, data)
        size = sum(len(item.data) for item in sent if item.type != codec.PING or not validated)
        assert size <= 3 * len(data), [(item.type, len(item.data)) for item in sent]
        longest = max(longest, size / len(data))
        for item in sent:
            assert item.to[0] == VICTIM[0]
            assert item.to == VICTIM or item.socket == PROBE
    assert longest > 2, "the forged datagrams do not come near the limit"


def test_the_pong_comes_first_where_not_all_replies_fit() -> None:
    """Then the probe's pong, then our question. What does not fit is counted."""
    world = World()
    source = Peer("198.51.100.7")
    generous = world.send(source, source.ping(**REFLECTION) + bytes(400))
    order = [(codec.PONG, MAIN), (codec.PONG, PROBE), (codec.PING, MAIN)]
    assert [(item.type, item.socket) for item in generous] == order
    scant = world.send(source, source.ping(bare=True, **REFLECTION))
    assert (scant[0].type, scant[0].socket) == order[0]
    assert 0 < len(scant) < 3
    assert world.drops({}) == {"reply_budget": 3 - len(scant)}


@pytest.mark.parametrize(
    ("ping", "answers"),
    [
        ({"isConnection": True}, [codec.PONG, codec.PING]),
        ({"natType": 31, "isConnection": True, "cacheSize": 0.0}, [codec.PONG, codec.PING]),
        ({"natType": 31}, [codec.PONG, codec.PING]),
        ({"isReflection": True, "reflectionId": "0123456789ab", "isProbe": True}, [codec.PONG]),
        (REFLECTION, [codec.PONG, codec.PONG]),
    ],
)
def test_pings_of_reference_peers_are_answered_in_full(
    ping: dict[str, Any], answers: list[int]
) -> None:
    peer = Peer("198.51.100.7")
    assert [item.type for item in World().send(peer, peer.ping(**ping))][: len(answers)] == answers


# --- limits ---


def test_output_stays_within_the_bandwidth_limit() -> None:
    """What would exceed the outgoing bandwidth is dropped and counted, and comes back with time."""
    world = World(bandwidth_out_bytes_per_second=10_000)
    peer = Peer("198.51.100.7")
    world.pass_time(1)
    sent = [item for _ in range(200) for item in world.send(peer, peer.ping())]
    assert 9_000 < sum(len(item.data) for item in sent) <= 10_000
    assert world.count("drop_bandwidth") > 0
    world.pass_time(0.1)
    sent = [item for _ in range(200) for item in world.send(peer, peer.ping())]
    assert 500 < sum(len(item.data) for item in sent) <= 1_000 + 500  # 500: unused before
    world.pass_time(3600)
    sent = [item for _ in range(200) for item in world.send(peer, peer.ping())]
    assert sum(len(item.data) for item in sent) <= 10_000, "saved up over an hour"


def test_streams_leave_room_for_a_peers_other_packets() -> None:
    """One address's streams take about half of a peer's limit, all together three quarters."""
    world = World(address_out_bytes_per_second=100_000)
    receiver, *senders = world.connect_many(2)
    senders.append(world.connect(Peer("203.0.113.7")))
    sizes = []
    for sender in senders:
        streams = [
            world.send(sender, sender.stream(receiver.peer_id, b"%d" % i + bytes(900)))
            for i in range(100)
        ]
        sizes.append(sum(len(item.data) for sent in streams for item in sent))
    assert sizes[0] <= 55_000
    assert 10_000 < sum(sizes) <= 80_000
    assert world.count("drop_address_bandwidth") > 0
    assert world.send(receiver, receiver.ping()) != []
    assert len(world.send(senders[0], senders[0].publish(b"x" * 900))) == 2


@pytest.mark.usefixtures("strangers")
def test_peers_on_one_address_do_not_multiply_its_bandwidth() -> None:
    """Each asks for the whole cache. A live packet still reaches another member there."""
    world = World(address_out_bytes_per_second=100_000)
    writer, *crowd = [world.connect(Peer("198.51.100.7", 9000 + i)) for i in range(21)]
    for i in range(200):
        world.send(writer, writer.publish(b"%d" % i + bytes(900)))
    world.pass_time(1)
    for peer in crowd:
        peer.received.clear()
        world.send(peer, peer.summary([], wall_ms=world.wall_ms))
    world.advance(1)
    assert 50_000 < sum(len(item.data) for peer in crowd for item in peer.received) <= 200_000
    assert len(world.send(writer, writer.publish(b"x" * 900))) >= 2


def test_a_flood_of_live_packets_leaves_room_for_those_of_others() -> None:
    """Many endpoints on one address publish what they may, to a small subcluster."""
    world = World(address_out_bytes_per_second=100_000)
    publisher, reader = world.connect_many(2)
    flooders = [world.connect(Peer("203.0.113.7", 9000 + i, cluster=None)) for i in range(50)]
    for i in range(1000):
        world.send(flooders[i % 50], publisher.publish(b"%d" % i + bytes(900)))
    assert world.count("drop_address_bandwidth") > 0
    sent = [world.send(publisher, publisher.publish(b"own %d" % i + bytes(900))) for i in range(10)]
    assert all(reader.endpoint in {item.to for item in copies} for copies in sent)


def test_the_peer_of_an_application_gives_little_to_a_crowd() -> None:
    """All others together get what a node gives to each."""
    world = client(sync_per_minute=20)
    peers = world.connect_many(5)
    for i in range(100):
        world.send(peers[0], peers[0].publish(b"%d" % i))
    sent = world.advance(60)
    for peer in peers:
        sent += world.send(peer, peer.summary([], wall_ms=world.wall_ms))
    sent += world.advance(30)
    assert 20 <= len(only(sent, codec.PUBLISH)) <= 50  # 20 at once, then 20 a minute


def test_output_queue_is_bounded() -> None:
    """A batch would send more than the queue holds: the rest is dropped, and nothing is torn."""
    world = World(queue_datagrams=64)
    peers = world.connect_many(8)
    batch: list[tuple[bytes, int, int, int]] = []
    for i in range(300):
        peer = peers[i % 8]
        batch.append((peer.publish(b"packet %d" % i), number(peer.address), peer.port, 0))
    before = world.counters()
    out = inside.receive_batch(world.node, batch, world.mono_us, world.wall_ms)
    assert len(out) == 64
    changed = world.changed(before)
    assert changed["out_datagrams"] == 64
    assert changed["drop_queue_full"] > 0
    assert world.cached() == 300
    for data, *_ in out:
        assert codec.decode(data)["hops"] == 2
    inside.check(world.node)


def test_answers_that_need_memory_stop_when_it_is_used_up() -> None:
    world = World(queue_datagrams=1024, queue_bytes=100_000)
    batch = []
    for i in range(1000):
        peer = Peer(f"198.51.{i // 250}.{i % 250 + 1}")
        batch.append((peer.ping(**REFLECTION) + bytes(300), number(peer.address), peer.port, 0))
    out = inside.receive_batch(world.node, batch, world.mono_us, world.wall_ms)
    assert world.count("drop_queue_full") > 0
    assert len(out) == world.count("out_datagrams") > 100
    assert len({place for *_, place in out}) == len(out), "two answers share one place"
    assert all(verdict_on(data) == "ok" for data, *_ in out)


def test_all_copies_of_a_packet_share_one_payload() -> None:
    """Fan-out copies nothing: they point to the datagram that was received."""
    world = World()
    sender, *_ = world.connect_many(6)
    batch = [(sender.publish(b"%d" % i), number(sender.address), sender.port, 0) for i in range(3)]
    out = inside.receive_batch(world.node, batch, world.mono_us, world.wall_ms)
    assert len(out) == 9
    assert len({place for *_, place in out}) == 3
