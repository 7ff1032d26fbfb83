"""Callbacks that hand their work to a thread or a task, and return its future."""

import asyncio
import concurrent.futures

import pytest

from srpnode import Encryption
from tests.support.clients.simulated import simulated

OWNER = Encryption.create_key_pair("owner")


async def write_letters(world):
    inbox = await (await world.join()).net.inbox(OWNER.public_key)
    for number in range(3):
        await inbox.emit("letter", str(number))
    await inbox.flush()


async def open_inbox(world, callback, state="reader", **how):
    net = (await world.join(state)).net
    inbox = await net.inbox(OWNER, **how)
    inbox.on("letter", callback)
    return net, inbox


async def read_letters(world, state=None):
    letters = []
    net, inbox = await open_inbox(world, lambda letter: letters.append(int(letter)), state)
    await inbox.once("#synced")
    await net.close()
    return letters


@pytest.mark.parametrize(
    ("kind", "ordered"),
    [
        (asyncio.Future, False),
        (concurrent.futures.Future, False),
        (concurrent.futures.Future, True),
    ],
)
@pytest.mark.parametrize("fault", ["fails", "hangs", "is cancelled"])
@simulated
async def test_erase_stops_before_work_that_has_not_succeeded(world, kind, ordered, fault):
    def store(letter):
        future, later = kind(), asyncio.get_running_loop().call_later
        if letter != b"1":
            later(1, future.set_result, None)
        elif fault == "fails":
            later(1, future.set_exception, OSError("the database is down"))
        elif fault == "is cancelled":
            later(1, future.cancel)
        return future

    await write_letters(world)
    net, inbox = await open_inbox(world, store, ordered=ordered)
    warnings = []
    inbox.on("#warning", warnings.append)

    kept = await inbox.erase(timeout_s=4)
    await net.close()

    assert [(each.code, each.cursors) for each in warnings] == [("letter_kept", [kept])]
    assert await read_letters(world) == [1, 2]
    assert await read_letters(world, "reader") == [1]


@simulated
async def test_erase_waits_for_work_that_succeeds(world, caplog):
    await write_letters(world)
    _, inbox = await open_inbox(world, lambda _: asyncio.create_task(asyncio.sleep(3)))

    assert await inbox.erase() is None
    assert await read_letters(world) == []
    assert not caplog.messages


class Query:
    """Starts when it is awaited, as those of database drivers do."""

    def __init__(self, work):
        self._work = work

    def __await__(self):
        return self._work.__await__()


async def forget_to_await(work):
    return work


@pytest.mark.parametrize("wrap", [Query, forget_to_await])
@pytest.mark.parametrize("ordered", [False, True])
@simulated
async def test_erase_removes_only_what_another_awaitable_has_stored(world, wrap, ordered):
    stored = []

    async def store(letter):
        await asyncio.sleep(1)
        if letter == b"2":
            raise OSError("the database is down")
        stored.append(int(letter))

    await write_letters(world)
    _, inbox = await open_inbox(world, lambda letter: wrap(store(letter)), ordered=ordered)

    await inbox.erase()

    assert sorted(stored) == [0, 1]
    assert await read_letters(world) == [2]


@simulated
async def test_a_coroutine_that_the_callback_has_awaited_is_finished(world, caplog):
    async def store(_):
        work = asyncio.sleep(1)
        await work
        return work

    await write_letters(world)
    _, inbox = await open_inbox(world, store)
    await asyncio.sleep(5)

    assert await inbox.erase() is None
    assert not caplog.messages


@simulated
async def test_a_task_that_never_ends_delays_and_repeats_nothing(world):
    await write_letters(world)
    net, inbox = await open_inbox(world, lambda _: asyncio.create_task(asyncio.sleep(9999)))

    async with asyncio.timeout(2):
        await inbox.once("#synced")
        await net.close()

    assert await read_letters(world, "reader") == []


@pytest.mark.parametrize(("state", "expected"), [("reader", ["not_awaited"]), (None, [])])
@simulated
async def test_another_room_with_state_warns_once(world, state, expected):
    writer, reader, codes = await world.join(), await world.join(state), []
    reader.on("news", lambda _: asyncio.Future())
    reader.on("#warning", lambda warning: codes.append(warning.code))

    await writer.emit("news", "one")
    await writer.emit("news", "two")
    await asyncio.sleep(2)

    assert codes == expected
