"""Writes the list of history's clients to each connection that comes from the node's user."""

import asyncio
import contextlib
import json
import os
import socket
import struct
from collections.abc import Callable

from srpnode.config.schema import Config
from srpnode.process.history_clients import HistoryClient, socket_path
from srpnode.process.service import listing_path

CREDENTIALS = struct.Struct("iII")  # struct ucred: process, user, group


async def serve(config: Config, list_clients: Callable[[], list[HistoryClient]]) -> asyncio.Server:
    """Listens on the Unix socket. Raises OSError."""

    def respond(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            if _user_of(writer.get_extra_info("socket")) == os.stat(listing_path(config)).st_uid:
                writer.write(json.dumps(list_clients()).encode())

    server = await asyncio.start_unix_server(respond, socket_path(config))
    os.chmod(socket_path(config), 0o666)
    return server


def _user_of(connection: socket.socket) -> int:
    packed = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size)
    _, user, _ = CREDENTIALS.unpack(packed)
    return int(user)
