"""Brings the host of a ticket and its guests together, in a cluster of their own."""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from srpnode.cli.client import Clock, opened
from srpnode.errors import OperatorError
from srpnode.peer.server import Handler
from srpnode.peer.streams import Pair
from srpnode.peer.subcluster import Peer, Subcluster
from srpnode.terminal import printable
from srpnode.transfer.ticket import Kind, Ticket, derive, fingerprint_of, issue_ticket

READY_S = 30.0
SERVERS = {Kind.RECEIVE: "srpnode files 1", Kind.CONNECT: "srpnode tcp 1"}
HOSTS = {Kind.RECEIVE: "srpnode send", Kind.CONNECT: "srpnode expose"}


def say(text: str) -> None:
    """Prints a remark to standard error. Standard output is for the ticket or the data."""
    try:
        print(printable(text), file=sys.stderr, flush=True)
    except BrokenPipeError:  # main() would end the command with status 0
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())


def explain(error: OSError) -> str:
    return os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)


@asynccontextmanager
async def joined(ticket: Ticket, timeout_s: float, **more: Any) -> AsyncIterator[Subcluster]:
    """Starts a peer in the ticket's subcluster. Raises OperatorError, NetworkError."""
    clock = Clock(timeout_s)
    cluster_id = derive("cluster", ticket.secret)
    async with opened(ticket.nodes, clock, cluster_id, metered=True, **more) as net:
        await net.ready(clock.left_s())
        yield await net.subcluster(derive("room", ticket.secret))


@asynccontextmanager
async def hosting(kind: Kind, options: argparse.Namespace, handler: Handler) -> AsyncIterator[None]:
    """Prints a ticket, and serves the streams of those who hold it."""
    ticket, keys = issue_ticket(kind, options.via, options.key_file)
    async with joined(ticket, READY_S, signing_keys=keys) as room:
        room.start_server(SERVERS[kind], handler)
        say(f"On the other machine, run `srpnode {kind.name.lower()}` with this ticket:")
        print(ticket, flush=True)
        yield


async def find_host(room: Subcluster, ticket: Ticket, other_than: Peer | None = None) -> Peer:
    """Waits for the host. After a crash it is listed twice for a while: the newer entry counts."""
    joins = room.events("#join")
    while True:
        hosts = [
            peer
            for peer in room.peers.values()
            if peer.reliable  # only a session proves the key
            if peer.public_key and fingerprint_of(peer.public_key) == ticket.fingerprint
        ]
        if hosts and hosts[-1] is not other_than:
            return hosts[-1]
        await anext(joins)


@asynccontextmanager
async def expecting_host(ticket: Ticket, timeout_s: float) -> AsyncIterator[None]:
    """Limits the wait for the host. Raises OperatorError."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            yield
            return
    raise OperatorError(
        f"nobody answered to this ticket within {timeout_s:g} s: check that "
        f"`{HOSTS[ticket.kind]}` is still running and that this is its latest ticket"
    )


async def dial(room: Subcluster, ticket: Ticket, timeout_s: float) -> Pair:
    """Opens a stream to the host, even if it is restarting. Raises OperatorError, NetworkError."""
    async with expecting_host(ticket, timeout_s):
        while True:
            host = await find_host(room, ticket)
            opening = asyncio.create_task(
                host.open_connection(SERVERS[ticket.kind], timeout_s=None)
            )
            restart = asyncio.create_task(find_host(room, ticket, other_than=host))
            try:
                await asyncio.wait([opening, restart], return_when=asyncio.FIRST_COMPLETED)
                if opening.done():
                    return opening.result()
            finally:
                opening.cancel()
                restart.cancel()
