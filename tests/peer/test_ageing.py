"""What a client remembers is bounded, can be removed, and expires."""

import asyncio
import os
import sqlite3
from contextlib import closing

import pytest

from srpnode import StateError, remove_state
from srpnode.peer.delivery.reading import ledger
from srpnode.peer.delivery.state import room_state, state
from tests.peer.logs import fill, numbers, rest, write
from tests.support.base.coroutines import collect
from tests.support.clients.simulated import KEY, simulated

DAY_S = 86_400


def select(world, query):
    """No API shows what is stored."""
    with closing(sqlite3.connect(world.folder / "reader/state.sqlite")) as database:
        return database.execute(query).fetchall()


@simulated
async def test_stored_ids_are_compact_and_bounded(world, monkeypatch):
    monkeypatch.setattr(ledger, "GENERATION_MAX", 50)
    monkeypatch.setattr(room_state, "MERGE_ROWS", 7)
    await fill(world, 180)

    assert await rest(world) == numbers(180)

    assert select(world, "SELECT length(ids) FROM ids ORDER BY generation") == [(400,), (240,)]


@pytest.mark.parametrize("unfinished", [None, b"3"])
@simulated
async def test_a_gap_repeats_forgotten_events_only_from_an_unfinished_one(
    world, monkeypatch, unfinished
):
    monkeypatch.setattr(ledger, "GENERATION_MAX", 5)
    writer = await world.join()
    for value in numbers(22):
        await write(writer, [value])
        await asyncio.sleep(1)
    room = await world.join("reader")
    room.on("news", lambda message: asyncio.Event().wait() if message == unfinished else None)
    await room.once("#synced")
    await room.net.close(1)
    with closing(state.State(world.folder / "reader")) as stored:  # as after a restore
        stored.open_room(writer.subcluster_id).note_position(room_state.Position("99-" + "0" * 16))
    await write(writer, [b"new"])

    news = await rest(world)
    assert (news[0], news[-1]) == (unfinished or b"new", b"new")
    assert world.clients[-1].counters()["drop_history_replay"] == (3 if unfinished else 15)


@simulated
async def test_all_rooms_share_one_memory_budget(world):
    room = await world.join(options={"memory_bytes": "1MB", "history": False})
    quiet = await room.net.subcluster(os.urandom(32))
    await write(quiet, [b"kept"])

    await write(room, [bytes(800)] * 300)

    assert room.net.counters()["memory_bytes"] <= 1_000_000
    assert 100 < len(room.history()) < 300
    assert quiet.history() == [b"kept"]
    room.leave()
    quiet.leave()
    assert room.net.counters()["memory_bytes"] == 0


@simulated
async def test_a_forgotten_room_leaves_nothing_and_still_sends_its_events(world):
    await fill(world, 3)
    room = await world.join("reader")
    room.on("news", lambda message: asyncio.sleep(int(message)))
    await room.once("#synced")
    await room.emit("news", b"3")

    await room.net.forget(KEY)
    await room.net.close()

    assert select(world, "SELECT * FROM rooms UNION SELECT * FROM ids") == []
    assert (
        select(world, f"SELECT * FROM settings WHERE name GLOB '*{room.subcluster_id.hex()}'") == []
    )
    assert await rest(world) == numbers(4)


async def use_another_room(world, days):
    room = await world.join("reader", days * DAY_S, key=b"k" * 32)
    await room.net.close()


@pytest.mark.parametrize(
    ("days", "is_kept"),
    [(range(0, 400, 30), True), (range(0, 430, 30), False), ([-20_000, 0] * 15, True)],
    ids=["a year", "longer", "wrong clocks"],
)
@simulated
async def test_an_unused_room_expires(world, days, is_kept):
    await fill(world, 1)
    await rest(world)

    for day in days:
        await use_another_room(world, day)

    assert await rest(world) == ([] if is_kept else [b"0"])


@simulated
async def test_a_state_is_removed_only_when_no_peer_uses_it(world):
    room, folder = await world.join("reader"), world.folder / "reader"
    with pytest.raises(StateError, match="in use"):
        remove_state(folder)
    await room.net.close()

    remove_state(folder)
    remove_state(folder)

    assert not folder.exists()


@simulated
async def test_event_names_are_forgotten_with_their_listeners(world):
    """Only the table shows that."""
    room = await world.join()
    news = collect(room, "news")
    for number in range(1000):
        room.events(f"response {number}")
        room.off(f"request {number}", room.on(f"request {number}", print))
    await fill(world, 1)
    await asyncio.sleep(1)

    assert len(room._listeners._names) < 100
    assert news == [b"0"]
