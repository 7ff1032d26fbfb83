"""/srp/tunnel: joins a WebSocket to the gateway, which treats it as a TCP connection.

The gateway parses the frames and ends silent sessions. A slow client fills its queue there.
"""

import asyncio
import contextlib

from aiohttp import WSCloseCode, WSMsgType, web

from srpnode.process.gateway import IPV4_MAPPED
from srpnode.service.connections import client_of, connection_of
from srpnode.service.counts import RefusedError
from srpnode.service.websocket import WebSocket

PROTOCOL = "srp-tunnel-1"
MESSAGE_BYTES = 65_536
SOCKET_BYTES, BACKLOG_BYTES = 6_000, 450_000  # to the gateway; its buffers behind a slow client


class Tunnels:
    """Copies bytes in both directions."""

    def __init__(self, gateway_socket: str, counts: dict[str, int]) -> None:
        self._path = gateway_socket
        self._counts = counts

    async def serve(self, request: web.BaseRequest) -> web.StreamResponse:
        """Serves one client until either side closes."""
        client = client_of(request)
        socket = WebSocket(request, PROTOCOL, MESSAGE_BYTES)
        connection_of(request).add_handler_memory(SOCKET_BYTES, BACKLOG_BYTES)
        try:
            reader, writer = await asyncio.open_unix_connection(self._path)
        except OSError:
            raise RefusedError("gateway_down") from None
        with contextlib.closing(writer):
            connection_of(request)  # raises if the client has left, where aiohttp would assert
            writer.transport.set_write_buffer_limits(0)  # a message counts until it has left
            writer.write((IPV4_MAPPED if client.version == 4 else b"") + client.packed)
            await socket.prepare(request)
            self._counts["tunnels"] += 1
            upload = asyncio.create_task(self._upload(socket, writer))
            try:
                with contextlib.suppress(OSError):
                    await self._download(reader, socket)
                await socket.close(code=WSCloseCode.TRY_AGAIN_LATER)
            finally:
                upload.cancel()
        return socket

    async def _upload(self, socket: WebSocket, gateway: asyncio.StreamWriter) -> None:
        with contextlib.closing(gateway), contextlib.suppress(OSError):
            while (message := await socket.receive()).type is WSMsgType.BINARY:
                self._counts["tunnel_bytes"] += len(message.data)
                self._counts["tunnel_in_bytes"] += len(message.data)
                gateway.write(message.data)
                del message  # an idle session holds no data
                await gateway.drain()
            if message.type is WSMsgType.TEXT:
                self._counts["drop_malformed"] += 1
                await socket.close(code=WSCloseCode.UNSUPPORTED_DATA)

    async def _download(self, gateway: asyncio.StreamReader, socket: WebSocket) -> None:
        while data := await gateway.read(MESSAGE_BYTES):
            self._counts["tunnel_bytes"] += len(data)
            await socket.send_bytes(data)
            del data
