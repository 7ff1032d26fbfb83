"""Slow and stalled clients. The server runs in the test, which tells it the time."""

import asyncio
import time

import pytest
from aiohttp import web

from srpnode.config.schema import Access, Http
from srpnode.service.clients import Clients
from srpnode.service.connections import REQUEST_S, STALLED_S, Connections, connection_of
from srpnode.service.counts import new_counts
from srpnode.service.files import CHUNK_BYTES, File
from srpnode.service.memory import Memory
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S

REQUEST = b"GET / HTTP/1.1\r\nHost: [::1]:3516\r\n\r\n"
BODY_BYTES = 20_000_000  # more than the kernel buffers


async def respond(request):
    connection_of(request).admit(request)
    response = web.Response(body=bytes(BODY_BYTES))
    response.force_close()
    return response


@pytest.mark.parametrize(
    ("sent", "limit_s", "counter"),
    [
        (b"", REQUEST_S, "drop_timeout"),
        (REQUEST[:-2], REQUEST_S, "drop_timeout"),
        (REQUEST, STALLED_S, "drop_stalled"),
    ],
)
def test_a_stalled_client_holds_up_nobody_and_is_closed(sent, limit_s, counter):
    async def scene():
        counts, started_s = new_counts(), time.monotonic()
        table = Connections(Clients(Http(), Access(), counts), counts, Memory(10 * BODY_BYTES))
        factory = table.factory(web.Server(respond))
        async with await asyncio.get_running_loop().create_server(factory, "127.0.0.1") as server:
            _, stalled = await asyncio.open_connection(*server.sockets[0].getsockname())
            stalled.write(sent)
            reader, other = await asyncio.open_connection(*server.sockets[0].getsockname())
            other.write(REQUEST)
            assert len(await reader.read()) > BODY_BYTES
            table.expire(started_s + limit_s - 1)
            assert counts[counter] == 0
            table.expire(time.monotonic() + limit_s)
            await asyncio.sleep(0)
            assert (counts[counter], table.open) == (1, set())
            stalled.close()
            other.close()

    asyncio.run(scene())


@asynchronous
async def test_a_stalled_client_holds_one_chunk_of_a_file_and_later_gets_all(tmp_path):
    (tmp_path / "big.js").write_bytes(bytes(BODY_BYTES))
    file, counts = File(tmp_path / "big.js"), new_counts()

    async def serve(request):
        response = file.respond(request)
        response.force_close()
        return response

    table = Connections(Clients(Http(), Access(), counts), counts, Memory(10 * BODY_BYTES))
    loop, factory = asyncio.get_running_loop(), table.factory(web.Server(serve))
    async with (
        asyncio.timeout(DEADLINE_S),
        await loop.create_server(factory, "127.0.0.1") as server,
    ):
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        writer.write(REQUEST)
        while not (held := sum(each.get_write_buffer_size() for each in table.open)):
            await asyncio.sleep(0.01)
        response = await reader.read()
        writer.close()

    assert held <= CHUNK_BYTES
    assert response.partition(b"\r\n\r\n")[2] == bytes(BODY_BYTES)
