"""The commands `srpnode expose` and `srpnode connect`: one byte stream for each TCP connection.

The host begins a stream with one line. It is empty if the port accepted, else it says why not.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import resource
import socket
from asyncio import StreamReader, StreamWriter
from collections import Counter
from typing import TYPE_CHECKING, cast

from srpnode import parse
from srpnode.cli import stdio
from srpnode.cli.client import command, token_of
from srpnode.cli.display import say, show_ticket
from srpnode.cli.splice import Splice, reset_on_close
from srpnode.errors import OperatorError
from srpnode.peer.errors import AccessError, NetworkError
from srpnode.peer.network import Network
from srpnode.peer.streams import Pair
from srpnode.peer.subcluster import Peer
from srpnode.transfer.protocol import explain
from srpnode.transfer.rendezvous import HOST_S, NOTICE_S, Guest, host, invite, started
from srpnode.transfer.ticket import Kind, issue_ticket, read_ticket

if TYPE_CHECKING:
    from srpnode.quic.transport import Stream

SERVER = "srpnode tcp 1"
CONNECTIONS_MAX = 2000  # of one listener; QUIC carries a few more, for streams that are closing


@command
async def expose(options: argparse.Namespace) -> int:
    """Connects each guest to the port, until it is interrupted."""

    async def serve(reader: StreamReader, writer: StreamWriter) -> None:
        cast("Stream", writer.transport).persist()
        try:
            tcp = await _open_loopback(options.port)
        except OSError as error:
            problem = f"cannot connect to the exposed port {options.port}: {explain(error)}"
            say(problem)
            writer.write(f"{problem}\n".encode())
            writer.close()
            return
        with tcp:
            writer.write(b"\n")
            await Splice((reader, writer), tcp).run()

    _raise_file_limit()
    ticket, keys = issue_ticket(Kind.CONNECT, options.via, options.key_file)
    async with started(ticket, options.timeout, say, keys, token_of(options)) as net:
        _report_guests(net)
        await host(net, ticket, {SERVER: serve})
        show_ticket(await invite(net, ticket, is_lasting=bool(options.key_file)))
        return await _report_outages(net)


@command
async def connect(options: argparse.Namespace) -> int:
    """Connects standard input and output, or each client of a listener, to the exposed port."""
    ticket = read_ticket(options.ticket, Kind.CONNECT)
    timeout_s = options.timeout or HOST_S
    async with started(ticket, options.timeout if options.listen else timeout_s, say) as net:
        guest = Guest(net, ticket)
        if options.listen:
            await _wait_for_host(guest, options.timeout)
            with contextlib.closing(await _listen(guest, options.listen, timeout_s)):
                print(f"listening on {parse.format_endpoint(*options.listen)}", flush=True)
                return await _report_outages(net)
        try:
            await stdio.splice(*await _open_tunnel(guest, timeout_s))
        except OSError as error:
            raise OperatorError(f"the connection broke: {explain(error)}") from None
    return 0


def _raise_file_limit() -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def _report_guests(net: Network) -> None:
    rooms: Counter[str] = Counter()  # by peer ID

    def add(peer: Peer) -> None:
        rooms[peer.peer_id] += 1
        if rooms[peer.peer_id] == 1:
            say(f"guest {peer.peer_id[:8]} joined")

    def remove(peer: Peer) -> None:
        rooms[peer.peer_id] -= 1
        if not rooms[peer.peer_id]:
            del rooms[peer.peer_id]
            say(f"guest {peer.peer_id[:8]} left")

    net.on("#join", add)
    net.on("#leave", remove)


async def _report_outages(net: Network) -> int:
    async for reason in net.events("#offline"):
        if not isinstance(reason, AccessError):  # that is reported as #error
            say("The node does not respond. Waiting for it.")
        while not net.online:
            await asyncio.sleep(1)
        say("The node responds again.")
    return 0


async def _open_loopback(port: int) -> socket.socket:
    try:
        return await _open_tcp(socket.AF_INET, ("127.0.0.1", port))
    except ConnectionRefusedError:
        with contextlib.suppress(OSError):
            return await _open_tcp(socket.AF_INET6, ("::1", port))
        raise


async def _open_tcp(family: int, endpoint: tuple[str, int]) -> socket.socket:
    tcp = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        await asyncio.get_running_loop().sock_connect(tcp, endpoint)
    except BaseException:
        tcp.close()
        raise
    return tcp


async def _wait_for_host(guest: Guest, timeout_s: float | None) -> None:
    try:
        await guest.find_host(timeout_s or NOTICE_S)
    except OperatorError as error:
        if timeout_s:
            raise
        say(f"Waiting for the other machine: {error}")
        await guest.find_host(None)


async def _open_tunnel(guest: Guest, timeout_s: float) -> Pair:
    reader, writer = await guest.dial(SERVER, timeout_s)
    cast("Stream", writer.transport).persist()
    if (line := await reader.readline()) != b"\n":
        writer.transport.abort()
        raise OperatorError(f"the other machine {line.decode(errors='replace').strip()}")
    return reader, writer


async def _listen(guest: Guest, endpoint: tuple[str, int], timeout_s: float) -> asyncio.Server:
    tasks: set[asyncio.Task[None]] = set()

    async def serve(tcp: socket.socket) -> None:
        with tcp:
            try:
                await Splice(await _open_tunnel(guest, timeout_s), tcp).run()
            except (OperatorError, NetworkError, ConnectionError) as error:
                say(str(error))

    class Acceptor(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            tcp = transport.get_extra_info("socket")
            reset_on_close(tcp)
            transport.close()  # before it reads anything; the duplicate keeps the connection
            if len(tasks) >= CONNECTIONS_MAX:
                say(f"{CONNECTIONS_MAX} connections are the limit: start another `srpnode connect`")
                return
            tasks.add(task := asyncio.create_task(serve(tcp.dup())))
            task.add_done_callback(tasks.discard)

    _raise_file_limit()
    try:
        loop = asyncio.get_running_loop()
        return await loop.create_server(Acceptor, *endpoint, backlog=CONNECTIONS_MAX)
    except OSError as error:
        where = parse.format_endpoint(*endpoint)
        raise OperatorError(f"cannot listen on {where}: {explain(error)}") from None
