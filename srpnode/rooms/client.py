"""join() and connect(): one peer, and the rooms that an application has joined through it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import cached_property
from typing import Self, Unpack

from srpnode import parse
from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.rooms import ROOMS_MAX
from srpnode.peer.delivery.state.spool import spooled_keys
from srpnode.peer.errors import (
    ClosedError,
    DeliveryError,
    HistoryError,
    Undelivered,
    UnreachableError,
)
from srpnode.peer.home import Home
from srpnode.peer.network import ClientNetwork, Network, start_when_free
from srpnode.rooms import keys, leaks
from srpnode.rooms.attachments.attachments import Attachments
from srpnode.rooms.awaitables import allows_async_with
from srpnode.rooms.options import ClientOptions, ServerOption, check_secrets, to_settings
from srpnode.rooms.room import TIMEOUT_S, Room, Timeout, close_after
from srpnode.rooms.server import Server
from srpnode.rooms.shared import SharedRoom
from srpnode.rooms.values.register import Setbacks

EXPLAIN_S = 0.5  # beyond the timeout, for a step to raise its own, more exact error
OFFLINE_REMEDY = " (to start while the server is away, pass start_offline=True)"


class Client:
    """One connection to a server, for many rooms. Made by connect(); an async context manager.

    id           its public key as text, which others see as Event.author
    application  the application's name
    """

    def __init__(
        self, net: ClientNetwork, application: str, server: Server, is_local_first: bool = False
    ) -> None:
        """Resumes the queued events of all rooms, joined or not. Raises StateError."""
        self.id = net.public_key.hex()
        self.application = application
        self._network = net
        self._context = net.parts.context
        self._server = server
        self._is_local_first = is_local_first
        self._attachments = Attachments(self._context, server)
        self._setbacks = Setbacks()
        self._home = Home()
        self._home.enter()
        self._rooms: dict[bytes, SharedRoom] = {}  # by shared key
        self._is_closing = False
        self._closed = asyncio.Event()
        leaks.open_clients.add(self)
        # The network cancels its tasks when it closes, and so does an event loop that ends.
        self._context.tasks.start("rooms", self._closed.wait).add_done_callback(self._abandon)
        if self._context.state:
            for shared_key in spooled_keys(self._context.state):
                self._add_room(shared_key)

    def __repr__(self) -> str:
        return f"<Client {self.id[:12]} of {self.application!r}>"

    @cached_property
    def network(self) -> Network:
        """The lower layer, for feeds, inboxes and byte streams. Reading it starts the peer."""
        self._network.start_peer()
        return self._network

    @allows_async_with
    async def join(self, secret: str, *, public: bool = False) -> Room:
        """Returns a new handle of the secret's room. All handles of a room are one member."""
        return self.open(secret, owns_client=False, is_public=public)

    def open(self, secret: str, *, owns_client: bool, is_public: bool = False) -> Room:
        """:meta private:"""
        if self._is_closing:
            raise ClosedError("this client is closed: connect again")
        self._home.check()
        shared_key = keys.room_key(secret)
        keys.check_length(secret, is_public)
        if shared_key not in self._rooms:
            keys.check_apart(shared_key, self._network.signing_keys)
            if len(self._rooms) >= ROOMS_MAX:
                raise HistoryError(f"{ROOMS_MAX} rooms are open: close() one first", "quota")
            self._add_room(shared_key)
        return Room(self, self._rooms[shared_key], self._attachments, self._home, owns_client)

    async def close(self, timeout_s: Timeout = TIMEOUT_S) -> None:
        """Closes all rooms, flushes them, and stops the client. It never waits for a handler.

        With `state`, unconfirmed events are sent at the next start. Without it, they are given up
        after the timeout or a refusal, which raises DeliveryError.
        """
        timeout_s = parse.seconds(timeout_s, "timeout_s")
        if self._closed.is_set():
            await self._network.close(0)
            return
        self._home.check()
        if self._is_closing:
            await self._closed.wait()
            return
        self._is_closing = True
        started_s = monotonic()
        rooms = tuple(self._rooms.values())
        for room in rooms:
            room.close_handles()
        async with _closed_on_error(self._network):
            draining = (room.drain(timeout_s) for room in rooms)
            await asyncio.gather(self._attachments.drain(timeout_s), *draining)
        lost = self._close_rooms()
        uses_network = "network" in vars(self)  # its listeners and streams get the whole timeout
        if timeout_s is not None and not uses_network:
            timeout_s = max(0.0, started_s + timeout_s - monotonic())
        try:
            await self._network.close(timeout_s)
        except DeliveryError as error:
            lost += error.undelivered
        finally:
            self._closed.set()
        if lost:
            raise DeliveryError(lost)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *raised: object) -> None:
        await close_after(self.close, raised[1])

    def _add_room(self, shared_key: bytes) -> None:
        rooms = self._rooms
        rooms[shared_key] = SharedRoom(
            self._network,
            self._context,
            self._server,
            self._setbacks,
            shared_key,
            lambda: rooms.pop(shared_key),
            self._is_local_first,
        )

    def _close_rooms(self) -> list[Undelivered]:
        return [lost for room in tuple(self._rooms.values()) for lost in room.close()]

    def _abandon(self, _: object) -> None:
        self._is_closing = True
        leaks.open_clients.discard(self)
        if lost := self._close_rooms():
            text = "%s. Await close() to wait for queued events, or pass `state` to keep them"
            logging.getLogger("srpnode").error(text, DeliveryError(lost))
        self._closed.set()


@allows_async_with
async def connect(
    server: ServerOption, application: str, **options: Unpack[ClientOptions]
) -> Client:
    """Makes a client for many rooms. It has the arguments and errors of join()."""
    settings = to_settings(server, application, options)
    timeout_s = float(settings["timeout_s"])
    # The setting of the network applies to each step, and the option to all of them together.
    deadline = asyncio.timeout(timeout_s + EXPLAIN_S if "timeout_s" in options else None)
    net = await start_when_free(ClientNetwork, settings)
    async with _closed_on_error(net):
        parts = net.parts
        contact = Server(application, parts.log, parts.access, parts.status)
        net.on("#ready", contact.announce)
        if not options.get("start_offline"):
            try:
                await _reach_server(net, contact, timeout_s, deadline)
            except UnreachableError as error:
                error.problem = str(error)
                error.args = (f"{error}{OFFLINE_REMEDY}",)
                raise
        return Client(net, application, contact, options.get("local_first", False))


async def _reach_server(
    net: ClientNetwork, contact: Server, timeout_s: float, deadline: asyncio.Timeout
) -> None:
    try:
        async with deadline:
            await net.wait_for_nodes(timeout_s)
            if not net.parts.state and not net.parts.lan:
                await contact.wait_for_admission(timeout_s)
    except TimeoutError:
        if not deadline.expired():
            raise
        suspect = "the token function" if net.access.is_awaited else "the URL and the network"
        cause = contact.log.problem or f"check {suspect}"
        raise UnreachableError(f"no connection within {timeout_s:g} s: {cause}") from None


@allows_async_with
async def join(
    server: ServerOption,
    application: str,
    secret: str,
    *,
    public: bool = False,
    **options: Unpack[ClientOptions],
) -> Room:
    """Makes a client with one room. srpnode.sync.join() is the same without asyncio.

    server       the server's URL, or a list of URLs
    application  its name, as in the server's configuration
    secret       selects the room, and lets its holders read and write; see create_secret()
    public       True: anybody may read and write, so the secret may have under 16 characters
    options      such as state, token, start_offline and timeout_s; see ClientOptions

    Without `state`, it raises UnreachableError or AccessError if the server is away or refuses the
    token. With `state` or `start_offline`, it returns at once, and `status` reports such problems.
    """
    check_secrets(secret, public, options)
    client = await connect(server, application, **options)
    async with _closed_on_error(client._network):
        return client.open(secret, owns_client=True, is_public=public)


@asynccontextmanager
async def _closed_on_error(net: Network) -> AsyncIterator[None]:
    try:
        yield
    except BaseException:
        await net.close(0)
        raise
