"""In the real Socket runtime, a conversation goes on after the device has changed its network."""

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.clients.devices import (
    RUNTIME,
    Device,
    fetch_entries,
    list_duplicates,
    list_gaps_s,
    now_ms,
    wait_for_messages,
)
from tests.support.clients.socket_runtime import needs_runtime
from tests.support.lab.fixtures import laboratory
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import Scene
from tests.support.wire.reference import STABLE

__all__ = ["laboratory"]
pytestmark = [pytest.mark.long, needs_runtime]

PAUSE_MS = 1000
# A heartbeat would also show the new address, so none comes before the test gives up.
STOP_HEARTBEATS = """
await firstMessage
peer.peer._clearInterval(peer.peer.mainLoopTimer)
peer.on('#network-change', () => console.log(`has examined the NAT at ${peer.peer.address}`))
"""


@asynchronous
async def test_direct_messages_go_on_at_a_new_address_without_a_heartbeat(laboratory):
    async with Scene() as scene:
        entries = await fetch_entries(scene, await scene.server())
        pair = [Device(scene, user, kind=NatKind.PORT_RESTRICTED) for user in ("ann", "bob")]
        ann, bob = pair
        ann.start(RUNTIME, entries, after=STOP_HEARTBEATS, pause_ms=PAUSE_MS)
        await ann.wait_for("is ready")
        bob.start(STABLE, entries, pause_ms=PAUSE_MS)
        await wait_for_messages(pair)
        since_ms = now_ms()

        address = ann.site.change_address()

        await wait_for_messages(pair)
        await ann.wait_for(f"has examined the NAT at {address}")
        print("seconds without direct messages:", list_gaps_s(pair, since_ms))
        assert ann.output.count("is ready") == 1
        assert list_duplicates(pair) == []
