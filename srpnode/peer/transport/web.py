"""Reaches the HTTP service of a server. aiohttp is loaded when it is first needed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from srpnode.peer.errors import UnreachableError
from srpnode.peer.options import TIMEOUT_S

if TYPE_CHECKING:
    from aiohttp import ClientWebSocketResponse


def is_url(entry: object) -> bool:
    return isinstance(entry, str) and entry.startswith(("http://", "https://"))


@asynccontextmanager
async def websocket(
    url: str, path: str, protocol: str, max_bytes: int
) -> AsyncIterator[ClientWebSocketResponse]:
    """Raises UnreachableError. Leaving the block does not wait for the server."""
    import aiohttp

    async with aiohttp.ClientSession() as session:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                socket = await session.ws_connect(
                    url.rstrip("/") + path, protocols=[protocol], max_msg_size=max_bytes
                )
        except (aiohttp.ClientError, OSError) as error:
            raise UnreachableError(f"{url}: {str(error) or 'no response'}") from None
        yield socket
