"""No library or callback ends a background task silently, as srpnode/peer/tasks.py explains."""

import asyncio
import contextlib
import sys

import pytest

from srpnode.rooms.listener import Listener
from srpnode.rooms.reader import Reader
from srpnode.rooms.values.register import Register
from tests.rooms.virtual import join, outage, send_all
from tests.support.clients.simulated import simulated


async def time_out_like_aiohttp():
    """In Debian 12, it cancels the calling task, and never withdraws the cancellation."""
    asyncio.get_running_loop().call_later(1, asyncio.current_task().cancel)
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.Future()
    raise TimeoutError


async def time_out_like_asyncio():
    async with asyncio.timeout(1):
        await asyncio.Future()


async def time_out_both_ways():
    with contextlib.suppress(TimeoutError):
        await time_out_like_aiohttp()
    await time_out_like_asyncio()


@simulated
async def test_a_timeout_in_one_call_of_a_listener_does_not_affect_the_next(world):
    room, handled = await join(world), []

    async def handle(event):
        with contextlib.suppress(TimeoutError):
            await (time_out_like_asyncio() if event.data else time_out_like_aiohttp())
        handled.append(event.data)

    room.on("said", handle)
    await send_all(room, "said", range(3))
    await asyncio.sleep(10)

    assert handled == [0, 1, 2]


@pytest.mark.parametrize("method", ["on", "on_value"])
@simulated
async def test_a_timeout_that_becomes_a_cancellation_is_logged(world, method, caplog):
    room = await join(world)

    getattr(room, method)("said", lambda _: time_out_both_ways())
    await room.send("said")
    await asyncio.sleep(10)

    is_affected = sys.version_info < (3, 11, 3)
    assert f"{method}('said') {'was cancelled' if is_affected else 'failed'}" in caplog.text


@simulated
async def test_on_outlasts_an_outage_after_a_timeout_in_its_callback(world, caplog):
    room = await join(world)

    room.on("said", lambda _: time_out_like_aiohttp())
    await room.send("said")
    async with outage(world):
        await asyncio.sleep(35)
    await room.send("said")
    await asyncio.sleep(10)

    assert caplog.text.count("the callback of on(") == 2


@pytest.mark.parametrize("work_s", [0, 60], ids=["idle", "busy"])
@simulated
async def test_cancelling_only_the_task_of_on_ends_it(world, work_s, caplog):
    room, tasks = await join(world), asyncio.Queue()

    async def handle(_):
        tasks.put_nowait(asyncio.current_task())
        await asyncio.sleep(work_s)

    room.on("said", handle)
    await room.send("said")
    task = await tasks.get()
    await asyncio.sleep(1)
    task.cancel()
    await asyncio.sleep(1)

    assert task.cancelled()
    assert "on(" not in caplog.text


@simulated
async def test_a_callback_can_cancel_its_own_task(world):
    room, tasks = await join(world), []
    await send_all(room, "said", range(2))

    async def shut_down(_):
        await asyncio.sleep(1)
        tasks.append(asyncio.current_task())
        tasks[-1].cancel()

    room.on("said", shut_down, after="start")
    await asyncio.sleep(10)

    assert [task.cancelled() for task in tasks] == [True]


@simulated
async def test_an_ordered_room_backs_off_from_a_callback_that_times_out(world, caplog):
    room, writer = await world.join(ordered=True), await world.join()

    room.on("said", lambda _: time_out_like_aiohttp())
    await writer.run(writer.emit("said", b"hello"))
    await asyncio.sleep(30)

    assert caplog.text.count("is called again") == 5  # after pauses of 1, 2, 4 and 8 s


@pytest.mark.parametrize(
    ("method", "part", "step"), [("on", Reader, "take"), ("on_value", Register, "read_once")]
)
@simulated
async def test_a_bug_in_a_listener_is_logged(world, method, part, step, monkeypatch, caplog):
    """No user can cause one, so the test plants it."""
    monkeypatch.setattr(part, step, lambda _: 1 / 0)

    getattr(await join(world), method)("said", print)
    await asyncio.sleep(10)

    assert "has stopped: please report this" in caplog.text
    assert "ZeroDivisionError" in caplog.text


def test_the_end_of_the_event_loop_still_ends_a_busy_listener_quietly(caplog):
    started = []

    async def work(number):
        started.append(number)
        await asyncio.sleep(5)

    async def main():
        listener = Listener("on_status()", work)
        listener.post(1)
        listener.post(2)
        await asyncio.sleep(0)

    asyncio.run(main())

    assert (started, caplog.text) == ([1], "")
