"""Events of a room without history that wait: for a node that is away, or for a slow listener."""

import asyncio

from srpnode.core import codec
from srpnode.peer.listening import iterator
from tests.peer.days import DAY, ENTRIES, HOUR, NODE_ADDRESS, live

OUTAGE_S = 2000  # a copy from a cache then has less than 5.5 hours left


def cut_off_node(days):
    """Members still reach each other. Returns the function that ends the outage."""
    carry = days.carry

    def carry_inside(data, source, to):
        if (source[0] == NODE_ADDRESS) == (to[0] == NODE_ADDRESS):
            carry(data, source, to)

    days.carry = carry_inside
    return lambda: setattr(days, "carry", carry)


def test_an_event_of_a_long_outage_gets_the_week_unless_it_has_a_ttl(tmp_path):
    async def test(days):
        await days.visit()
        rooms = [await days.join() for _ in range(2)]
        await asyncio.sleep(30)
        reconnect = cut_off_node(days)
        await rooms[0].emit("said", "lasting")
        await rooms[0].emit("said", "brief", ttl_s=6 * HOUR)
        await asyncio.sleep(OUTAGE_S)

        reconnect()
        await asyncio.sleep(400)
        for room in rooms:
            await room.net.close()
        await days.rest(DAY)

        bot = await days.visit()
        assert (bot.heard, bot.warnings) == ([b"lasting"], [])

    live(test, tmp_path)


def test_an_event_that_has_waited_for_a_node_s_address_gets_the_week(tmp_path):
    """It removes the core's nodes, because the simulation has no names that fail to resolve."""
    nodes = [(each["address"], each["port"], bytes.fromhex(each["peerId"])) for each in ENTRIES]

    async def test(days):
        await days.visit()
        sender = await days.join()
        core = sender.net._parts.core
        for node in nodes:
            core.remove_bootstrap(*node)
        await sender.emit("said", "lasting")
        await asyncio.sleep(OUTAGE_S)

        for node in nodes:
            core.add_bootstrap(*node)
        await sender.flush()
        await sender.net.close()
        await days.rest(DAY)

        assert (await days.visit()).heard == [b"lasting"]

    live(test, tmp_path)


def test_a_large_event_arrives_if_its_upload_resumes_days_later(tmp_path):
    def lose_the_end(data):
        is_late = data[4] == codec.PUBLISH and codec.decode(data)["index"] > 10
        return bytes(len(data)) if is_late else data

    async def test(days):
        await days.visit()
        sender = await days.join("sender")
        days.alter = lose_the_end
        await sender.emit("said", bytes(20_000))
        await asyncio.sleep(5)
        await sender.net.close(0)
        await days.rest(3 * DAY)
        days.alter = lambda data: data
        assert (await days.visit()).heard == []

        await days.visit("sender")

        (message,) = (await days.visit()).heard
        assert (message, message.verified) == (bytes(20_000), True)

    live(test, tmp_path)


def test_a_slow_loop_gets_every_missed_event(tmp_path, monkeypatch):
    """The iterator's limit is lowered, because a thousand events would take seconds."""
    monkeypatch.setattr(iterator, "EVENTS_MAX", 8)

    async def test(days):
        await days.visit()
        await days.emit(*map(str, range(70)))
        await days.rest(DAY)
        bot = await days.join("bot")
        got = []

        async def work():
            async for message in bot.events("said"):
                got.append(int(message))
                await asyncio.sleep(1.5 * iterator.ABANDONED_S)

        worker = asyncio.create_task(work())
        await asyncio.sleep(60)
        await days.emit("70")
        await asyncio.sleep(1200)
        worker.cancel()

        assert sorted(got) == list(range(71))

    live(test, tmp_path)


def test_an_abandoned_loop_keeps_no_missed_event_from_other_listeners(tmp_path, monkeypatch):
    monkeypatch.setattr(iterator, "EVENTS_MAX", 8)
    monkeypatch.setattr(iterator, "STUCK_S", 60)

    async def test(days):
        await days.visit()
        await days.emit(*map(str, range(20)))
        await days.rest(DAY)
        bot = await days.join("bot")

        abandoned = bot.events("said")
        await anext(abandoned)
        await asyncio.sleep(90)

        assert len(bot.heard) == 20

    live(test, tmp_path)
