"""The commands `srpnode expose` and `srpnode connect`: one byte stream for each TCP connection.

The host begins a stream with one line. It is empty if the port accepted, else it says why not.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import socket
import struct
from asyncio import StreamReader, StreamWriter

from srpnode import parse
from srpnode.cli import stdio
from srpnode.cli.client import command
from srpnode.cli.rendezvous import (
    dial,
    expecting_host,
    explain,
    find_host,
    hosting,
    joined,
    say,
)
from srpnode.errors import OperatorError
from srpnode.peer.errors import NetworkError
from srpnode.peer.streams import Pair
from srpnode.peer.subcluster import Subcluster
from srpnode.transfer.ticket import Kind, Ticket, read_ticket

CHUNK_BYTES = 1 << 18
RESET_ON_CLOSE, FLUSH_ON_CLOSE = struct.pack("ii", 1, 0), struct.pack("ii", 0, 0)  # SO_LINGER


@command
async def expose(options: argparse.Namespace) -> int:
    """Connects each guest to the port, until it is interrupted."""

    async def serve(reader: StreamReader, writer: StreamWriter) -> None:
        try:
            local = await _open_loopback(options.port)
        except OSError as error:
            problem = f"cannot connect to the exposed port {options.port}: {explain(error)}"
            say(problem)
            writer.write(f"{problem}\n".encode())
            writer.close()
            return
        writer.write(b"\n")
        await _splice((reader, writer), local)

    async with hosting(Kind.CONNECT, options, serve):
        return await asyncio.Future[int]()


@command
async def connect(options: argparse.Namespace) -> int:
    """Connects standard input and output, or each client of a listener, to the exposed port."""
    ticket = read_ticket(options.ticket, Kind.CONNECT)
    async with joined(ticket, options.timeout) as room:
        if options.listen:
            return await _listen(room, ticket, options)
        try:
            await stdio.splice(*await _open_tunnel(room, ticket, options.timeout))
        except OSError as error:
            raise OperatorError(f"the connection broke: {explain(error)}") from None
    return 0


async def _open_loopback(port: int) -> Pair:
    try:
        return await asyncio.open_connection("127.0.0.1", port)
    except ConnectionRefusedError:
        with contextlib.suppress(OSError):
            return await asyncio.open_connection("::1", port)
        raise


async def _open_tunnel(room: Subcluster, ticket: Ticket, timeout_s: float) -> Pair:
    reader, writer = await dial(room, ticket, timeout_s)
    if (line := await reader.readline()) != b"\n":
        writer.transport.abort()
        raise OperatorError(f"the other machine {line.decode(errors='replace').strip()}")
    return reader, writer


async def _listen(room: Subcluster, ticket: Ticket, options: argparse.Namespace) -> int:
    async def serve(reader: StreamReader, writer: StreamWriter) -> None:
        try:
            await _splice(await _open_tunnel(room, ticket, options.timeout), (reader, writer))
        except (OperatorError, NetworkError, ConnectionError) as error:
            say(str(error))
            _reset(writer)

    async with expecting_host(ticket, options.timeout):
        await find_host(room, ticket)
    try:
        server = await asyncio.start_server(serve, *options.listen)
    except OSError as error:
        where = parse.format_endpoint(*options.listen)
        raise OperatorError(f"cannot listen on {where}: {explain(error)}") from None
    with contextlib.closing(server):
        print(f"listening on {parse.format_endpoint(*options.listen)}", flush=True)
        return await asyncio.Future[int]()


async def _splice(remote: Pair, local: Pair) -> None:
    """Copies both ways. Each side sees the other's half-close as EOF and its failure as a reset."""
    _set_linger(local[1], RESET_ON_CLOSE)  # or the kernel signals EOF if this process is killed
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(_copy(remote[0], local))
            group.create_task(_copy(local[0], remote))
        _set_linger(local[1], FLUSH_ON_CLOSE)
        remote[1].close()
        local[1].close()
    except* OSError as errors:
        say(f"a connection broke: {errors.exceptions[0]}")
    finally:
        for _, writer in (remote, local):
            if not writer.is_closing():
                _reset(writer)


async def _copy(reader: StreamReader, target: Pair) -> None:
    """Raises only if reading fails: a side that stops reading may still have a response to give."""
    response, writer = target
    while data := await reader.read(CHUNK_BYTES):
        try:
            writer.write(data)
            await writer.drain()
        except OSError:
            if response.exception():  # the other direction cannot notice while it waits to write
                raise
            return
    with contextlib.suppress(OSError):
        writer.write_eof()


def _set_linger(writer: StreamWriter, linger: bytes) -> None:
    if tcp := writer.get_extra_info("socket"):
        with contextlib.suppress(OSError):
            tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)


def _reset(writer: StreamWriter) -> None:
    _set_linger(writer, RESET_ON_CLOSE)
    writer.transport.abort()
