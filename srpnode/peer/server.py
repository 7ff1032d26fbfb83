"""The accepting end of byte streams."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Generator
from typing import Any, Self

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[Any] | None]


class Server:
    """Accepts the byte streams of one name in one room. Made by Subcluster.start_server().

    It serves from the moment it is made. As with asyncio.start_server(), you can await it and use
    it as an async context manager.
    """

    def __init__(self, name: str, on_close: Callable[[], object]) -> None:
        self.name = name
        self._on_close = on_close
        self._closed = asyncio.Event()

    def is_serving(self) -> bool:
        """Whether it accepts new streams."""
        return not self._closed.is_set()

    def close(self) -> None:
        """Refuses new streams and frees the name. Open streams continue."""
        if self.is_serving():
            self._closed.set()
            self._on_close()

    async def wait_closed(self) -> None:
        """Waits until the server is closed or its room is left."""
        await self._closed.wait()

    async def serve_forever(self) -> None:
        """Like wait_closed(), but cancelling it closes the server."""
        async with self:
            await self.wait_closed()

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


async def serve(
    name: str, handler: Handler, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Runs the handler. A failure aborts the stream, so the peer cannot mistake it for EOF."""
    try:
        if inspect.isawaitable(result := handler(reader, writer)):
            await result
    except asyncio.CancelledError:
        if not writer.is_closing():
            writer.transport.abort()
        raise
    except Exception as error:
        writer.transport.abort()
        context = {"message": f"the handler of stream {name!r} failed", "exception": error}
        asyncio.get_running_loop().call_exception_handler(context)
