"""The blocking twins of srpnode.Client, join() and connect(). They follow exits and forks."""

from __future__ import annotations

import asyncio
import atexit
import logging
import os
from collections.abc import Iterator
from typing import Self, Unpack

from srpnode.peer.crypto import Encryption
from srpnode.peer.errors import StateError
from srpnode.rooms import client as asynchronous
from srpnode.rooms import keys
from srpnode.rooms.blocking import background, logs
from srpnode.rooms.blocking.callbacks import forget_running_callback, in_thread
from srpnode.rooms.blocking.room import Room
from srpnode.rooms.blocking.twin import Twin
from srpnode.rooms.options import ClientOptions, ServerOption, check_secrets, to_settings
from srpnode.rooms.room import TIMEOUT_S, Timeout, close_after
from srpnode.rooms.room import Room as AsyncRoom

FORKED = (
    "this client's state belongs to the process that it was forked from: leave `state` out, or "
    "join after the fork, with a folder for each process. uWSGI needs --lazy-apps for that"
)

_open_clients: set[Client] = set()


class Client:
    """Has the calls of srpnode.Client without `await`, for any thread. It is a context manager.

    It has no `network`, because the lower layer needs asyncio.
    """

    def __init__(self, server: ServerOption, application: str, options: ClientOptions) -> None:
        if callable(token := options.get("token")):
            options["token"] = in_thread(token, "token")
        if isinstance(server, Iterator):  # a forked child reads it again
            server = list(server)
        settings = to_settings(server, application, options)
        self.application = application
        self._server = server
        self._options = options
        self._process = os.getpid()
        self._rooms: set[Room] = set()
        self._twin = Twin(self._connect)
        self._contact_s = 0.0 if options.get("start_offline") else float(settings["timeout_s"])
        if not self._is_deferred():
            background.run(self._twin.get)
        _open_clients.add(self)

    def __repr__(self) -> str:
        return f"<Client of {self.application!r}>"

    @property
    def id(self) -> str:
        """Its public key as text, which others see as Event.author."""
        made = background.started() and self._twin.made
        return (made or background.run(self._twin.get)).id

    def join(self, secret: str, *, public: bool = False) -> Room:
        """Returns a new handle of the secret's room. All handles of a room are one member."""
        return self._open(secret, public, owns_client=False)

    def close(self, timeout_s: Timeout = TIMEOUT_S) -> None:
        """Closes all rooms, flushes them, and stops the client. The program's exit does so too."""
        background.run(lambda: self._close(timeout_s))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        background.run(lambda: close_after(self._close, raised[1]), logs.END_S)

    def _open(self, secret: str, is_public: bool, owns_client: bool) -> Room:
        async def join() -> AsyncRoom:
            client = await self._twin.get()
            return client.open(secret, owns_client=owns_client, is_public=is_public)

        async def on_close(room: Room, timeout_s: Timeout) -> None:
            self._rooms.discard(room)
            if owns_client:
                await self._close(timeout_s)

        cluster_id = Encryption.create_cluster_id(self.application)
        room_id = Encryption.create_key_pair(keys.room_key(secret)).public_key
        keys.check_length(secret, is_public)
        room = Room(self, keys.fingerprint(cluster_id, room_id), join, on_close)
        if not self._is_deferred():
            background.run(room._twin.get)
        self._rooms.add(room)
        return room

    def _is_deferred(self) -> bool:
        """Whether the first call starts the client, which spares uWSGI's master a thread."""
        may_wait = self._options.get("start_offline") and not self._options.get("state")
        return bool(may_wait) and background.is_before_uwsgi_fork()

    async def _connect(self) -> asynchronous.Client:
        options = self._options.copy()
        if os.getpid() != self._process:
            if options.get("state"):
                raise StateError(FORKED)
            options["start_offline"] = True  # each call waits for the server with its own timeout
        return await asynchronous.connect(self._server, self.application, **options)

    async def _close(self, timeout_s: Timeout) -> None:
        """The exit waits for a call that another thread has begun."""
        try:
            if client := await self._twin.retire():
                await client.close(timeout_s)
        finally:
            _open_clients.discard(self)


def connect(server: ServerOption, application: str, **options: Unpack[ClientOptions]) -> Client:
    """Makes a client for many rooms. It has the arguments and errors of join()."""
    return Client(server, application, options)


def join(
    server: ServerOption,
    application: str,
    secret: str,
    *,
    public: bool = False,
    **options: Unpack[ClientOptions],
) -> Room:
    """Makes a client with one room, whose calls block and work from any thread.

    server       the server's URL, or a list of URLs
    application  its name, as in the server's configuration
    secret       selects the room, and lets its holders read and write; see create_secret()
    public       True: anybody may read and write, so the secret may have under 16 characters
    options      such as state, token, start_offline and timeout_s; see ClientOptions

    It raises UnreachableError or AccessError if the server is away or refuses the token. With
    `state` or `start_offline`, it returns at once, and `status` reports such problems.
    Join once and keep the room: it closes with a `with` statement, close() or the program's exit.
    """
    check_secrets(secret, public, options)
    client = Client(server, application, options)
    try:
        return client._open(secret, public, owns_client=True)
    except BaseException:
        client.close(0)
        raise


@atexit.register  # at import, so that the application's later functions run first
def _close_at_exit() -> None:
    running = background.started()
    if not running:
        background.keep_forever(_open_clients)  # after a fork from C, they are the parent's
        return
    running.logs.wait(logs.END_S)  # a handler may still need its room
    clients = [client for client in tuple(_open_clients) if client._twin.made]

    async def close_all() -> None:
        closing = (client._close(TIMEOUT_S) for client in clients)
        for error in filter(None, await asyncio.gather(*closing, return_exceptions=True)):
            logging.getLogger("srpnode").error("at exit: %s", error)

    if clients:
        background.run(close_all)
        running.logs.wait(logs.END_S)


def _follow_fork() -> None:
    """A callback that forks would otherwise run again in its child, and fork without end."""
    is_from_callback = forget_running_callback()
    rooms = [room for client in _open_clients for room in client._rooms]
    for client in _open_clients:
        client._twin.leave_to_parent()
    for room in rooms:
        room._leave_to_parent(room.client._contact_s)
    for room in rooms:
        if is_from_callback:
            room._drop_listeners()
        else:
            room._resume_listeners()


background.fork_watchers.append(_follow_fork)
