"""On a slow link, one request can take longer to arrive than a connection may be idle."""

import asyncio
import time
from types import SimpleNamespace

import pytest
from aiohttp import web

from srpnode.core import logwire
from srpnode.core.logwire import PART_BYTES
from srpnode.history.serving import connection, service
from srpnode.service.clients import Clients
from srpnode.service.connections import Connections, connection_of
from srpnode.service.counts import new_counts
from srpnode.service.memory import Memory
from srpnode.service.server import Server
from tests.support.servers.stage import staged, until
from tests.support.servers.tunnel import BINARY, header

pytestmark = pytest.mark.full


async def serve_route(stage):
    """Runs the HTTP service's route in this process, so that a test can move its clock."""
    history, counts = await stage.serve(), new_counts()
    clients = Clients(stage.config.http, stage.config.access, counts)
    table = Connections(clients, counts, Memory(10_000_000))

    async def handle(request):
        connection_of(request).admit(request)
        return await Server._serve_log(SimpleNamespace(history=history), request)

    factory = table.factory(web.Server(handle))
    listener = await asyncio.get_running_loop().create_server(factory, "127.0.0.1", 0)
    stage.callback(listener.close)
    history.url = f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
    return counts


async def upload_all_but_one_byte(room, record, counts):
    """Returns the function that sends the last byte. aiohttp sends only whole frames."""
    await room.ask("append", record[:PART_BYTES], size=len(record))
    keys = {"op": "append", "room": room.id.hex(), "size": len(record), "offset": PART_BYTES}
    message = logwire.encode(1000, keys, record[PART_BYTES:])
    frame = header(BINARY, len(message)) + message
    expected = counts["in_bytes"] + len(frame) - 1
    transport = room.client.socket._writer.transport
    transport.write(frame[:-1])
    await until(lambda: counts["in_bytes"] == expected)
    return lambda: transport.write(frame[-1:])


async def skip_time(monkeypatch, seconds, ending):
    """Until the service has ended a client's connection."""
    later = SimpleNamespace(time=time.time, monotonic=lambda: time.monotonic() + seconds)
    with monkeypatch.context() as patch:
        patch.setattr(service, "time", later)
        await until(ending.reader.done)


@staged
async def test_a_request_that_is_arriving_gets_more_time_but_not_forever(sqlite, monkeypatch):
    monkeypatch.setattr(service, "CHECK_S", 0.05)
    counts = await serve_route(sqlite)
    idle, room = await sqlite.connect(), await (await sqlite.connect()).open()
    record = room.make(70_000)
    waiting = asyncio.create_task(room.wait())
    await room.ask("ping")

    finish = await upload_all_but_one_byte(room, record, counts)
    await skip_time(monkeypatch, 2 * connection.IDLE_S, ending=idle)
    finish()
    await waiting

    assert await room.read_all() == [record]

    await upload_all_but_one_byte(room, room.make(70_000), counts)
    await skip_time(monkeypatch, connection.IDLE_S + connection.ARRIVAL_S, ending=room.client)
