"""A restart repeats the events that the application had not finished, and no others."""

import asyncio
import contextlib
import signal
import sys

import pytest

from srpnode.peer.delivery.log import bookmark
from tests.peer.logs import fill, numbers, rest, write
from tests.support.clients.simulated import simulate, simulated


@pytest.mark.parametrize("timeout_s", [0, 1, 30])
@simulated
async def test_a_worker_that_closes_handles_each_event_once(world, timeout_s):
    await fill(world, 600)
    room, stored, lock = await world.join("reader"), [], asyncio.Lock()

    @room.on("news")
    async def store(message):
        async with lock:
            await asyncio.sleep(0.01)
            stored.append(message)

    await asyncio.sleep(1.005)
    await room.net.close(timeout_s)

    assert stored
    assert (len(stored) == 600) == (timeout_s == 30)
    assert stored + await rest(world) == numbers(600)


@simulated
async def test_an_event_is_read_only_when_all_its_listeners_have_finished(world):
    await fill(world, 3)
    room = await world.join("reader")
    room.on("news", lambda _: None)
    room.on("#message", lambda message: asyncio.sleep(100 * (message == b"1")))
    await asyncio.sleep(5)

    await room.net.crash()

    assert await rest(world) == [b"1"]


@simulated
async def test_a_callback_that_raises_is_reported_and_blocks_nothing(world, caplog):
    await fill(world, 3)
    room = await world.join("reader")

    @room.on("news")
    async def divide(message):
        return 1 / int(message)

    await room.once("#synced")
    await asyncio.sleep(1)
    await room.net.close()

    assert "ZeroDivisionError" in caplog.text
    assert await rest(world) == []


@simulated
async def test_a_callback_that_fails_during_the_shutdown_is_repeated(world):
    await fill(world, 1)
    room = await world.join("reader")

    @room.on("news")
    async def store(_):
        await asyncio.sleep(5)
        raise ConnectionError("the database has closed")

    await room.once("#synced")
    await room.net.close()

    assert await rest(world) == [b"0"]


@simulated
async def test_a_callback_that_never_ends_stalls_nothing_and_is_repeated(world, monkeypatch):
    monkeypatch.setattr(bookmark, "LAG_MAX", 5)
    await fill(world, 50)
    for _ in range(2):
        room = await world.join("reader")
        room.on("news", lambda message: asyncio.Event().wait() if message == b"3" else None)
        await room.once("#synced")
        await room.net.close()

    assert len(room.history()) == 1  # the second run read only that record again
    assert await rest(world) == [b"3"]
    assert await rest(world) == []


@pytest.mark.parametrize("wrap", [lambda closing: closing, asyncio.gather], ids=["await", "gather"])
@simulated
async def test_a_callback_can_close_the_network(world, wrap):
    await fill(world, 2)
    room, closed = await world.join("reader", ordered=True), asyncio.Event()

    @room.on("news")
    async def close(_):
        try:
            await wrap(room.net.close(None))
        finally:
            closed.set()

    await closed.wait()

    assert await rest(world) == [b"1"]


@simulated
async def test_a_callback_that_leaves_the_room_still_finishes_its_event(world):
    await fill(world, 2)
    room = await world.join("reader", ordered=True)

    @room.on("news")
    async def leave(_):
        room.leave()
        await asyncio.sleep(1)

    await asyncio.sleep(5)
    await room.net.crash()

    assert await rest(world) == [b"1"]


async def take_by_break(room):
    async for message in room.events("news"):
        return message
    return None


async def take_in_task(room):
    return await asyncio.create_task(take_by_break(room))


@pytest.mark.parametrize(
    "take",
    [
        take_by_break,
        take_in_task,
        lambda room: room.once("news"),
        lambda room: asyncio.wait_for(anext(room.events("news")), 60),
    ],
    ids=["break", "task", "once", "wait_for"],
)
@simulated
async def test_a_program_that_takes_one_event_in_each_run_advances(world, take):
    await fill(world, 1)
    room = await world.join("reader")

    async with room.net:
        assert await take(room) == b"0"

    assert await rest(world) == []


@simulated
async def test_events_that_wait_in_a_discarded_iterator_come_again(world):
    await fill(world, 3)
    room = await world.join("reader")
    events = room.events("news")
    await room.once("#synced")

    assert await anext(events) == b"0"
    del events
    await asyncio.sleep(10)
    await room.net.close()

    assert await rest(world) == [b"1", b"2"]


@simulated
async def test_a_loop_that_fails_repeats_the_event_in_hand(world):
    await fill(world, 3)
    room = await world.join("reader")

    with contextlib.suppress(ZeroDivisionError):
        async with room.net:
            events = room.events("news")
            await room.once("#synced")
            async for message in events:
                1 / (1 - int(message))

    assert await rest(world) == [b"1", b"2"]


@pytest.mark.parametrize("closes_itself", [False, True])
@simulated
async def test_a_loop_that_catches_its_cancellation_repeats_the_event_in_hand(world, closes_itself):
    await fill(world, 1)
    room = await world.join("reader")

    async def work():
        with contextlib.suppress(asyncio.CancelledError):
            async for _ in room.events("news"):
                await asyncio.sleep(100)
        if closes_itself:
            await room.net.close()

    worker = asyncio.create_task(work())
    await asyncio.sleep(5)
    worker.cancel()
    await worker
    await room.net.close()

    assert await rest(world) == [b"0"]


async def handle_in_loop(room, handle):
    async for _ in room.events("news"):
        handle()


async def handle_in_function(room, handle):
    room.on("news", lambda _: handle())
    await asyncio.sleep(10)


async def handle_in_coroutine(room, handle):
    @room.on("news")
    async def call(_):
        handle()

    await asyncio.sleep(10)


@pytest.mark.parametrize("listen", [handle_in_loop, handle_in_function, handle_in_coroutine])
@pytest.mark.parametrize(
    ("handle", "repeated"),
    [(sys.exit, []), (lambda: signal.raise_signal(signal.SIGUSR1), [b"0"])],
    ids=["listener", "signal handler"],
)
def test_an_exit_finishes_an_event_unless_a_signal_causes_it(tmp_path, listen, handle, repeated):
    async def first_run(world):
        await fill(world, 1)
        room = await world.join("reader")
        async with room.net:
            await listen(room, handle)

    async def second_run(world):
        assert await rest(world) == repeated

    previous = signal.signal(signal.SIGUSR1, lambda *_: sys.exit(0))
    try:
        with pytest.raises(SystemExit):
            simulate(first_run, tmp_path)
    finally:
        signal.signal(signal.SIGUSR1, previous)

    simulate(second_run, tmp_path)


@pytest.mark.parametrize(("timeout_s", "finished"), [(1, 0), (15, 1), (30, 3)])
@simulated
async def test_close_lets_a_loop_in_another_task_work_until_the_timeout(world, timeout_s, finished):
    await fill(world, 3)
    room, stored = await world.join("reader"), []

    async def work(events):
        async for message in events:
            await asyncio.sleep(10)
            stored.append(message)

    worker = asyncio.create_task(work(room.events("news")))
    await room.once("#synced")
    await asyncio.sleep(1)
    await room.net.close(timeout_s)
    worker.cancel()

    assert stored == numbers(finished)
    assert await rest(world) == numbers(finished, 3)


@simulated
async def test_gossip_does_not_move_the_cursor_past_unfinished_work(world):
    world.loss = 0
    writer, room = await world.join(), await world.join("reader")
    room.on("news", lambda _: asyncio.Event().wait())
    await room.once("#synced")
    await write(writer, numbers(20))
    await asyncio.sleep(5)

    await room.net.crash()

    assert await rest(world) == numbers(20)


@simulated
async def test_a_failure_after_close_and_break_is_not_the_loops(world):
    writer = await world.join(presence=False)
    await writer.emit("job", "first")
    await writer.emit("job", "second")

    async def take_one():
        room = await world.join("worker")
        async for _ in room.events("job"):
            await room.net.close()
            break
        raise OSError("cannot write a summary")

    with pytest.raises(OSError, match="summary"):
        await asyncio.create_task(take_one())
    await asyncio.sleep(1)

    assert await (await world.join("worker")).once("job") == b"second"
