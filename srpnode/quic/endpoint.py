"""The QUIC engine of one peer, for asyncio."""

from __future__ import annotations

import asyncio
import os
from typing import Any

from srpnode.quic import engine
from srpnode.quic.connection import Connection


class Endpoint:
    """Owns the engine, and hands its news to the connections. Attach `engine` to a driver."""

    def __init__(self, peer_id: bytes) -> None:
        self._notify_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self.engine = engine.Engine(peer_id, self._notify_fd)
        self.connections: dict[bytes, Connection] = {}
        asyncio.get_running_loop().add_reader(self._notify_fd, self._update)

    def add(self, setup: engine.Setup, first: bytes | None, **extra: Any) -> Connection:
        """Connects, or accepts a client's first packet. Raises ConnectionError at the limit."""
        if len(self.connections) >= engine.CONNECTIONS_MAX:
            raise ConnectionError(
                f"this peer already has {engine.CONNECTIONS_MAX} connections: close some streams"
            )
        connection = Connection(engine.Connection(self.engine, setup, first), extra)
        self.connections[setup.connection_id] = connection
        return connection

    def close(self) -> None:
        """Call it after the driver has stopped."""
        self.engine.detach()
        asyncio.get_running_loop().remove_reader(self._notify_fd)
        os.close(self._notify_fd)

    def _update(self) -> None:
        os.eventfd_read(self._notify_fd)
        for connection_id in self.engine.take_news():
            connection = self.connections[connection_id]
            connection.update()
            if connection.has_ended:
                del self.connections[connection_id]
