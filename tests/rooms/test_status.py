"""A room that cannot work says why. The simulated world has history, but no node."""

import asyncio
from unittest import mock

import pytest

from srpnode import CallError, HistoryError, NetworkError, StalledError, create_secret, mint
from srpnode.core import tokens
from srpnode.history.engine import EngineError
from srpnode.history.engines.sqlite import SqliteEngine
from srpnode.peer.delivery.log.connection import Connection
from srpnode.peer.tasks import Tasks
from srpnode.rooms.members import members
from tests.rooms.virtual import connect, join, outage
from tests.support.clients.simulated import simulated

SOMEBODY = "a" * 64


@simulated
async def test_a_room_with_events_stays_ok_and_says_why_members_fail(world, caplog):
    room, seen = await join(world), []
    await room.send("said")
    room.on_status(seen.append)

    room.set_presence("here")
    await asyncio.sleep(60)

    assert [(each.code, bool(each.members_problem)) for each in seen] == [
        ("online", False),
        ("online", True),
    ]
    assert caplog.text.count(room.status.members_problem) == 1


@simulated
async def test_a_room_of_members_alone_reports_a_lasting_failure(world, caplog):
    room = await join(world)
    room.set_presence("here")

    await asyncio.sleep(5)
    assert room.status.ok
    await asyncio.sleep(10)

    assert (room.status.ok, room.status.code) == (False, "offline")
    assert caplog.text.count(room.status.message) == 1


@simulated
async def test_errors_name_our_own_failure(world):
    room = await join(world)

    with pytest.raises(CallError, match="This client cannot find members") as raised:
        await room.call(SOMEBODY, "echo")
    with pytest.raises(StalledError, match="firewall"):
        await room.members()
    with pytest.raises(StalledError, match="firewall"):
        await room.broadcast("news")

    assert raised.value.code == "not_found"


@simulated
async def test_each_outage_and_its_end_are_logged_once_for_all_rooms(world, caplog):
    client = await connect(world)
    for _ in range(3):
        await (await client.join(create_secret())).send("said")

    for _ in range(2):
        async with outage(world):
            pass

    assert [line.split()[0] for line in caplog.messages] == ["room", "online"] * 2


@simulated
async def test_the_error_of_one_room_too_many_has_the_words_of_rooms(world, monkeypatch):
    monkeypatch.setattr(members, "ROOMS_MAX", 1)
    first = await join(world)
    second = await first.client.join(create_secret())
    first.set_presence("here")

    with pytest.raises(NetworkError, match="presence, broadcasts or calls in at most 256 rooms"):
        second.set_presence("here")


@simulated
async def test_only_the_first_refusal_after_an_outage_asks_for_a_token_at_once(world):
    """The world runs no renewals and checks no tokens, so the test plays both parts."""
    fetch_token = mock.Mock(side_effect=OSError("offline"))
    access = (await connect(world, token=fetch_token)).network.access
    renewals = asyncio.create_task(access.run(mock.Mock(), Tasks()))
    await asyncio.sleep(70)
    fetch_token.reset_mock()

    for _ in range(5):
        access.note_history(refuses_token=True)
        await asyncio.sleep(0.1)

    assert fetch_token.call_count == 1
    renewals.cancel()


@pytest.mark.parametrize("after", ["now", "start"])
@simulated
async def test_a_reader_that_keeps_failing_is_reported_until_it_is_removed(
    world, after, monkeypatch
):
    room = await join(world)
    await room.send("said")
    await asyncio.sleep(600)
    monkeypatch.setattr(SqliteEngine, "read", mock.AsyncMock(side_effect=EngineError("disk")))

    remove = room.on("said", print, after=after)
    await asyncio.sleep(15)
    assert room.status.code == "offline"
    remove()
    await asyncio.sleep(15)

    assert room.status.ok


@simulated
async def test_a_new_token_is_shown_to_history_without_a_pause(world):
    """The test plays the renewal and the refusal, as above."""
    refusal = HistoryError("the token has expired", "denied")
    with mock.patch.object(Connection, "greet", side_effect=refusal) as greet:
        room = await join(world)
        while greet.call_count < 20:
            await asyncio.sleep(0.1)
    access = room.client.network.access
    assert room.status.code == "denied"

    access.token = tokens.read(mint(bytes(32), "ann"))
    access.announce()
    await asyncio.sleep(1)

    assert room.status.ok
