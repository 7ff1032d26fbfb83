"""Several callers of one room, in virtual time. web/tests/share.test.js has the same cases."""

import asyncio

import pytest

from srpnode import ClosedError
from tests.support.clients.simulated import simulated

KEY = bytes([7]) * 32


@simulated
async def test_a_room_lasts_until_its_last_share_is_left(world, caplog):
    net = (await world.join()).net
    first = (await net.subcluster(KEY)).share()

    with (await net.subcluster(KEY)).share() as second:
        first.leave()
        first.leave()
        assert second.room in net.subclusters.values()

    assert second.room not in net.subclusters.values()
    assert "room.share()" not in caplog.text


@simulated
async def test_a_share_removes_only_its_own_callback(world):
    net = (await world.join()).net
    heard = []

    async def hear(message):
        heard.append(message)

    first = (await net.subcluster(KEY)).share()
    first.on("said", hear)
    (await net.subcluster(KEY)).share().on("said", hear)
    other = await (await world.join()).net.subcluster(KEY)

    first.leave()
    await other.emit("said", "hello")
    await asyncio.sleep(10)

    assert heard == [b"hello"]


@simulated
async def test_a_caller_without_a_share_keeps_the_room(world):
    net = (await world.join()).net
    room = await net.subcluster(KEY)

    (await net.subcluster(KEY)).share().leave()

    assert room in net.subclusters.values()


@simulated
async def test_joining_twice_and_leaving_once_ends_the_one_room_with_a_warning(world, caplog):
    net = (await world.join()).net
    room = await net.subcluster(KEY)
    assert await net.subcluster(KEY) is room

    room.leave()

    assert room not in net.subclusters.values()
    assert "room.share()" in caplog.text


@simulated
async def test_a_room_that_was_left_gives_no_share(world):
    room = await (await world.join()).net.subcluster(KEY)
    room.share().leave()

    with pytest.raises(ClosedError, match="again for each share"):
        room.share()
