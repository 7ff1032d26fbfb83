"""Serves short requests on the control socket and the metrics port, driven by a selector.

A connection carries one request and one answer. Number, size and time of connections are limited. A
slow client does not delay others. Closing a socket with unread data resets the connection, which
destroys the answer. So the rest of a request is read and discarded, until the client closes.
"""

import contextlib
import os
import selectors
import socket
import time
from collections.abc import Callable, Iterator

CONNECTIONS_MAX = 32
REQUEST_MAX = 65_536  # bytes
DISCARD_MAX = 64_000_000  # bytes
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
        self.is_answered = False
        self.discarded_bytes = 0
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
        refusal: bytes,
    ) -> None:
        """`report` gets the text of exceptions in `handler`, which must not end the node.

        `refusal` is the answer to a request that is too long or incomplete.
        """
        self._refusal = refusal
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
            if connection.unsent:
                self._write(connection)
                return
            wanted = self._read(connection)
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
        if connection.is_answered:
            connection.discarded_bytes += len(data)
            return bool(data) and connection.discarded_bytes <= DISCARD_MAX
        connection.received += data
        answer = self._handler(connection.received[:REQUEST_MAX])
        if answer is None and data and len(connection.received) < REQUEST_MAX:
            return True
        answer = answer or self._refusal
        connection.parts = iter([answer]) if isinstance(answer, bytes) else answer
        connection.unsent = memoryview(next(connection.parts))
        self._wait_for(connection, selectors.EVENT_WRITE)
        return True

    def _write(self, connection: _Connection) -> None:
        """Sends a part of the answer."""
        sent = connection.sock.send(connection.unsent[:CHUNK_BYTES])
        connection.unsent = connection.unsent[sent:] or memoryview(next(connection.parts, b""))
        if not connection.unsent:
            connection.is_answered = True
            connection.sock.shutdown(socket.SHUT_WR)
            self._wait_for(connection, selectors.EVENT_READ)

    def _wait_for(self, connection: _Connection, event: int) -> None:
        key = self._selector.get_key(connection.sock)
        self._selector.modify(connection.sock, event, key.data)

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
