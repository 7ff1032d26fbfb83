"""srpnode.js in Node.js meets Python peers, reference peers and its like, through a node."""

from __future__ import annotations

import asyncio
import os
from contextlib import AsyncExitStack, closing

import pytest

from srpnode import Encryption
from srpnode.core import codec
from tests.browser.scripts import EVENT, SUBCLUSTER, Scripts, member, settled
from tests.support.base.coroutines import aside, asynchronous
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.fixtures import NewWorld
from tests.support.servers.sut import ReferenceIntroducers, Settings
from tests.support.wire.reference import WITH_REFERENCE, Client

pytestmark = pytest.mark.full

SIZES = (20, 10_000, 200_000)


def exchange(sender: Client, receiver: Client) -> None:
    """Events and streams of all sizes arrive."""
    sender.wait_join(receiver)
    receiver.wait_join(sender)
    for size in SIZES:
        data = os.urandom(size)
        sender.emit(SUBCLUSTER, EVENT, data)
        receiver.wait_message(data)
    for size in SIZES[:2]:
        data = os.urandom(size)
        sender.stream(SUBCLUSTER, EVENT, data, to=receiver)
        receiver.wait_message(data)


@asynchronous
async def test_two_peers_exchange_events(new_world: NewWorld, scripts: Scripts) -> None:
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        alice, bob = await asyncio.gather(*(member(scripts, world) for _ in range(2)))
        assert alice.info()["natType"] in (7, 15, 31)  # each lost knock looks like a firewall
        await asyncio.gather(aside(exchange, alice, bob), aside(exchange, bob, alice))
        for each in (alice, bob):
            assert all(event["isTagged"] for event in each.events("message"))
            each.close()


@pytest.mark.main_job
@asynchronous
@pytest.mark.lossless("the reference peer repairs no loss")
async def test_exchanges_events_with_a_reference_peer(
    new_world: NewWorld, scripts: Scripts
) -> None:
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        ours = await member(scripts, world, more=WITH_REFERENCE)
        assert ours.info()["natType"] == 31
        theirs = await settled(await world.reference())
        await aside(exchange, ours, theirs)
        await aside(exchange, theirs, ours)
        ours.close()
        theirs.close()


def test_reference_introducers_confirm_events_and_keep_them_intact(net, scripts):
    with closing(ReferenceIntroducers(net.node(1), net.pinger, Settings())) as introducers:
        sender = scripts(introducers)
        sender.ready()
        sender.listen(SUBCLUSTER, EVENT)
        for size in SIZES[:2]:
            sender.emit(SUBCLUSTER, EVENT, os.urandom(size))
        scripts.process.request("flush", client=sender.name)
        sender.close()
        assert introducers.cached_types() == {codec.PUBLISH}


@pytest.mark.main_job
@asynchronous
async def test_exchanges_events_with_a_python_peer(new_world: NewWorld, scripts: Scripts) -> None:
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        net = await world.peer()
        sub = await net.subcluster(Encryption.create_shared_key(SUBCLUSTER))
        ours = await member(scripts, world)
        peer = await eventually(lambda: sub.peers.get(ours.peer_id), "#join here")
        await aside(ours.wait, "join", lambda event: event["peerId"] == net.peer_id)
        for size in SIZES:
            data = os.urandom(size)
            await sub.emit(EVENT, data)
            await aside(ours.wait_message, data)
            data = os.urandom(size)
            arriving = sub.events(EVENT)
            await aside(ours.emit, SUBCLUSTER, EVENT, data)
            message = await anext(arriving)
            assert message == data
            assert message.verified
        data = os.urandom(5_000)
        await peer.emit(EVENT, data)
        await aside(ours.wait_message, data)
        streamed = peer.events(EVENT)
        await aside(ours.stream, SUBCLUSTER, EVENT, data, to=net)
        message = await anext(streamed)
        assert message == data
        assert message.peer_id == ours.peer_id
        ours.close()


@asynchronous
async def test_a_late_guest_hears_what_was_said(new_world: NewWorld, scripts: Scripts) -> None:
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        data = os.urandom(20_000)
        early, witness = [await member(scripts, world) for _ in range(2)]
        await aside(early.emit, SUBCLUSTER, EVENT, data)
        await aside(witness.wait_message, data)
        early.close()
        witness.close()
        late = await member(scripts, world)
        await aside(late.wait_message, data)
        late.close()


@asynchronous
async def test_what_is_said_before_the_network_is_there_arrives(
    new_world: NewWorld, scripts: Scripts
) -> None:
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        guest = await member(scripts, world)
        hasty = await aside(scripts, world.node, cluster=world.cluster)
        await aside(hasty.join, SUBCLUSTER)
        data = os.urandom(5_000)
        await aside(hasty.emit, SUBCLUSTER, EVENT, data)
        assert not hasty.events("ready")
        await aside(guest.wait_message, data)
        hasty.close()
        guest.close()


@asynchronous
async def test_who_is_gone_has_left(new_world: NewWorld, scripts: Scripts) -> None:
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        alice, bob = [await member(scripts, world, keep_alive_ms=2000) for _ in range(2)]
        await aside(alice.wait_join, bob)
        bob.close()
        await aside(alice.wait, "leave", lambda event: event["peerId"] == bob.peer_id)
        alice.close()
