"""The daily limit of an address makes events wait. It deletes none, and keeps their order."""

import pytest

from srpnode.core.logwire import LogError
from tests.history.requests import send
from tests.support.servers.stage import refusal, staged

DAY_S = 86_400


async def use_up(stage, left_bytes):
    """A room whose address has so much left of a daily limit of about 10 000 bytes."""
    room = await stage.room()
    neighbour = await (await stage.connect()).open(stage.room_name + "2")
    record = neighbour.make(8_000)
    await stage.service.reload(stage.configure(history_source_bytes=len(record) + left_bytes))
    await neighbour.append(record)
    return room


@staged
async def test_an_event_is_told_to_wait_and_is_stored_when_the_limit_allows_it(stage):
    room = await use_up(stage, 100)
    record = room.make()

    with pytest.raises(LogError, match="history_source_bytes") as caught:
        await room.append(record)
    await stage.service.reload(stage.configure(history_source_bytes=20_000))
    await room.append(record)

    header = caught.value.header
    assert (header["error"], header["limit"]) == ("busy", "history_source_bytes")
    assert 0 < header["retry_s"] <= DAY_S * len(record) / 8_000
    assert await room.read_all() == [record]


@staged
async def test_a_small_event_does_not_overtake_one_that_waits(stage):
    room = await use_up(stage, 2_000)

    first_id, first = await send(room, room.make(4_000))
    _, second = await send(room, room.make(100), first_id)

    assert (await first, await second) == ("busy", "busy")
    assert await room.read_all() == []


@staged
async def test_an_event_that_can_never_fit_is_refused(sqlite):
    room = await use_up(sqlite, 100)
    assert await refusal(room.append(room.make(20_000))) == "quota"
