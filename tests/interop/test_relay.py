"""What the node relays, how often, and what it refuses.

The peers here are raw ones that relay nothing themselves, so every copy that arrives is the node's.
"""

from __future__ import annotations

import itertools
import os
import random
import time
from collections.abc import Iterable
from functools import partial

import pytest

from tests.support.base.waiting import eventually, settled
from tests.support.servers.fixtures import NewRaw, StartNode
from tests.support.servers.sut import Introducer
from tests.support.wire import datagram
from tests.support.wire.datagram import Packet
from tests.support.wire.experiment import REFERENCE
from tests.support.wire.raw import Arrival, RawPeer
from tests.support.wire.reference import Entry

pytestmark = pytest.mark.full

CLUSTER = os.urandom(32)
MUTATIONS_SEED = 6
STRANGERS = ("separate_rooms = false",)  # as the reference, which relays to peers without a join


def publish(
    payload: bytes, *, hops: int = 1, ttl_ms: int = 21_600_000, cluster: bytes = CLUSTER
) -> Packet:
    return Packet(
        datagram.PUBLISH,
        hops=hops,
        ttl=ttl_ms,
        cluster_id=cluster,
        subcluster_id=bytes(31) + b"\x01",
        packet_id=datagram.packet_id(payload),
        message=payload,
    )


def connected(raw: NewRaw, entry: Entry, count: int, cluster: bytes = CLUSTER) -> list[RawPeer]:
    peers = [raw() for _ in range(count)]
    for peer in peers:
        peer.connect(entry, cluster_id=cluster)
    return peers


def copies(peers: Iterable[RawPeer], packet: Packet, source: Entry | None = None) -> list[int]:
    """For each peer, how many copies of the packet it was sent."""
    return [
        sum(a.packet.packet_id == packet.packet_id for a in peer.arrivals(datagram.PUBLISH, source))
        for peer in peers
    ]


def answers(packet: Packet, arrival: Arrival) -> bool:
    """Whether the arrival is the packet as an answer to a query."""
    return arrival.packet.type == datagram.QUERY and arrival.packet.packet_id == packet.packet_id


def pass_by(peers: Iterable[RawPeer], entries: Iterable[Entry]) -> None:
    """Returns when what the entries have sent so far has arrived: a pong comes after it."""
    for peer, entry in itertools.product(peers, entries):
        peer.ping(entry)


def test_the_same_publish_a_hundred_times_is_relayed_once(
    start_node: StartNode, raw: NewRaw
) -> None:
    node = start_node(limits=STRANGERS)
    entry = node.entries[0]
    publisher, *others = connected(raw, entry, 3)
    packet = publish(b"say it again")
    reason = "dropped" if REFERENCE else "duplicate"
    before = node.drops()[reason]
    for _ in range(100):
        publisher.send(packet, entry)
    everybody = [publisher, *others]
    pass_by(everybody, node.entries)
    eventually(lambda: all(copies(others, packet, entry)), "the packet at both")
    settled(lambda: copies(everybody, packet), quiet_s=0.5)
    # The reference sends two copies to a peer of the packet's cluster that it picks for that alone.
    assert max(copies(others, packet, entry)) <= (2 if REFERENCE else 1)
    assert copies([publisher], packet, entry) == [0], "not back to its sender"
    relayed = next(a.packet for a in others[0].arrivals(datagram.PUBLISH, entry))
    assert relayed.hops == packet.hops + 1
    assert publisher.cache_size(entry) == 1
    assert node.drops()[reason] >= before + 99


def test_no_more_than_sixteen_hops(start_node: StartNode, raw: NewRaw) -> None:
    """With 16 hops or more a packet is kept and given to who asks for it, but not relayed."""
    node = start_node(limits=STRANGERS)
    entry = node.entries[0]
    publisher, *others = connected(raw, entry, 3)
    last = publish(b"the last hop", hops=15)
    beyond = [publish(f"{hops} hops".encode(), hops=hops) for hops in (16, 17, 2**31, 2**32 - 1)]
    for packet in (*beyond, last):
        publisher.send(packet, entry)
    eventually(lambda: all(copies(others, last, entry)), "the packet with hops left")
    pass_by(others, node.entries)
    assert {a.packet.hops for a in others[0].arrivals(datagram.PUBLISH, entry)} == {16}
    for packet in beyond:
        assert copies([publisher, *others], packet) == [0, 0, 0]
    for packet in beyond:
        others[0].query(packet.packet_id, entry)
        others[0].wait(partial(answers, packet), "the kept packet as an answer")


# Under Node the reference's timer passes no time to its main loop, which then finds nothing
# expired.
@pytest.mark.reference_fails("nothing expires")
def test_a_packet_is_multicast_once_more_when_its_ttl_runs_out(
    start_node: StartNode, raw: NewRaw
) -> None:
    node = start_node(keep_alive_s=1.0, limits=STRANGERS)
    entry = node.entries[0]
    publisher, *others = everybody = connected(raw, entry, 3)
    short = publish(b"soon gone", ttl_ms=3000)
    long = publish(b"here to stay")
    spent = publish(b"gone in silence", ttl_ms=3000, hops=16)
    for packet in (short, long, spent):
        publisher.send(packet, entry)
    eventually(
        lambda: all(copies(others, short, entry) + copies(others, long, entry)),
        "the first multicast",
    )
    assert publisher.cache_size(entry) == 3
    first = copies(everybody, short, entry)
    eventually(lambda: publisher.cache_size(entry) == 1, "expiry")
    pass_by(everybody, node.entries)
    again = [now - then for then, now in zip(first, copies(everybody, short, entry), strict=True)]
    assert max(again) == 1, "one last multicast, one copy for each"
    assert sum(again) >= 2
    assert copies(everybody, spent) == [0, 0, 0]
    # It is gone: no third time, no answer, and the other packet has not moved.
    final = settled(lambda: copies(everybody, short), quiet_s=3.0)
    assert max(final) <= 4  # two multicasts of each of two identities
    assert max(copies(everybody, long, entry)) == 1
    others[0].query(short.packet_id, entry)
    others[0].query(long.packet_id, entry)
    others[0].wait(partial(answers, long), "the answer")
    assert not [a for a in others[0].arrivals() if answers(short, a)]


def test_above_the_rate_limit_dropped_and_counted(start_node: StartNode, raw: NewRaw) -> None:
    limit = 1024 if REFERENCE else 100
    node = start_node() if REFERENCE else start_node(replicated_per_minute=limit)
    entry = node.entries[0]
    publisher, bystander = connected(raw, entry, 2)
    reason = "dropped" if REFERENCE else "rate_endpoint"
    before = node.drops()[reason]
    # What is above the quota may use what one introducer may publish, and both grow meanwhile.
    sent = 4 * limit
    for i in range(sent):
        publisher.send(publish(f"flood {i}".encode()), entry)
        if i % 50 == 49:
            publisher.ping(entry)  # no faster than the node reads: nothing may be lost on the way
    held = publisher.cache_size(entry)
    dropped = node.drops()[reason] - before
    assert limit - 1 <= held <= 3 * limit
    assert dropped >= sent - held  # more, when copies are too many for the sibling
    # Only the flooder, only its publishing: its pings are answered, and others publish.
    publisher.ping(entry)
    bystander.send(publish(b"and me?"), entry)
    bystander.ping(entry)
    assert bystander.cache_size(entry) == held + 1


def malformed() -> list[tuple[set[str], list[bytes]]]:
    """Datagrams that are no packets, and the counters that may name what is wrong with them."""
    peer_id = os.urandom(32).hex()
    good = {"requesterPeerId": peer_id, "natType": 31}
    joining = {**good, "address": "127.0.0.9", "port": 4000}
    ping = Packet(datagram.PING, json=good).encode()
    join = Packet(datagram.JOIN, cluster_id=CLUSTER, json=joining).encode()
    packet = publish(b"x" * 200).encode()
    deep = b'{"requesterPeerId":' + b"[" * 500 + b"]" * 500 + b"}"
    wide = b'{"a":' * 200 + b"1" + b"}" * 200
    # A head of a ping with room for 16 bytes of clock, hops, index and ttl, and then lengths of 255
    # and more.
    head = datagram.MAGIC + b"\x01\x00\x06" + os.urandom(16) + b"\xff"

    def pings(*messages: bytes) -> list[bytes]:
        return [Packet(datagram.PING, message=message).encode() for message in messages]

    return [
        (
            {"short", "magic"},
            [b"", b"\x00", b"\x03", datagram.MAGIC, datagram.MAGIC + b"\x01\x00\x06"],
        ),
        ({"magic"}, [b"\xff" + os.urandom(size) for size in (20, 87, 200, 1421, 1500, 9000)]),
        ({"length"}, [head + os.urandom(size) for size in (80, 1400)]),
        ({"short", "length"}, [ping[: len(ping) * i // 10] for i in range(1, 9)]),
        ({"short", "length"}, [packet[: len(packet) * i // 10] for i in range(1, 9)]),
        ({"short", "length"}, [join[: len(join) - i] for i in (3, 30, 90)]),
        (
            {"version"},
            [Packet(datagram.PING, version=v, json=good).encode() for v in (0, 1, 5, 7, 65535)],
        ),
        ({"type"}, [Packet(kind, json=good).encode() for kind in (0, 9, 255)]),
        (
            {"length"},
            [
                Packet(datagram.PUBLISH, message=b"x" * 1025).encode(),
                Packet(datagram.PUBLISH, message=b"x", sig=b"x" * 65).encode(),
                Packet(datagram.PUBLISH, message=b"x", cluster_id=b"x" * 33).encode(),
            ],
        ),
        (
            {"key"},
            [
                Packet(datagram.PING, json={**good, "extra": 1}).encode(),
                Packet(datagram.PING, json={**good, "__proto__": {}}).encode(),
                Packet(datagram.JOIN, cluster_id=CLUSTER, json={**joining, "extra": 1}).encode(),
            ],
        ),
        (
            {"missing"},
            [
                Packet(datagram.PING, json={"natType": 31}).encode(),
                Packet(datagram.PONG, json={"requesterPeerId": peer_id}).encode(),
            ],
        ),
        ({"json"}, pings(b"", b"null", b"[]", b"1", b'"x"', b"{", b"\xff\xfe", b"{]")),
        ({"deep", "json", "value", "key"}, pings(deep, wide[:1024], b"[" * 1024)),
    ]


# The reference drops all these without counting them.
@pytest.mark.reference_fails("malformed datagrams are not counted")
def test_malformed_datagrams_are_counted_and_the_next_ping_answered(
    node: Introducer, raw: NewRaw
) -> None:
    sender, *others = connected(raw, node.entries[0], 3)
    before = node.drops()
    for reasons, datagrams in malformed():
        for entry in node.entries:
            for data in datagrams:
                sender.send(data, entry)
            sender.ping(entry)
        after = node.drops()
        grown = {
            reason: after[reason] - before[reason]
            for reason in after
            if after[reason] != before[reason]
        }
        counted = sum(count for reason, count in grown.items() if reason in reasons)
        assert counted == len(datagrams) * len(node.entries), (reasons, grown)
        before = after
    assert not [a for peer in (sender, *others) for a in peer.arrivals(datagram.JOIN)]


def test_any_flood_of_garbage_leaves_the_node_serving(node: Introducer, raw: NewRaw) -> None:
    """Mutations of good packets of every type, from a validated peer and from an unvalidated one."""
    validated = connected(raw, node.entries[0], 1)[0]
    unvalidated = raw(answers=False)
    peer_id = validated.peer_id
    message = {
        "requesterPeerId": peer_id,
        "natType": 31,
        "address": validated.address,
        "port": validated.port,
    }
    seeds = [
        Packet(
            datagram.PING, json={"requesterPeerId": peer_id, "isConnection": True, "natType": 31}
        ).encode(),
        Packet(
            datagram.PONG, json={"requesterPeerId": peer_id, "responderPeerId": peer_id}
        ).encode(),
        Packet(datagram.INTRO, json={**message, "responderPeerId": peer_id}).encode(),
        Packet(datagram.JOIN, cluster_id=CLUSTER, hops=1, json=message).encode(),
        publish(b"payload" * 20).encode(),
        Packet(
            datagram.STREAM, usr3=bytes.fromhex(peer_id), usr4=os.urandom(32), message=b"x"
        ).encode(),
        Packet(
            datagram.SYNC, usr4=b"1", message=bytes(1) + bytes(20) + b"\x05" + bytes(20)
        ).encode(),
        Packet(
            datagram.QUERY,
            usr1=str(int(time.time() * 1000)).encode(),
            usr3=os.urandom(32),
            usr4=b"1",
            json={"packetId": "00" * 32},
        ).encode(),
    ]
    draw = random.Random(MUTATIONS_SEED)
    for round_ in range(150):
        for seed in seeds:
            data = bytearray(seed)
            for _ in range(1 + round_ % 8):
                data[draw.randrange(len(data))] = draw.randrange(256)
            for sender in (validated, unvalidated):
                sender.send(bytes(data), node.entries[0])
        validated.ping(node.entries[0])
    for entry in node.entries:
        raw().ping(entry)
