"""Each caller that depends on an event learns of its failure."""

import asyncio
import errno
from contextlib import AsyncExitStack
from unittest.mock import AsyncMock

import pytest

from srpnode import DeliveryError, PathMtuError
from srpnode.peer.delivery.publishing import outbox
from srpnode.peer.delivery.room import Place
from srpnode.peer.delivery.sessions import channel, direct
from srpnode.peer.delivery.sessions.roster import Joined
from srpnode.peer.listening import iterator
from tests.peer.members import KEY, member, offline, pair
from tests.support.base.coroutines import asynchronous, collect
from tests.support.base.waiting import eventually_async as eventually


@asynchronous
async def test_concurrent_flushes_all_fail(tmp_path):
    async with await offline(tmp_path) as net:
        room = await net.subcluster(KEY)
        flushes = [each.flush() for each in (net, room, room)]
        emit = room.emit("news", b"brief", ttl_s=0.1)
        _, *results = await asyncio.gather(emit, *flushes, return_exceptions=True)
        assert [type(result) for result in results] == [DeliveryError] * 3
        await room.flush()


def test_a_program_that_ends_without_close_is_warned(tmp_path, caplog):
    async def main():
        net = await offline(tmp_path)
        await (await net.subcluster(KEY)).emit("news", b"last")
        return net

    with asyncio.Runner() as runner:
        net = runner.run(main())
        for task in asyncio.all_tasks(runner.get_loop()):  # as asyncio.run() does at its end
            task.cancel()
        runner.run(asyncio.wait(net._parts.context.tasks.running))
        runner.run(net.close(0))
    assert "ended with unconfirmed events" in caplog.text


@pytest.mark.full
@asynchronous
async def test_a_stream_that_cannot_leave_for_a_best_effort_member_is_reported(new_world):
    async with AsyncExitStack() as stack:
        net, room = await member(new_world(stack))
        net._parts.core.send = AsyncMock(side_effect=PathMtuError("raise the MTU"))
        room._courier.presence.add(Joined(bytes(32), Place(0, False, "127.0.0.1", 9), None, None))
        (peer,) = room.peers.values()
        assert await room.stream("news", b"cursor", reliable=False) == 0
        assert await room.stream("news", b"letter") == 0
        with pytest.raises(DeliveryError) as raised:
            await peer.flush()
        assert [each.value for each in raised.value.undelivered] == [b"letter"]


@pytest.mark.full
@asynchronous
async def test_a_full_iterator_keeps_acknowledged_messages(new_world, monkeypatch):
    monkeypatch.setattr(iterator, "EVENTS_MAX", 3)
    monkeypatch.setattr(iterator, "ABANDONED_S", 600)
    async with AsyncExitStack() as stack:
        room, other, peer = await pair(new_world(stack))
        unread, sent = other.events("data"), [b"1", b"2", b"3"]
        for value in sent:
            await peer.emit("data", value)
        await peer.flush()
        await peer.emit("data", b"buffered")
        await room.net.close(0.3)
        await eventually(lambda: not other.peers, "#leave")
        assert [await anext(unread) for _ in sent] == sent


@pytest.mark.full
@asynchronous
async def test_a_small_mtu_is_named_and_the_next_session_fits_it(new_world, monkeypatch):
    monkeypatch.setattr(channel, "TOO_LARGE_S", 0.1)
    async with AsyncExitStack() as stack:
        room, other, peer = await pair(new_world(stack))
        received, core = collect(other, "data"), room.net._parts.core
        offer = core.offer
        core.offer = lambda datagram: offer(datagram) if len(datagram) <= 548 else -errno.EMSGSIZE
        core.offer_burst = lambda datagrams: min(map(core.offer, datagrams))
        await peer.emit("data", bytes(5000))
        with pytest.raises(DeliveryError, match="MTU"):
            await peer.flush()
        await eventually(lambda: room.peers, "#join")
        await peer.emit("data", bytes(5000))
        await peer.flush()
        assert received == [bytes(5000)]


@pytest.mark.full
@asynchronous
async def test_a_stream_to_a_stuck_member_is_reported_and_does_not_raise(new_world, monkeypatch):
    monkeypatch.setattr(iterator, "EVENTS_MAX", 1)
    monkeypatch.setattr(iterator, "ABANDONED_S", 600)
    monkeypatch.setattr(direct, "QUEUE_BYTES", 5000)
    monkeypatch.setattr(direct, "BACKLOG_BYTES", 2000)
    async with AsyncExitStack() as stack:
        room, stuck, _ = await pair(new_world(stack))
        unread, failures = stuck.events("data"), collect(room, "#undelivered")
        sent = [bytes([number]) * 1000 for number in range(10)]
        queued = sum([await room.stream("data", value, timeout_s=0.05) for value in sent])
        read = [await anext(unread) for _ in range(queued)]
        with pytest.raises(DeliveryError, match="too slow"):
            await room.flush()
        assert sorted(read + [each.value for each in failures]) == sent


@asynchronous
async def test_a_new_emit_does_not_overtake_one_that_waits_for_space(tmp_path, monkeypatch):
    monkeypatch.setattr(outbox, "EVENTS_MAX", 1)
    async with AsyncExitStack() as stack:
        net = await offline(tmp_path)
        stack.push_async_callback(net.close, 0)
        room, accepted = await net.subcluster(KEY), []

        async def emit(*values):
            for value in values:
                (packet_id,) = await room.emit("news", value)
                accepted.append(value)
                net._parts.publisher.confirm(packet_id)

        await asyncio.gather(emit(1, 4), emit(2), emit(3))
        assert accepted == [1, 2, 3, 4]
