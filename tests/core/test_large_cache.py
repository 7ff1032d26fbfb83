"""A server with a large cache hashes few packet IDs, and its comparisons still find each packet."""

import random

import pytest

from srpnode.archive.cores import Arrival
from srpnode.core import codec
from tests.core.syncing import got
from tests.support.core import inside
from tests.support.core.shelf import Shelved
from tests.support.core.world import CLUSTER, NODE_ID, SUB, Peer, named, only
from tests.support.wire import summaries

PACKETS = 70_000
PLACEHOLDER = NODE_ID[:20]
CLIENT_TRAITS = 4 | 8  # it serves and fetches rooms, as the Python client does
QUIET_S = 4


def cache(world, ids, room=SUB):
    fields = {"cluster_id": CLUSTER, "subcluster_id": room, "hops": 1, "ttl": codec.TTL_MS}
    packets = (codec.encode(codec.PUBLISH, packet_id=each, **fields) for each in ids)
    world.core.restore([Arrival(0, 1, each) for each in packets], is_news=False)


def draw_ids(count, seed):
    draw = random.Random(seed)
    return [draw.randbytes(32) for _ in range(count)]


@pytest.fixture
def world():
    world = Shelved(cache_max_bytes=32_000_000)
    cache(world, draw_ids(PACKETS, "others"), named("other room"))
    return world


def read_hash(world):
    peer = world.prove(Peer("198.51.100.1"))
    (pong,) = world.send(peer, peer.ping())
    return bytes.fromhex(pong.message["cacheSummaryHash"])


def offer(world, client, ids):
    """Compares as the draft says. Returns the node's summaries, and the IDs that it asks for."""
    received, wanted = [], []
    waiting = world.send(client, client.summary(ids))
    while waiting := only(waiting + world.advance(0.05), codec.SYNC):
        prefix, _, buckets = summary = summaries.decode(waiting.pop().frame["message"])
        received.append(summary)
        for digit, own in enumerate(summaries.summarize(ids, prefix)[1]):
            below = f"{prefix}{digit:x}"
            if own and not buckets[digit]:
                wanted += (each for each in ids if each.hex().startswith(below))
            elif own != buckets[digit]:
                waiting += world.send(client, client.summary(ids, below))
    return received, wanted


def test_the_whole_cache_is_hashed_only_once_it_is_quiet(world):
    hashes = set()
    for packet_id in draw_ids(20, "news"):
        cache(world, [packet_id])
        world.advance(1)
        hashes.add(read_hash(world))
    assert hashes == {PLACEHOLDER}

    world.advance(QUIET_S)
    assert read_hash(world) == summaries.summarize(inside.ids(world.node))[0]

    cache(world, [named("one more")])
    world.advance(0.01)
    assert read_hash(world) == PLACEHOLDER


@pytest.mark.parametrize("quiet_s", [0, QUIET_S])
def test_an_offer_has_no_large_bucket_hashed_and_brings_what_the_node_lacks(world, quiet_s):
    known, lacking = draw_ids(20, "known"), draw_ids(20, "lacking")
    cache(world, known)
    world.advance(quiet_s)
    client = world.connect(Peer("198.51.100.7", traits=CLIENT_TRAITS))

    received, wanted = offer(world, client, known + lacking)

    assert {digest for prefix, digest, _ in received if len(prefix) < 3} == {PLACEHOLDER}
    assert sorted(wanted) == sorted(lacking)


def test_a_comparison_brings_a_member_the_packets_that_it_lacks(world):
    known, lacking = draw_ids(20, "known"), draw_ids(20, "lacking")
    cache(world, known + lacking)
    client = world.connect(Peer("198.51.100.7", traits=CLIENT_TRAITS, subcluster=SUB))

    offer(world, client, known)
    world.advance(5)

    assert set(got(client)) >= set(lacking)
