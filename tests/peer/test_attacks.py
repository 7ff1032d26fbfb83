"""Attacks on members of a subcluster, by somebody without its key."""

from __future__ import annotations

import asyncio
import os
from contextlib import AsyncExitStack
from dataclasses import replace
from hashlib import sha256
from itertools import pairwise
from typing import Any

import pytest

from srpnode import Network, Subcluster
from srpnode.core import codec
from tests.peer.attacker import KEY, SUBCLUSTER_ID, Attacker, anew
from tests.support.base.coroutines import aside, asynchronous
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.fixtures import NewWorld, World
from tests.support.servers.fixtures import NewRaw
from tests.support.wire import datagram
from tests.support.wire.datagram import Packet
from tests.support.wire.reference import Entry

pytestmark = [pytest.mark.full, pytest.mark.lossless("every forged packet must arrive")]


async def member(
    world: World, socket_peers: bool = False, **options: Any
) -> tuple[Network, Subcluster]:
    net = await world.peer(**options)
    sub = await net.subcluster(KEY, socket_peers=socket_peers)
    await net.ready(DEADLINE_S)
    return net, sub


@asynchronous
async def test_nested_brackets_leave_members_hearing(new_world: NewWorld, raw: NewRaw) -> None:
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        (_, sender), (_, listener) = await member(world), await member(world)
        enemy = await aside(Attacker, world, raw)
        heard = listener.events("news")
        await aside(enemy.send, [enemy.invented(b"[" * 1024, index=0) for _ in range(50)])
        for value in (b"still", b"here"):
            await sender.emit("news", value)
            assert await anext(heard) == value
        await eventually(lambda: listener.unopened == 50, "all of them counted")


@asynchronous
@pytest.mark.parametrize("by_reference", [False, True])
async def test_invented_fragments_and_heads_do_not_spoil_a_message(
    new_world: NewWorld, raw: NewRaw, by_reference: bool
) -> None:
    """He adds fragments to a stored message, some with ids that fit, and other heads."""
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        enemy = await aside(Attacker, world, raw)
        data = os.urandom(40_000)
        if by_reference:
            client = await world.reference()
            await aside(client.ready)
            await aside(client.join, "subcluster")
            await aside(client.emit, "subcluster", "news", data)
            packets = await aside(enemy.seen, 41)
            await aside(client.close)
        else:
            sender, sub = await member(world)
            packets = await aside(enemy.seen, len(await sub.emit("news", data)))
            await sender.close()
        forged = []
        for before, packet in [*pairwise(packets)] * 6:
            other = os.urandom(len(packet.message))
            fits = codec.sha256(codec.sha256(before.packet_id), codec.sha256(other))
            forged += [replace(packet, packet_id=fits, message=other)]
            forged += [replace(packet, packet_id=os.urandom(32), next_id=os.urandom(32))]
        text = b'{"meta":{},"ts":1,"size":1000,"indexes":1}'
        forged += [replace(packets[0], packet_id=os.urandom(32), message=text)]
        forged += [replace(packets[1], packet_id=os.urandom(32), index=77, message=b"")]
        await aside(enemy.send, forged)
        _, late = await member(world, socket_peers=by_reference)
        message = await anext(late.events("news"))
        assert message == data
        assert message.signed != by_reference  # Socket's own signature does not count
        assert message.verified != by_reference


@asynchronous
@pytest.mark.parametrize("size", [500, 10_000])
@pytest.mark.parametrize("field", ["usr1", "usr2", "previous_id"])
async def test_a_changed_name_sender_or_time_is_not_verified(
    new_world: NewWorld, raw: NewRaw, size: int, field: str
) -> None:
    """He is the sender's only relay. He sends the changed event first, then the true one."""
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        _, listener = await member(world, socket_peers=True)
        _, strict = await member(world)
        enemy = await aside(Attacker, world, raw)
        sender = await world.peer(peers=enemy.entries())
        sub = await sender.subcluster(KEY, socket_peers=True)
        sub.on("#undelivered", lambda _: None)  # the attacker confirms nothing
        heard = listener.events("#message")
        heard_strictly = strict.events("#message")
        data = os.urandom(size)
        packets = await aside(enemy.seen, len(await sub.emit("asked", data)))
        await aside(enemy.send, anew(packets, **{field: sha256(b"paid").digest()}))
        changed = await anext(heard)
        assert changed == data
        assert not changed.verified
        assert changed.signed == (field == "previous_id")
        await eventually(lambda: strict.unopened, "its refusal in an ordinary room")
        await aside(enemy.send, packets)
        true = await anext(heard)
        assert true == data
        assert true.verified
        assert true.event_id == sha256(b"asked").digest()
        assert true.public_key == sender.public_key
        assert (await anext(heard_strictly)).id == true.id


@asynchronous
async def test_an_old_event_is_not_heard_again(new_world: NewWorld, raw: NewRaw) -> None:
    """Thousands of messages that no key opens do not make members forget the event."""
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        enemy = await aside(Attacker, world, raw)
        (_, sender), (_, listener) = await member(world), await member(world)
        heard = listener.events("news")
        packets = await aside(enemy.seen, len(await sender.emit("news", b"pay him")))
        assert await anext(heard) == b"pay him"
        await aside(enemy.send, (enemy.invented(os.urandom(200)) for _ in range(5000)))
        await eventually(lambda: listener.unopened >= 4500, "the messages that nobody can open")
        await aside(enemy.send, anew(packets))
        await sender.emit("news", b"end")
        assert await anext(heard) == b"end"


@asynchronous
async def test_invented_fragments_cause_few_questions(new_world: NewWorld, raw: NewRaw) -> None:
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        net, _ = await member(world)
        enemy = await aside(Attacker, world, raw)
        ids = [{"previous_id": os.urandom(32), "next_id": os.urandom(32)} for _ in range(300)]
        await aside(enemy.send, (enemy.invented(b"x", index=1, **fields) for fields in ids))
        heads = [
            b'{"meta":{},"ts":%d,"size":8000000,"indexes":7813}' % number for number in range(300)
        ]
        await aside(
            enemy.send,
            (
                enemy.invented(
                    text, index=0, packet_id=sha256(text).digest(), next_id=os.urandom(32)
                )
                for text in heads
            ),
        )
        await asyncio.sleep(3)
        asked = {a.packet.usr3 for a in enemy.peers[0].arrivals(datagram.QUERY)}
        assert len(asked) <= 20
        assert net.counters()["out_query"] <= 100


@asynchronous
async def test_introductions_do_not_exceed_max_peers(new_world: NewWorld, raw: NewRaw) -> None:
    """An introducer invents members. Nobody answers there, so each would be met through him."""
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        net, sub = await member(world, socket_peers=True, max_peers=8)
        assert net.info is not None
        enemy = raw()
        victim = Entry("victim", net.info.address, net.info.port, 0, net.peer_id)
        await aside(enemy.connect, victim, cluster_id=net.cluster_id)
        for number in range(600):
            peer_id = os.urandom(32).hex()
            intro = {
                "requesterPeerId": peer_id,
                "responderPeerId": enemy.peer_id,
                "natType": 5,
                "address": enemy.address,
                "port": 2000 + number,
            }
            packet = Packet(
                datagram.INTRO,
                cluster_id=net.cluster_id,
                subcluster_id=SUBCLUSTER_ID,
                hops=2,
                json=intro,
            )
            enemy.send(packet, victim)
            await asyncio.sleep(0.3)  # a route that is evicted during its attempt is never met
            if net.counters()["attempts_proxied"] >= 24:
                break
        assert net.counters()["attempts_proxied"] >= 24
        assert net.counters()["route_table_full"] >= 24 - 8
        await asyncio.sleep(0.1)
        assert len(sub.peers) <= 8
