"""Delivery, order and presence between real peers, mostly across the realistic link."""

import asyncio
import base64
import os
from contextlib import AsyncExitStack, closing

import pytest

from srpnode import DeliveryError, Encryption, PathMtuError, StalledError
from srpnode.core import codec
from srpnode.peer.delivery.publishing import publisher
from srpnode.peer.delivery.sessions import direct
from srpnode.peer.listening import iterator
from srpnode.peer.listening.callback import TASKS_MAX
from tests.peer.members import KEY, member, met, pair
from tests.peer.mixed import EVENT, SUBCLUSTER, both_met, ours, theirs
from tests.support.base.coroutines import aside, asynchronous, collect
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.fixtures import World
from tests.support.clients.release import ReleasedNode
from tests.support.lab.link import OUTAGE, REALISTIC
from tests.support.servers.sut import ReferenceIntroducers, Settings, SrpNode

pytestmark = pytest.mark.full


@pytest.mark.parametrize("loss", [0.01, 0.05])
@asynchronous
async def test_direct_messages_arrive_once_and_in_order(new_world, link, loss):
    async with AsyncExitStack() as stack:
        sender, receiver, peer = await pair(new_world(stack))
        link.set(REALISTIC.but(loss=loss))
        received = collect(receiver, "data")
        sent = [os.urandom(1_000_000), *(os.urandom(100) for _ in range(2000))]
        for value in sent:
            await peer.emit("data", value)
        await peer.flush()
        assert received == sent
        assert peer.reliable
        assert peer.public_key == receiver.net.public_key
        assert received[0].author == sender.net.public_key


@pytest.mark.parametrize("kind", ["released", "reference", "current"])
@asynchronous
async def test_publishes_survive_an_outage_and_a_close(net, node, link, kind, caplog):
    async with AsyncExitStack() as stack:
        if kind == "released":
            node = stack.enter_context(closing(ReleasedNode(net)))
        elif kind == "reference":
            introducers = ReferenceIntroducers(net.node(1), net.pinger, Settings())
            node = stack.enter_context(closing(introducers))
        world = World(net, node, None, stack)
        sender, room = await member(world)
        sent = [b"%d" % number for number in range(10)]
        with link.changed(OUTAGE):
            for value in sent:
                await room.emit("news", value)
            with pytest.raises(StalledError):
                await room.flush("1s")
        await sender.close()
        assert not caplog.records
        if kind == "reference":
            assert node.cached_types() == {codec.PUBLISH}
        link.set(REALISTIC.but(loss=0))  # so that the first synchronisation is complete
        _, late = await member(world, keep_alive_s=2)
        await eventually(lambda: late.history("news") == sent, "all events, in order")
        assert {message.author for message in late.history()} == {sender.public_key}


@asynchronous
async def test_what_cannot_be_delivered_is_reported(new_world, link, caplog):
    async with AsyncExitStack() as stack:
        room, _, peer = await pair(new_world(stack))
        failures = collect(room, "#undelivered")
        link.set(OUTAGE)
        await room.emit("news", b"brief", ttl_s=0.1)
        with pytest.raises(DeliveryError, match="time to live"):
            await room.flush()
        await room.flush()
        await peer.emit("chat", b"direct")
        await room.emit("news", b"published")
        await room.net.close(0.1)
        assert [(each.event, each.value, each.peer_id) for each in failures] == [
            ("news", b"brief", ""),
            ("chat", b"direct", peer.peer_id),
            ("news", b"published", ""),
        ]
        assert "2 undelivered" in caplog.text


@pytest.mark.parametrize("how", ["leave", "close"])
@asynchronous
async def test_a_leaving_member_delivers_its_last_message_first(new_world, link, how):
    async with AsyncExitStack() as stack:
        room, other, peer = await pair(new_world(stack))
        received, left = collect(other, "bye"), other.events("#leave")
        await peer.emit("bye", bytes(100_000))
        if how == "leave":
            room.leave()
        else:
            await room.net.close()
        gone = await anext(left)
        assert received == [bytes(100_000)]
        assert other.peers == {}
        await gone.emit("chat", b"too late")
        with pytest.raises(DeliveryError, match="the peer left") as raised:
            await other.flush()
        assert [each.value for each in raised.value.undelivered] == [b"too late"]


@asynchronous
async def test_a_slow_member_holds_up_nobody_and_loses_nothing_silently(new_world, monkeypatch):
    monkeypatch.setattr(iterator, "EVENTS_MAX", 10)
    monkeypatch.setattr(iterator, "ABANDONED_S", 600)
    monkeypatch.setattr(direct, "QUEUE_BYTES", 50_000)
    monkeypatch.setattr(direct, "BACKLOG_BYTES", 10_000)
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        room, slow, slow_peer = await pair(world)
        third, fast = await member(world)
        fast_peer = await met(room, third)
        unread, received = slow.events("data"), collect(fast, "data")
        failures = collect(slow_peer, "#undelivered")
        sent = [os.urandom(1000) for _ in range(200)]
        for value in sent:
            await room.stream("data", value)
        await fast_peer.flush()
        assert received == sent
        with pytest.raises(StalledError):
            await slow_peer.emit("data", b"", timeout_s=0.1)
        read = [await anext(unread) for _ in range(len(sent) - len(failures))]
        assert sorted(read + [each.value for each in failures]) == sorted(sent)


@asynchronous
async def test_callbacks_can_wait_for_acknowledgements(new_world):
    async with AsyncExitStack() as stack:
        room, other, peer = await pair(new_world(stack))
        echoes = collect(room, "echo")

        @other.on("call")
        async def respond(message):
            await other.stream("echo", message)
            await other.flush()

        await asyncio.gather(*(peer.emit("call", b"") for _ in range(3 * TASKS_MAX)))
        await eventually(lambda: len(echoes) == 3 * TASKS_MAX, "all echoes")


@asynchronous
async def test_throttled_publishes_keep_their_order_and_warn_once(new_world, caplog):
    async with AsyncExitStack() as stack:
        _, room = await member(new_world(stack), publish_per_minute=200)
        done = []

        async def emit(number):
            await room.emit("news", b"")
            done.append(number)

        await asyncio.gather(*map(emit, range(84)))
        assert done == list(range(84))
        assert caplog.text.count("room.stream()") == 1


@pytest.mark.parametrize("server", ["current", "reference"])
@asynchronous
async def test_only_members_of_the_room_join(net, reference_process, server):
    async with AsyncExitStack() as stack:
        kind = ReferenceIntroducers if server == "reference" else SrpNode
        settings = Settings(limits=("separate_rooms = false",))
        node = stack.enter_context(closing(kind(net.node(1), net.pinger, settings)))
        world = World(net, node, reference_process, stack)
        strangers = [await world.peer(), await world.peer(cluster_id=os.urandom(32))]
        joins = [collect(stranger, "#join") for stranger in strangers]
        await strangers[0].subcluster(Encryption.create_shared_key())
        await strangers[1].subcluster(KEY)
        if server == "current":
            client = await world.reference()
            stack.push_async_callback(aside, client.close)
            await aside(client.ready)
            await aside(client.join, "another room")
        await asyncio.gather(*(stranger.ready(DEADLINE_S) for stranger in strangers))
        room, _, peer = await pair(world)
        await eventually(lambda: strangers[0].counters()["in_intro"], "an introduction")
        await asyncio.sleep(2)  # longer than a candidate has to refuse
        assert list(room.peers) == [peer.peer_id]
        assert joins == [[], []]


@asynchronous
async def test_in_a_room_of_thirty_everyone_lists_everyone(new_world, link):
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        members = await asyncio.gather(*(member(world, cache_bytes=100_000) for _ in range(30)))
        await eventually(lambda: all(len(room.peers) == 29 for _, room in members), "full lists")


@pytest.mark.lossless("the reference peer does not retransmit")
@asynchronous
async def test_replies_to_and_from_a_reference_peer_sort_after_their_parents(new_world):
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        (net, room), client = await ours(world), await theirs(world)
        assert not (await both_met(net, room, client)).reliable
        replies = room.events(EVENT)
        await room.emit(EVENT, b"question")
        (question,) = room.history()
        await aside(
            client.process.request,
            "emit",
            client=client.name,
            subcluster=SUBCLUSTER,
            event=EVENT,
            data=base64.b64encode(b"answer").decode(),
            parent={"packetId": question.packet_id.hex(), "clock": question.clock},
        )
        answer = await anext(replies)
        await room.emit(EVENT, b"thanks", parent=answer)
        await aside(client.wait_message, b"thanks")
        assert (answer.parent, answer.author) == (question.packet_id, None)
        assert room.history() == [b"question", b"answer", b"thanks"]
        await aside(client.close)


@asynchronous
async def test_a_member_that_vanishes_leaves_and_is_reachable_when_it_returns(new_world, link):
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        (_, room), (b, other) = await asyncio.gather(*(member(world, keep_alive_s=2) for _ in "ab"))
        peer, received = await met(room, b), collect(other, "chat")
        with link.changed(OUTAGE):
            await peer.emit("chat", b"lost")
            with pytest.raises(DeliveryError, match="unreachable"):
                await peer.flush()
            await eventually(lambda: room.peers == other.peers == {}, "#leave on both sides")
        await met(room, b)
        await peer.emit("chat", b"again")
        await peer.flush()
        assert received == [b"again"]
        other.leave()
        await peer.emit("chat", b"too late")
        with pytest.raises(DeliveryError):
            await peer.flush()


@asynchronous
async def test_a_queued_publish_that_no_path_carries_is_reported(new_world, link, monkeypatch):
    """The MTU shrinks after emit() has accepted the event."""

    def refuse(_):
        raise PathMtuError("raise the MTU")

    monkeypatch.setattr(publisher, "TOO_LARGE_S", 0.1)
    async with AsyncExitStack() as stack:
        net, room = await member(new_world(stack))
        link.set(OUTAGE)
        await room.emit("news", bytes(5000))
        monkeypatch.setattr(net._parts.connectivity, "check_size", refuse)
        room.leave()
        with pytest.raises(DeliveryError, match="MTU"):
            await room.flush()
