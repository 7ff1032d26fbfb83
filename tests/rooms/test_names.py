"""A reader downloads only the names that it asks for, although readers share one `follow`."""

import asyncio

import pytest

from srpnode.core.logwire import NAMES_MAX
from tests.rooms.virtual import KEY, collect, consume_all, delivered, join, send_all
from tests.support.clients.simulated import simulated


@simulated
async def test_a_position_passes_other_names_without_their_download(world):
    room = await join(world)
    found, cursors = [], []
    work = room.consume("command", found.append, after="now", on_cursor=cursors.append)
    consuming = asyncio.create_task(work)
    await asyncio.sleep(1)

    command = await room.send("command")
    sensor = await join(world)
    readings = [await sensor.send("reading") for _ in range(10)]
    await asyncio.sleep(11)

    assert await consume_all(room, "command", after=command.cursor) == []
    assert (found, cursors, delivered(world)) == ([command], [readings[-1].cursor], 1)
    consuming.cancel()


@simulated
async def test_the_names_of_a_removed_reader_stop(world):
    room = await join(world)
    commands = collect(room, "command")
    remove = room.on("reading", repr)
    await asyncio.sleep(1)
    remove()
    await room.send("reading")
    await asyncio.sleep(1)

    await send_all(room, "reading", range(10))
    await room.send("command", 1)
    await asyncio.sleep(1)

    assert (commands, delivered(world)) == ([1], 2)


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(each, marks=pytest.mark.long) for each in range(1, 20))]
)
@simulated
async def test_readers_of_different_names_come_and_go_and_miss_nothing(world, seed):
    writer, room = await join(world), await join(world)
    dice = world.random
    names = dice.choices("abcde", k=100)
    many = [str(number) for number in range(NAMES_MAX + 1)]
    found, sends, lower = {}, [], []

    for number, name in enumerate(names):
        sends.append(asyncio.create_task(writer.send(name, number)))
        await asyncio.sleep(0.05 * dice.random())
        if number % 25 == 0:
            new = "abcd"[len(found)]
            found[new] = collect(room, new, after="start")
        if number % 20 == 5:
            remove = room.on(dice.choice(["e", many, many[1:]]), repr, after="start")
            asyncio.get_running_loop().call_later(0.4 * dice.random(), remove)
        if number == 60 and seed % 2:
            world.cut()
        if number == 90:
            subcluster = await room.client.network.subcluster(KEY, presence=False)
            subcluster.on("e", lambda message: lower.append(message.json()))
    await asyncio.sleep(3)

    expected = {name: [i for i, each in enumerate(names) if each == name] for name in "abcde"}
    assert found | {"e": lower} == expected
