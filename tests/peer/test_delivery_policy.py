"""The vectors of outbox and feed, which web/tests/delivery-policy.test.js checks on srpnode.js."""

import asyncio

from srpnode import StalledError
from srpnode.peer.delivery.log import bookmark
from tests.peer.logs import fill
from tests.peer.policy import cases_of
from tests.support.base.coroutines import collect
from tests.support.clients.simulated import simulated

SETTINGS = {"history": {}, "missing": {"name": "another"}, "off": {"history": "off"}}


async def find_confirmation(room):
    await room.emit("news", b"0")
    try:
        await room.flush(20)
    except StalledError:
        return "nothing"
    return "log" if room.net.counters()["history_appended_bytes"] else "receipt"


@cases_of("outbox")
@simulated
async def test_the_outbox_follows_the_shared_policy(world, case):
    room = None

    for step in case["steps"]:
        if step == "restarts":
            await room.net.close()
            room = None
        else:
            await world.configure(**SETTINGS[step])
            world.cut()
        room = room or await world.join("writer")
        await asyncio.sleep(20)

    assert await find_confirmation(room) == case["confirmedBy"]


@cases_of("feed")
@simulated
async def test_the_feed_follows_the_shared_policy(world, case, monkeypatch):
    monkeypatch.setattr(bookmark, "LAG_MAX", 3)
    await fill(world, 8)
    room, called = await world.join("reader", ordered=case["ordered"]), []

    @room.on("news")
    async def work(message):
        called.append(int(message))
        if int(message) in case["stuck"]:
            await asyncio.Event().wait()

    await asyncio.sleep(5)
    await room.net.crash()
    room = await world.join("reader", ordered=case["ordered"])
    repeated = collect(room, "news")
    await room.once("#synced")

    assert (called, [int(each) for each in repeated]) == (case["called"], case["repeated"])
