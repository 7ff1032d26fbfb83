"""join() in the simulated world, which has the real log service and virtual time."""

import asyncio
import contextlib
from unittest import mock

import srpnode
from srpnode.peer import clock, wiring
from srpnode.rooms.server import Server

URL = "http://127.0.0.1:9"
SECRET = "a secret of enough length"
KEY = srpnode.Encryption.create_shared_key(SECRET)


async def connect(world, state=None, application="chat", **options):
    """The world has no nodes to wait for, and its service must use the virtual clock."""
    world.service._store.now_ms = lambda _: clock.wall_ms()
    with (
        mock.patch.object(wiring.Wiring, "wait_for_nodes"),
        mock.patch.object(Server, "wait_for_admission"),
    ):
        state = state and world.folder / state
        client = await srpnode.connect(URL, application, state=state, **options)

    async def close():
        with contextlib.suppress(srpnode.DeliveryError):
            await client.close(0)

    world.push_async_callback(close)
    world.clients.append(client.network)
    return client


async def join(world, state=None, secret=SECRET, **options):
    return (await connect(world, state, **options)).open(secret, owns_client=True)


async def crash(room):
    """Like kill -9: nothing more is saved."""
    state = room.client.network._parts.state
    state.is_closed = True
    state.db.close()
    await room.client.network.close(0)


async def send_all(room, name, values):
    return await asyncio.gather(*(room.send(name, value) for value in values))


async def consume_all(room, name, **how):
    """The data of the events up to the end of the log."""
    found = []
    await room.consume(name, lambda event: found.append(event.data), until="end", **how)
    return found


def collect(room, name, **how):
    found = []
    room.on(name, lambda event: found.append(event.data), **how)
    return found


def watch(room, name):
    seen = []
    room.on_value(name, lambda value: seen.append(value and value.data))
    return seen


def count_up(count):
    return (count or 0) + 1


async def expire(world):
    """Removes all events so far, as the retention does."""
    await asyncio.sleep(1)
    cluster_id = srpnode.Encryption.create_cluster_id("chat")
    await world.service._store.engine.trim(cluster_id, clock.wall_ms())
    await asyncio.sleep(1)


@contextlib.asynccontextmanager
async def outage(world):
    world.is_down = True
    world.cut()
    await asyncio.sleep(1)
    yield
    world.is_down = False
    await asyncio.sleep(10)


def delivered(world):
    """The number of records that the service has sent."""
    return world.service.status()["events"]["delivered"]
