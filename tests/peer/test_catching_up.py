"""A client with little memory still gets all that the node holds of its room."""

import os
from contextlib import AsyncExitStack

import pytest

from srpnode import Encryption
from srpnode.core import codec
from srpnode.peer.transport import core
from srpnode.peer.wire.packing import Packer
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async as eventually

pytestmark = pytest.mark.full

KEY = Encryption.create_shared_key("room")


def publish(world, count):
    """Returns the payloads. Blocks the event loop meanwhile."""
    packer = Packer(Encryption.create_cluster_id(world.cluster), KEY, Encryption.create_key_pair())
    payloads = [os.urandom(200) for _ in range(count)]
    packets = [codec.encode(**part) for data in payloads for part in packer.pack("news", data)]
    world.node.traffic.publish(packets * 4)  # the link is lossy
    return set(payloads)


@pytest.mark.parametrize("cache_bytes", [16_384, 16_000_000])
@asynchronous
async def test_events_that_overflow_the_queue_of_a_blocked_application_arrive_later(
    new_world, monkeypatch, cache_bytes
):
    monkeypatch.setattr(core, "EVENT_BYTES", 32_768)
    async with AsyncExitStack() as stack:
        world, received = new_world(stack), []
        net = await world.peer(cache_bytes=cache_bytes, keep_alive_s=3)
        (await net.subcluster(KEY)).on("news", received.append)
        await eventually(lambda: net.counters()["in_sync"] >= 2, "the first listings")

        payloads = publish(world, 200)

        await eventually(lambda: len(received) == len(payloads), "all events")
        assert set(map(bytes, received)) == payloads
        assert net.counters()["drop_events_full"] > 0
