"""Serves short requests on the control socket and the metrics port, driven by a selector.

A connection carries one request and one answer. Number, size and time of connections are limited. A
slow client does not delay others.
"""

import contextlib
import os
import selectors
import socket
import time
from collections.abc import Callable, Iterator

CONNECTIONS_MAX = 32
REQUEST_MAX = 65_536  # bytes
IDLE_S = 30.0
CHUNK_BYTES = 262_144

# Gets the request so far. Returns the answer, or None if the request is not complete. A long answer
# comes in parts, each of which is made when the client has taken the one before.
Handler = Callable[[bytes], bytes | Iterator[bytes] | None]


class _Connection:
    """One client, with its request so far and the rest of its answer."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.received = b""
        self.unsent = memoryview(b"")
        self.parts: Iterator[bytes] = iter(())
        self.last_s = time.monotonic()


class StreamServer:
    """Serves `listener` with `handler`. sweep() must be called regularly."""

    def __init__(
        self,
        selector: selectors.BaseSelector,
        listener: socket.socket,
        handler: Handler,
        report: Callable[[str], object],
    ) -> None:
        """`report` gets the text of exceptions in `handler`, which must not end the node."""
        self._selector = selector
        self._listener = listener
        self._handler = handler
        self._report = report
        self._connections: set[_Connection] = set()
        listener.setblocking(False)
        selector.register(listener, selectors.EVENT_READ, self._accept)

    def _accept(self, _mask: int) -> None:
        try:
            sock, _ = self._listener.accept()
        except OSError:
            return
        if len(self._connections) >= CONNECTIONS_MAX:
            self._close(min(self._connections, key=lambda connection: connection.last_s))
        sock.setblocking(False)
        connection = _Connection(sock)
        self._connections.add(connection)
        self._selector.register(sock, selectors.EVENT_READ, lambda _mask: self._advance(connection))

    def _advance(self, connection: _Connection) -> None:
        connection.last_s = time.monotonic()
        try:
            wanted = self._write(connection) if connection.unsent else self._read(connection)
        except BlockingIOError:
            return
        except OSError:
            wanted = False
        except Exception as error:
            self._report(f"a request failed: {type(error).__name__}: {error}")
            wanted = False
        if not wanted:
            self._close(connection)

    def _read(self, connection: _Connection) -> bool:
        """Reads a part of the request, and answers a complete one. Returns False to hang up."""
        data = connection.sock.recv(CHUNK_BYTES)
        connection.received += data
        answer = self._handler(connection.received)
        if answer is None:
            return bool(data) and len(connection.received) <= REQUEST_MAX
        connection.parts = iter([answer]) if isinstance(answer, bytes) else answer
        connection.unsent = memoryview(next(connection.parts))
        key = self._selector.get_key(connection.sock)
        self._selector.modify(connection.sock, selectors.EVENT_WRITE, key.data)
        return True

    def _write(self, connection: _Connection) -> bool:
        """Sends a part of the answer. Returns False after the last part."""
        sent = connection.sock.send(connection.unsent[:CHUNK_BYTES])
        connection.unsent = connection.unsent[sent:] or memoryview(next(connection.parts, b""))
        return bool(connection.unsent)

    def _close(self, connection: _Connection) -> None:
        if connection in self._connections:
            self._connections.discard(connection)
            self._selector.unregister(connection.sock)
            connection.sock.close()

    def sweep(self) -> None:
        """Closes connections that were silent for IDLE_S."""
        oldest_s = time.monotonic() - IDLE_S
        for connection in [
            connection for connection in self._connections if connection.last_s < oldest_s
        ]:
            self._close(connection)

    def close(self) -> None:
        """Closes the listener and all clients. A Unix socket is removed."""
        for connection in list(self._connections):
            self._close(connection)
        if self._listener.family == socket.AF_UNIX:
            with contextlib.suppress(OSError):
                os.unlink(self._listener.getsockname())
        self._selector.unregister(self._listener)
        self._listener.close()
