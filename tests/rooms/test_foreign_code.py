"""Neither a library nor a callback ends a background task, as srpnode/peer/tasks.py explains."""

import asyncio
import contextlib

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


@simulated
async def test_on_logs_a_timeout_that_has_become_a_cancellation_and_goes_on(world, caplog):
    room = await join(world)

    room.on("said", lambda _: time_out_both_ways())
    await room.send("said")
    async with outage(world):
        await asyncio.sleep(35)
    await room.send("said")
    await asyncio.sleep(10)

    assert caplog.text.count("the callback of on(") == 2


@simulated
async def test_on_value_shows_the_version_that_waited_behind_such_a_timeout(world):
    room, seen = await join(world), []
    await room.set_value("count", 1)

    async def show(value):
        seen.append(value.data)
        await time_out_both_ways()

    room.on_value("count", show)
    await asyncio.sleep(1)
    await room.set_value("count", 2)
    await asyncio.sleep(10)

    assert seen == [1, 2]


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
