"""Habits from other libraries work, and tools still see the plain API."""

import asyncio
import inspect
import pickle
import pydoc
from unittest import mock

import pytest

import srpnode
from srpnode import sync
from srpnode.rooms import leaks
from tests.rooms.virtual import join, outage
from tests.support.clients.simulated import simulated


@simulated
async def test_async_with_needs_no_await_and_closes_the_room(world):
    client, secret = (await join(world)).client, srpnode.create_secret()

    async with client.join(secret) as room:
        await room.send("said")
    with pytest.raises(KeyError):
        async with client.join(secret) as failed:
            raise KeyError

    assert room.status.code == failed.status.code == "closed"


@simulated
async def test_join_is_still_a_coroutine_for_tasks(world):
    client, secret = (await join(world)).client, srpnode.create_secret()
    kept, cancelled = (asyncio.create_task(client.join(secret)) for _ in range(2))

    cancelled.cancel()

    assert (await kept).client is client
    with pytest.raises(asyncio.CancelledError):
        await cancelled


@pytest.mark.parametrize("function", [srpnode.join, srpnode.Client.join, srpnode.Room.send])
def test_tools_see_a_coroutine_function(function):
    text = pydoc.plain(pydoc.render_doc(function))

    assert f"async {function.__name__}(" in text
    assert "*arguments" not in text
    assert inspect.iscoroutinefunction(function)
    assert mock.create_autospec(function).await_count == 0  # only an async mock has that
    assert pickle.loads(pickle.dumps(function)) is function


@simulated
async def test_set_presence_may_be_awaited(world):
    room = await join(world)

    assert await room.set_presence("typing") is None


@pytest.mark.parametrize("name", ["mint", "NetworkError", "StillQueuedError", "CallError", "Event"])
def test_sync_has_the_errors_and_types_too(name):
    assert getattr(sync, name) is getattr(srpnode, name)


def test_sync_lacks_no_name_of_the_rooms():
    names = {name for part in srpnode._ROOM_PARTS.values() for name in part}

    assert names - vars(sync).keys() == set()


@simulated
async def test_the_timeout_of_close_covers_both_layers(world):
    """The world has no members, so a lower-layer event stands in for an unconfirmed broadcast."""
    room = await join(world)
    lower = await vars(room.client).pop("network").subcluster(shared_key=bytes(range(32)))
    now = asyncio.get_running_loop().time
    async with outage(world):
        await lower.emit("said", "unconfirmed")
        with pytest.raises(srpnode.StillQueuedError):
            await room.send("said", timeout_s=0)
        started_s = now()

        with pytest.raises(srpnode.DeliveryError):
            await room.close(2)

        assert now() - started_s == pytest.approx(2, abs=0.1)


@simulated
async def test_queue_without_a_state_raises_the_error_of_either_language(world):
    room = await join(world)

    with pytest.raises(srpnode.StateError, match="needs a state"):
        await room.queue("said")


@pytest.mark.parametrize(("closes", "warnings"), [(True, 0), (False, 1)])
@simulated
async def test_clients_that_pile_up_get_one_warning(world, caplog, monkeypatch, closes, warnings):
    monkeypatch.setattr(leaks, "open_clients", leaks.OpenClients())
    monkeypatch.setattr(leaks, "SUSPICIOUS_CLIENTS", 3)

    for _ in range(5):
        room = await join(world)
        if closes:
            await room.close()

    assert caplog.text.count("clients are open") == warnings
