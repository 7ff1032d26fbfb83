"""A client that leaves is no failure of the service. The server runs in the test."""

import asyncio
import contextlib
import gc
import weakref

import pytest
from aiohttp import web

from srpnode.config.schema import Config, Web
from srpnode.process.gateway import socket_path
from srpnode.process.journal import Journal
from srpnode.service.server import Server
from tests.support.base.coroutines import asynchronous
from tests.support.servers.tunnel import HANDSHAKE


@pytest.fixture
def config(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # the path of a Unix socket must be short
    return Config(web=Web(status_file="web.json"))


async def read_to_end(reader, writer):
    with contextlib.closing(writer):
        await reader.read()


@contextlib.asynccontextmanager
async def requesting_tunnel(config, handle):
    """Yields the client's streams. `handle` gets the server and the request."""
    server = Server(config, Journal(config.log.level, config.log.addresses))
    factory = server.connections.factory(web.Server(lambda request: handle(server, request)))
    async with (
        await asyncio.start_unix_server(read_to_end, socket_path(config.web)),
        await asyncio.get_running_loop().create_server(factory, "127.0.0.1") as listener,
    ):
        reader, writer = await asyncio.open_connection(*listener.sockets[0].getsockname())
        with contextlib.closing(writer):
            writer.write(f"{HANDSHAKE}\r\n".encode())
            yield reader, writer


@asynchronous
async def test_the_garbage_collector_frees_a_tunnel_only_after_its_end(config):
    handlers, statuses = weakref.WeakSet(), []

    async def handle(server, request):
        handlers.add(asyncio.current_task())
        response = await server.handle(request)
        statuses.append(response.status)
        return response

    async with requesting_tunnel(config, handle) as (reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.close()
        while handlers:
            gc.collect()
            await asyncio.sleep(0)
    assert statuses == [101]


@asynchronous
async def test_a_client_may_leave_while_the_service_connects_to_the_gateway(config):
    outcomes = asyncio.Queue()

    async def handle(server, request):
        request.transport.abort()  # takes effect when the handler first waits
        try:
            outcomes.put_nowait(await server.handle(request))
        except Exception as error:
            outcomes.put_nowait(error)
        return web.Response()

    async with requesting_tunnel(config, handle):
        assert isinstance(await outcomes.get(), ConnectionResetError)
