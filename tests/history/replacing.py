"""Helpers for tests of a room whose owner replaces its record."""

import asyncio
import threading

from srpnode import Encryption
from srpnode.core.logwire import VALUE_EVENT
from srpnode.history.engines.nats.jetstream import JetStreamEngine
from srpnode.history.engines.sqlite import SqliteEngine
from srpnode.peer.wire.packing import hash_name

OWNER = Encryption.create_key_pair("owner")


async def enter(stage, signer=OWNER):
    """The test's room, at a new service."""
    await stage.serve()
    client = await stage.connect()
    return await client.open_owned("writer", OWNER.public_key, stage.room_name, signer)


async def open_value(client, name):
    """A room that its own key owns, as that of a value."""
    keys = Encryption.create_key_pair(name)
    return await client.open_owned("writer", keys.public_key, name, keys)


def make_version(room, size=500):
    return room.make(size, hash_name(VALUE_EVENT))


async def replace(room, record, cursor, **keys):
    return (await room.ask("replace", record, replaces=cursor, **keys)).header["cursor"]


def interrupt(monkeypatch, stage, room, method, client):
    """Runs a client each time before a command, which has its own thread, calls the engine."""
    engine = JetStreamEngine if stage.history else SqliteEngine
    original = getattr(engine, method)
    loop = asyncio.get_running_loop()
    thread = threading.current_thread()

    def call(self, target, *arguments, **options):
        if threading.current_thread() is not thread and target.id == room.id:
            asyncio.run_coroutine_threadsafe(client(), loop).result()
        return original(self, target, *arguments, **options)

    monkeypatch.setattr(engine, method, call)
