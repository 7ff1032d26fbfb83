"""A server with a large cache hashes few packet IDs, and its comparisons still find each packet."""

import random

import pytest

from srpnode.archive.cores import Arrival
from srpnode.core import codec
from tests.core.syncing import got
from tests.support.core.shelf import Shelved
from tests.support.core.world import CLUSTER, NODE_ID, SUB, Peer, named, only
from tests.support.wire import summaries

PACKETS = 140_000
PLACEHOLDER = NODE_ID[:20]
OFFERS = 3  # a job keeps only some of the summaries that must wait, so a client repeats its offer
CLIENT_TRAITS = 4 | 8  # it serves and fetches rooms, as the Python client does


def cache(world, ids, room=SUB):
    fields = {"cluster_id": CLUSTER, "subcluster_id": room, "hops": 1, "ttl": codec.TTL_MS}
    packets = (codec.encode(codec.PUBLISH, packet_id=each, **fields) for each in ids)
    world.core.restore([Arrival(0, 1, each) for each in packets], is_news=False)


def draw_ids(count, seed):
    draw = random.Random(seed)
    return [draw.randbytes(32) for _ in range(count)]


@pytest.fixture
def world():
    world = Shelved(cache_max_bytes=64_000_000)
    cache(world, draw_ids(PACKETS, "others"), named("other room"))
    return world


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


def test_an_offer_has_no_large_bucket_hashed_and_brings_what_the_node_lacks(world):
    known, lacking = draw_ids(20, "known"), draw_ids(20, "lacking")
    cache(world, known)
    client = world.connect(Peer("198.51.100.7", traits=CLIENT_TRAITS))

    received, wanted = offer(world, client, known + lacking)

    assert {digest for prefix, digest, _ in received if len(prefix) == 1} == {PLACEHOLDER}
    assert sorted(wanted) == sorted(lacking)


def test_comparisons_bring_a_member_the_packets_that_it_lacks(world):
    known, lacking = draw_ids(20, "known"), draw_ids(20, "lacking")
    cache(world, known + lacking)
    client = world.connect(Peer("198.51.100.7", traits=CLIENT_TRAITS, subcluster=SUB))

    for _ in range(OFFERS):
        offer(world, client, known)
        world.advance(6)

    assert set(got(client)) >= set(lacking)
