"""Neither a callback nor a failing task stops delivery, and waiting events are bounded."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from srpnode import StalledError
from srpnode.peer.listening import callback, iterator
from srpnode.peer.tasks import Tasks
from tests.peer.members import member, pair
from tests.peer.stream_ends import open_both_ends, two_members
from tests.support.base.coroutines import asynchronous, collect
from tests.support.base.waiting import eventually_async as eventually


def cancelled_future():
    future = asyncio.Future()
    future.cancel()
    return future


@pytest.mark.full
@asynchronous
async def test_a_burst_of_callbacks_can_each_await_a_response(new_world):
    async with AsyncExitStack() as stack:
        room, other, peer = await pair(new_world(stack))
        responses, done = {b"%d" % number: asyncio.Event() for number in range(3000)}, []
        room.on("request", lambda message: peer.emit("response", message))
        other.on("response", lambda message: responses[message].set())

        @other.on("work")
        async def work(message):
            await other.stream("request", message)
            await responses[message].wait()
            done.append(message)

        for number in responses:
            await peer.emit("work", number)
        await eventually(lambda: done == list(responses), "all callbacks end, in order")


@pytest.mark.full
@asynchronous
async def test_a_stuck_callback_slows_its_sender_and_is_logged(new_world, monkeypatch, caplog):
    limits = {"TASKS_MAX": 1, "STALLED_TASKS_MAX": 1, "CALLS_MAX": 2, "STALL_S": 0.01}
    for name, value in limits.items():
        monkeypatch.setattr(callback, name, value)
    async with AsyncExitStack() as stack:
        _, other, peer = await pair(new_world(stack))
        released, received = asyncio.Event(), collect(other, "work")
        other.on("work", lambda _: released.wait())
        for number in range(5):
            await peer.emit("work", number)
        await eventually(lambda: "callbacks for 'work'" in caplog.text, "a warning")
        with pytest.raises(StalledError):
            await peer.flush(0.2)
        released.set()
        await peer.flush()
        assert len(received) == 5


@pytest.mark.full
@asynchronous
async def test_a_callback_that_reads_a_cancelled_future_is_reported(new_world, caplog):
    async with AsyncExitStack() as stack:
        _, other, peer = await pair(new_world(stack))
        other.on("data", lambda _: cancelled_future().result())
        received = collect(other, "data")
        await peer.emit("data", b"1")
        await peer.emit("data", b"2")
        await peer.flush()
        assert received == [b"1", b"2"]
        assert "callback failed" in caplog.text


@pytest.mark.full
@asynchronous
async def test_a_few_large_events_fill_an_iterator(new_world, monkeypatch):
    monkeypatch.setattr(iterator, "BYTES_MAX", 2000)
    async with AsyncExitStack() as stack:
        _, other, peer = await pair(new_world(stack))
        unread, sent = other.events("data"), [bytes([number]) * 1000 for number in range(5)]
        for value in sent:
            await peer.emit("data", value)
        with pytest.raises(StalledError):
            await peer.flush(0.5)
        assert [await anext(unread) for _ in sent] == sent


@asynchronous
async def test_a_task_that_fails_is_logged_and_restarted(caplog):
    async def fail():
        raise AttributeError("missing")

    async def fail_in_group():
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())

    tasks, runs = Tasks(), iter([fail, fail_in_group, cancelled_future, lambda: asyncio.sleep(0)])
    await tasks.start("test", lambda: next(runs)())
    assert tasks.restarts == len(caplog.records) == 3


@pytest.mark.full
@asynchronous
async def test_a_byte_stream_takes_another_protocol(new_world):
    async with two_members(new_world) as members:
        _, writer, _, far_writer = await open_both_ends(members)
        reader = asyncio.StreamReader()
        writer.transport.set_protocol(asyncio.StreamReaderProtocol(reader))
        far_writer.write(b"upgraded")
        far_writer.close()
        assert await reader.read() == b"upgraded"
        writer.close()


@pytest.mark.full
@asynchronous
async def test_gossip_waits_for_an_iterator_that_is_behind(new_world, monkeypatch):
    monkeypatch.setattr(iterator, "EVENTS_MAX", 2)
    monkeypatch.setattr(iterator, "ABANDONED_S", 600)
    async with AsyncExitStack() as stack:
        room, other, _ = await pair(new_world(stack))
        unread = other.events("news")
        for number in range(10):
            await room.emit("news", number)
        await eventually(lambda: other.net.counters()["delivered"] >= 10, "all have arrived")
        assert sorted([int(await anext(unread)) for _ in range(10)]) == list(range(10))


@pytest.mark.full
@asynchronous
async def test_a_small_publish_passes_a_large_one(new_world):
    async with AsyncExitStack() as stack:
        net, room = await member(new_world(stack), publish_per_minute=200)
        large = asyncio.create_task(room.emit("news", bytes(1_000_000)))
        await asyncio.sleep(0)
        await room.emit("news", b"small")
        assert not large.done()
        await net.close(0)
