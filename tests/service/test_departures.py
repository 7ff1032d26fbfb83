"""A request's handler ends by itself after its client has left. The server runs in the test."""

import asyncio
import gc
import weakref

import pytest
from aiohttp import web

from srpnode.config.schema import Config, Web
from srpnode.process.gateway import socket_path
from srpnode.process.journal import Journal
from srpnode.service.server import Server
from tests.support.base.coroutines import asynchronous
from tests.support.servers.tunnel import CLOSE, HANDSHAKE, header


async def read_to_end(reader, writer):
    await reader.read()
    writer.close()


@pytest.mark.parametrize("last_bytes", [b"", header(CLOSE, 0)], ids=["silently", "close frame"])
@asynchronous
async def test_the_garbage_collector_frees_a_tunnel_only_after_its_end(
    tmp_path, monkeypatch, last_bytes
):
    monkeypatch.chdir(tmp_path)  # the path of a Unix socket must be short
    config = Config(web=Web(status_file="web.json"))
    server = Server(config, Journal(config.log.level, config.log.addresses))
    handlers, statuses = weakref.WeakSet(), []

    async def handle(request):
        handlers.add(asyncio.current_task())
        response = await server.handle(request)
        statuses.append(response.status)
        return response

    factory = server.connections.factory(web.Server(handle))
    async with (
        await asyncio.start_unix_server(read_to_end, socket_path(config.web)),
        await asyncio.get_running_loop().create_server(factory, "127.0.0.1") as listener,
    ):
        reader, writer = await asyncio.open_connection(*listener.sockets[0].getsockname())
        writer.write(f"{HANDSHAKE}\r\n".encode())
        await reader.readuntil(b"\r\n\r\n")
        writer.write(last_bytes)
        writer.close()
        while handlers:
            gc.collect()
            await asyncio.sleep(0)
    assert statuses == [101]
