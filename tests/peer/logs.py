"""Writes numbered events to a room's log, and reads them back."""

from tests.support.base.coroutines import collect


async def fill(world, count):
    writer = await world.join()
    await write(writer, numbers(count))
    await writer.net.close()


async def rest(world):
    """What the next start delivers."""
    room = await world.join("reader")
    news = collect(room, "news")
    await room.once("#synced")
    await room.net.close()
    return news


def numbers(*limits):
    return [b"%d" % number for number in range(*limits)]


async def write(room, values):
    for value in values:
        await room.emit("news", value)
    await room.flush()


async def logged(world):
    room = await world.join(ordered=True)
    news = collect(room, "news")
    await room.once("#synced", None)
    await room.net.close()
    return news
