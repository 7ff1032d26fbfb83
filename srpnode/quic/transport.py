"""One QUIC stream as an asyncio transport, with a StreamReader and a StreamWriter on top."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, cast

if TYPE_CHECKING:
    from srpnode.quic.connection import Connection

HIGH_WATER_BYTES = 1 << 20  # drain() waits while more than this is unsent
PIECE_BYTES = 1 << 18  # copied at once; the loop's thread waits meanwhile


class Reader(asyncio.StreamReader):
    """A reader that returns what has arrived before it raises an error.

    It raises none if its data is complete and only the other direction fails.
    """

    is_complete = False
    _failure: Exception | None = None
    _waiter: object

    def feed_eof(self) -> None:
        if not self._failure:
            self.is_complete = True
            super().feed_eof()

    def set_exception(self, exc: Exception) -> None:
        if not self.is_complete:
            self._failure = exc
            if self._waiter:
                super().set_exception(exc)

    def exception(self) -> Exception:
        return cast(Exception, self._failure)

    async def _wait_for_data(self, func_name: str) -> None:
        """Every read of asyncio ends up here when the buffer does not satisfy it."""
        if self._failure:
            raise self._failure
        await super()._wait_for_data(func_name)  # type: ignore[misc]


class Stream(asyncio.Transport):
    """Unread bytes stay in the engine, where they count against the other end's window."""

    def __init__(self, connection: Connection, stream_id: int) -> None:
        super().__init__(connection.extra)
        self._connection = connection
        self._id = stream_id
        self._loop = asyncio.get_running_loop()
        self._reader = Reader()
        self._protocol: asyncio.Protocol = asyncio.StreamReaderProtocol(self._reader)
        self._low, self._high = HIGH_WATER_BYTES // 2, HIGH_WATER_BYTES
        self._is_reading = True
        self._is_writing = True
        self._has_received_eof = False
        self._is_closing = False
        self._is_released = False  # the engine has forgotten the stream
        self.outcome: asyncio.Future[Exception | None] = self._loop.create_future()
        self.has_written_eof = False

    def wrap(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Returns the reader and the writer. Call it once."""
        self._protocol.connection_made(self)
        return self._reader, asyncio.StreamWriter(self, self._protocol, self._reader, self._loop)

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        if isinstance(protocol, asyncio.BufferedProtocol):
            raise TypeError("a byte stream takes an asyncio.Protocol, not a BufferedProtocol")
        self._protocol = cast(asyncio.Protocol, protocol)

    def persist(self) -> None:
        """Keeps the connection ready for further streams, and lets QUIC outlast a #leave."""
        self._connection.is_persistent = True

    # --- writing ---

    def write(self, data: bytes | bytearray | memoryview) -> None:
        data = data if type(data) is bytes else bytes(memoryview(data))
        if self.has_written_eof:
            raise RuntimeError("cannot write after write_eof() or close()")
        if not data:
            return
        if self._is_released:
            self.finish(self._explain_lost_bytes())
            return
        for at in range(0, len(data), PIECE_BYTES):
            self._connection.quic.write(self._id, data[at : at + PIECE_BYTES], self._low)
        status = self._connection.quic.status(self._id)
        if status.has_lost_bytes:
            self.update()
        elif self._is_writing and status.unsent > self._high:
            self._is_writing = False
            self._protocol.pause_writing()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self.has_written_eof = True
        if not self._is_released:
            self._connection.quic.write_eof(self._id)

    def get_write_buffer_size(self) -> int:
        return 0 if self._is_released else self._connection.quic.status(self._id).unsent

    def count_undelivered(self) -> int:
        """The written bytes that abort() could lose. A session resets after what it has sent."""
        if self._is_released:
            return 0
        status = self._connection.quic.status(self._id)
        return status.unsent + getattr(status, "in_flight", 0)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low, self._high

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        if high is None:
            high = HIGH_WATER_BYTES if low is None else 2 * low
        low = high // 2 if low is None else low
        if not high >= low >= 0:
            raise ValueError(f"high ({high}) must be at least low ({low}), and low at least 0")
        self._low, self._high = low, high
        if not self._is_released:
            self._connection.quic.write(self._id, b"", low)
            self._loop.call_soon(self.update)

    # --- reading ---

    def is_reading(self) -> bool:
        return self._is_reading and not self._is_closing

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self._loop.call_soon(self.update)

    def update(self) -> None:
        """Passes on what the engine has done since the last call."""
        if self._is_released:
            return
        status = self._connection.quic.status(self._id)
        unread = status.readable
        is_reset = status.is_over and not status.has_fin
        is_last_chance = is_reset or status.has_lost_bytes or self._connection.has_ended
        # The protocol may close or abort the stream in any callback, which discards the rest.
        while unread and not self._is_closing and (self._is_reading or is_last_chance):
            data = self._connection.quic.read(self._id, min(unread, PIECE_BYTES))
            unread -= len(data)
            self._protocol.data_received(data)
        if status.has_fin and not (unread or self._has_received_eof or self._is_closing):
            self._has_received_eof = True
            if not self._protocol.eof_received():
                self.close()
        if self._is_released:
            return

        if is_reset and not self._is_closing:
            reason = self._connection.reason or "the peer aborted the stream"
            self.finish(ConnectionResetError(reason))
        elif status.has_lost_bytes:
            self.finish(self._explain_lost_bytes())
        elif status.is_over and self._is_closing:
            self.finish(None)
        else:
            if not self._is_writing and status.unsent <= self._low:
                self._is_writing = True
                self._protocol.resume_writing()
            if status.is_over and not unread:
                self._release()

    # --- ending ---

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        """Stops reading. The stream ends when the peer has confirmed all written bytes."""
        if self._is_released:
            self.finish(None)
        elif not self._is_closing:
            self._is_closing = self.has_written_eof = True
            self._connection.quic.close_stream(self._id)
            self._loop.call_soon(self.update)

    def interrupt_reader(self) -> None:
        """Before a close() that the application did not ask for, which must not look like EOF."""
        if not self._is_closing:
            self._reader.set_exception(ConnectionAbortedError("this peer has left the subcluster"))

    def abort(self) -> None:
        """Ends the stream at once. The peer gets ConnectionResetError."""
        self.finish(None)

    def _explain_lost_bytes(self) -> BrokenPipeError:
        reason = self._connection.reason or "the peer closed the stream"
        return BrokenPipeError(f"{reason}; some written data was not confirmed")

    def _release(self) -> None:
        if not self._is_released:
            self._is_released = True
            self._connection.release(self._id)

    def finish(self, error: Exception | None) -> None:
        """Ends the stream at once, and passes the error to the reader and the writer."""
        self._release()
        if not self.outcome.done():
            self._is_closing = True
            self.outcome.set_result(error)
            self._protocol.connection_lost(error)
