"""Habits from other libraries work or name their remedy, and tools still see the plain API."""

import asyncio
import inspect
import pickle
import pydoc
from unittest import mock

import pytest

import srpnode
from srpnode import sync
from tests.rooms.virtual import join
from tests.support.clients.simulated import simulated


@simulated
async def test_a_with_statement_without_await_names_the_remedy(world):
    client, secret = (await join(world)).client, srpnode.create_secret()

    for opening in (srpnode.join("", "", secret), srpnode.connect("", ""), client.join(secret)):
        with pytest.raises(TypeError, match=r"async with await (join|connect)\("):
            async with opening:
                pass
    with pytest.raises(TypeError, match=r"srpnode\.sync"), srpnode.join("", "", secret):
        pass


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
    assert asyncio.iscoroutinefunction(mock.create_autospec(function))
    assert pickle.loads(pickle.dumps(function)) is function


@simulated
async def test_set_presence_may_be_awaited(world):
    room = await join(world)

    assert await room.set_presence("typing") is None


@pytest.mark.parametrize("kind", [srpnode.Room, sync.Room])
@pytest.mark.parametrize("name", ["on", "on_broadcast", "handle"])
def test_a_decorator_names_the_call(kind, name):
    with pytest.raises(TypeError, match=rf"call room.{name}\(name, function\)"):
        getattr(kind, name)(mock.Mock(), "said")


@simulated
async def test_timeout_names_timeout_s(world):
    room = await join(world)

    for call in (room.send, room.call, room.client.close, srpnode.connect):
        with pytest.raises(TypeError, match="timeout_s"):
            await call("", "", timeout=1)
    for call in (sync.Room.flush, sync.Client.close):
        with pytest.raises(TypeError, match="timeout_s"):
            call(mock.Mock(), timeout=1)
