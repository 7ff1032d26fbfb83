"""Joins a TCP connection and a byte stream.

Each side sees the other's half-close as EOF, and its failure as a reset after the last bytes.
The socket is used directly, because asyncio's transports drop unread input when a write fails.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import socket
import struct
import termios
from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from srpnode.peer.streams import Pair

if TYPE_CHECKING:
    from srpnode.quic.transport import Stream

CHUNK_BYTES = 1 << 18
LAST_WORDS_S = 30.0  # after a failure: how long the other side may take none of the last bytes
POLL_S = 0.02
RESET_ON_CLOSE, FLUSH_ON_CLOSE = struct.pack("ii", 1, 0), struct.pack("ii", 0, 0)  # SO_LINGER
TCP_CLOSE = b"\x07"  # the state in TCP_INFO


def reset_on_close(tcp: socket.socket) -> None:
    """Otherwise the kernel signals EOF, even if this process is killed."""
    tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)


class Splice:
    """The caller closes the socket after run()."""

    def __init__(self, remote: Pair, tcp: socket.socket) -> None:
        self._reader, self._writer = remote
        self._stream = cast("Stream", self._writer.transport)
        self._tcp = tcp
        self._loop = asyncio.get_running_loop()
        self._tcp_error: OSError | None = None
        self._chunks = 0

    async def run(self) -> None:
        reset_on_close(self._tcp)
        self._tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        up, down = copies = [asyncio.create_task(self._up()), asyncio.create_task(self._down())]
        try:
            done, _ = await asyncio.wait(copies, return_when=asyncio.FIRST_EXCEPTION)
            if not any(task.exception() for task in done):
                self._tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, FLUSH_ON_CLOSE)
                self._writer.close()
            elif self._tcp_error:
                await self._deliver(up, self._stream.count_undelivered)
                if up.done() and not up.exception():
                    self._writer.close()
            else:
                await self._deliver(down, self._count_undelivered)
        finally:
            if not self._writer.is_closing():
                self._stream.abort()
            for task in copies:
                task.cancel()
            await asyncio.gather(*copies, return_exceptions=True)

    async def _up(self) -> None:
        while data := await self._receive():
            self._writer.write(data)
            await self._writer.drain()
            await asyncio.sleep(0)  # neither call yields while data flows
            self._chunks += 1
        if self._tcp_error and not isinstance(self._tcp_error, BrokenPipeError):
            raise self._tcp_error  # the kernel reports a reset only once, perhaps to the writer
        self._writer.write_eof()

    async def _receive(self) -> bytes:
        try:
            return await self._loop.sock_recv(self._tcp, CHUNK_BYTES)
        except OSError as error:
            self._tcp_error = error
            raise

    async def _down(self) -> None:
        while data := await self._reader.read(CHUNK_BYTES):
            await self._send(memoryview(data))
            self._chunks += 1
        with contextlib.suppress(OSError):
            self._tcp.shutdown(socket.SHUT_WR)

    async def _send(self, data: memoryview) -> None:
        """Unlike sock_sendall(), this records an error before the reader can see a false EOF."""
        while data:
            try:
                data = data[self._tcp.send(data) :]
            except BlockingIOError:
                is_writable = asyncio.Event()
                self._loop.add_writer(self._tcp, is_writable.set)
                try:
                    await is_writable.wait()
                finally:
                    self._loop.remove_writer(self._tcp)
            except OSError as error:
                self._tcp_error = self._tcp_error or error
                raise

    async def _deliver(self, copy: asyncio.Task[None], count_left: Callable[[], int]) -> None:
        """Waits while the surviving side takes what the failed side has sent."""
        state, end_s = None, 0.0
        while (left := count_left()) or not copy.done():
            if state != (left, self._chunks):
                state, end_s = (left, self._chunks), self._loop.time() + LAST_WORDS_S
            elif self._loop.time() > end_s:
                return
            await asyncio.sleep(POLL_S)

    def _count_undelivered(self) -> int:
        if self._tcp.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) == TCP_CLOSE:
            return 0
        return int(struct.unpack("i", fcntl.ioctl(self._tcp, termios.TIOCOUTQ, bytes(4)))[0])
