"""Stands between each TCP socket and aiohttp: counts bytes, and bounds time and memory.

aiohttp has no deadline for a request, and version 3.8 buffers a whole WebSocket frame before it
checks the size. A connection carries one request, because a proxy would reuse it for other clients.
"""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, cast

from aiohttp import web

from srpnode.service.clients import Address, Clients, read_address
from srpnode.service.counts import RefusedError

REQUEST_S = 10.0
STALLED_S = 30.0
REQUEST_BYTES = 32_768
WAITING_MAX = 1_024  # connections that are not admitted: to be refused, or from a proxy

_read_buffer = memoryview(bytearray(65_536))  # shared: each read is copied out at once


class Connections:
    """The open connections."""

    def __init__(self, clients: Clients, counts: Counter[str]) -> None:
        self.clients = clients
        self.counts = counts
        self.open: set[Connection] = set()
        self.waiting: dict[Connection, None] = {}  # not admitted, oldest first
        self.timed: set[Connection] = set()  # have a deadline

    def factory(self, server: Callable[[], asyncio.Protocol]) -> Callable[[], "Connection"]:
        """The protocol factory for an aiohttp server."""
        return lambda: Connection(server(), self)

    def expire(self, now_s: float) -> None:
        """Ends the connections that are past their deadline."""
        for connection in list(self.timed):
            connection.check_deadline(now_s)

    def end_denied(self) -> None:
        """Applies changed access rules."""
        for connection in list(self.open):
            if connection.client and not self.clients.is_allowed(connection.client):
                connection.drop("denied")


class Connection(asyncio.BufferedProtocol):
    """The protocol of one socket, and the transport that aiohttp sees."""

    def __init__(self, handler: asyncio.Protocol, table: Connections) -> None:
        self.client: Address | None = None  # once it is admitted
        self.is_untrusted_proxy = False  # the client sent X-Forwarded-For
        self.credit_bytes = REQUEST_BYTES  # may arrive before a request or message is complete
        self.counts = table.counts
        self._handler = handler
        self._table = table
        self._has_request = False
        self._deadline_s = time.monotonic() + REQUEST_S
        self._unsent_bytes = 0

    def admit(self, request: web.BaseRequest) -> None:
        """Sets `client`. Raises RefusedError."""
        self._has_request = True
        self._table.timed.discard(self)
        client, self.is_untrusted_proxy = self._table.clients.identify(self._source, request)
        if self.client is None:
            self._admit(client)

    def _admit(self, client: Address) -> None:
        self._table.clients.admit(client)
        self._table.waiting.pop(self, None)
        self.client = client

    def check_deadline(self, now_s: float) -> None:
        """A slow reader gets more time as long as it makes progress."""
        unsent_bytes = self._transport.get_write_buffer_size()
        if unsent_bytes < self._unsent_bytes:
            self._deadline_s = now_s + STALLED_S
        self._unsent_bytes = unsent_bytes
        if self._has_request and not unsent_bytes:
            self._table.timed.discard(self)
        elif now_s >= self._deadline_s:
            self.drop("stalled" if self._has_request else "timeout")

    def drop(self, reason: str) -> None:
        """Closes at once, and counts the reason."""
        self.counts[f"drop_{reason}"] += 1
        self._table.waiting.pop(self, None)
        self._transport.abort()

    # The protocol.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        table = self._table
        self._transport = cast(asyncio.Transport, transport)
        self._source = read_address(transport.get_extra_info("peername")[0])
        self.counts["accepted"] += 1
        table.open.add(self)
        table.timed.add(self)
        table.waiting[self] = None
        if not table.clients.is_proxy(self._source):
            with contextlib.suppress(RefusedError):  # the response to its request says why
                self._admit(self._source)
        if len(table.waiting) > WAITING_MAX:
            next(iter(table.waiting)).drop("connection_limit")
        self._handler.connection_made(cast(asyncio.Transport, self))

    def connection_lost(self, exc: Exception | None) -> None:
        self._table.open.discard(self)
        self._table.timed.discard(self)
        self._table.waiting.pop(self, None)
        if self.client:
            self._table.clients.release(self.client)
        self._handler.connection_lost(exc)

    def get_buffer(self, sizehint: int) -> memoryview:
        return _read_buffer

    def buffer_updated(self, nbytes: int) -> None:
        self.counts["in_bytes"] += nbytes
        self.credit_bytes -= nbytes
        if self.credit_bytes < 0:
            self.drop("oversized")
        else:
            self._handler.data_received(bytes(_read_buffer[:nbytes]))

    def pause_writing(self) -> None:
        self._handler.pause_writing()

    def resume_writing(self) -> None:
        self._deadline_s = time.monotonic() + STALLED_S
        self._handler.resume_writing()

    # The transport.

    def write(self, data: bytes) -> None:
        """Starts the deadline if the kernel does not take everything."""
        self.counts["out_bytes"] += len(data)
        self._transport.write(data)
        if self._transport.get_write_buffer_size() and self not in self._table.timed:
            self._deadline_s = time.monotonic() + STALLED_S
            self._table.timed.add(self)

    def writelines(self, parts: Iterable[bytes]) -> None:
        self.write(b"".join(parts))

    def is_closing(self) -> bool:
        return self._transport.is_closing()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


def connection_of(request: web.BaseRequest) -> Connection:
    """Raises ConnectionResetError if the client has left."""
    if request.transport is None:
        raise ConnectionResetError
    return cast(Connection, request.transport)


def client_of(request: web.BaseRequest) -> Address:
    """The real address behind an admitted request."""
    client = connection_of(request).client
    assert client
    return client
