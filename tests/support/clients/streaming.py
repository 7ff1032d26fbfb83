"""What tests do with byte streams in a Python peer, like web/tests/streaming.js."""

import asyncio
import os
from contextlib import suppress

from srpnode import StreamRefusedError

CHUNK_BYTES = 65_536
held = []


async def _copy(reader, writer):
    with suppress(ConnectionError):
        while data := await reader.read(CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
    writer.close()


async def _count(reader, writer):
    writer.write(b"%d" % len(await reader.read()))
    writer.close()


async def _throw(reader, _writer):
    await reader.read(1)
    raise ValueError("expected")


def _decline(_reader, writer):
    writer.write(b"no")
    writer.close()


async def _exchange(peer, name, data):
    reader, writer = await peer.open_connection(name)
    writer.write(data)
    writer.write_eof()
    response = await reader.read()
    writer.close()
    await writer.wait_closed()
    return response


async def serve(room):
    room.start_server("echo", _copy)
    room.start_server("count", _count)
    room.start_server("throws", _throw)
    room.start_server("declines", _decline)
    room.start_server("stalls", lambda *ends: held.append(ends))
    room.start_server("closed", _copy).close()


async def echo(peer, sizes):
    async def echoes(data):
        return await _exchange(peer, "echo", data) == data

    return await asyncio.gather(*(echoes(os.urandom(size)) for size in sizes))


async def upload(peer, size):
    return int(await _exchange(peer, "count", bytes(size)))


async def failure(peer, name):
    try:
        await _exchange(peer, name, b"?")
    except StreamRefusedError:
        return "StreamRefusedError"
    except ConnectionResetError:
        return "StreamResetError"
    return ""


async def declined(peer):
    reader, writer = await peer.open_connection("declines")
    response = await reader.read()
    writer.write(bytes(3_000_000))  # QUIC confirms what arrives just after the close
    writer.close()
    try:
        await writer.wait_closed()
    except BrokenPipeError:
        return response.decode()
    return "the write succeeded"


async def overtake(peer, size):
    _, writer = await peer.open_connection("stalls")
    writer.write(bytes(2 * size))
    uploaded = await upload(peer, size)
    is_waiting = writer.transport.get_write_buffer_size() > size // 2
    writer.transport.abort()
    return [uploaded, is_waiting]
