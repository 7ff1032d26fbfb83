"""WebSockets without compression, whose input is bounded."""

import time
from typing import Any

from aiohttp import WSCloseCode, WSMsgType, web

from srpnode.service.connections import connection_of
from srpnode.service.counts import RefusedError

CLOSE_S = 2.0  # for the client's close frame
READ_AHEAD_BYTES = 262_144  # more than aiohttp queues before it stops reading
FRAME_HEADER_BYTES = 14
FRAGMENTS_SHARE = 8  # of a message, allowed for the headers of further frames
EMPTY_PER_SECOND = 100  # pings, pongs and empty messages, which no other limit sees


class WebSocket(web.WebSocketResponse):
    """The response to one request, not yet prepared."""

    def __init__(self, request: web.BaseRequest, protocol: str, message_bytes: int) -> None:
        """Raises RefusedError unless the request asks for this subprotocol."""
        super().__init__(
            timeout=CLOSE_S,
            autoping=False,
            protocols=(protocol,),
            compress=False,
            max_msg_size=message_bytes + 1,
        )
        offered = request.headers.get("Sec-WebSocket-Protocol", "").replace(",", " ").split()
        if "Upgrade" in request.headers and protocol not in offered:
            raise RefusedError("subprotocol")
        if request.version < (1, 1) or not self.can_prepare(request).ok:
            raise RefusedError("no_upgrade")
        self._connection = connection_of(request)
        self._connection.credit_bytes = self._credit_bytes = message_bytes + READ_AHEAD_BYTES
        self._second = self._empty_messages = 0

    async def receive(self, timeout: float | None = None) -> Any:
        """Renews the connection's credit with each message. Pings and pongs are messages too."""
        while True:
            message = await super().receive(timeout)
            size = len(message.data) if isinstance(message.data, bytes | bytearray | str) else 0
            self._refund(size)
            if not size or message.type in (WSMsgType.PING, WSMsgType.PONG):
                self._count_empty()
            if message.type is WSMsgType.ERROR and (code := getattr(message.data, "code", 0)):
                is_big = code == WSCloseCode.MESSAGE_TOO_BIG
                self._connection.counts["drop_oversized" if is_big else "drop_malformed"] += 1
            if message.type is WSMsgType.PING:
                await self.pong(message.data)
            elif message.type is not WSMsgType.PONG:
                return message

    def _refund(self, size: int) -> None:
        """Returns only what was consumed, because aiohttp queues any number of empty frames."""
        credit = self._connection.credit_bytes + size + size // FRAGMENTS_SHARE + FRAME_HEADER_BYTES
        self._connection.credit_bytes = min(credit, self._credit_bytes)

    def _count_empty(self) -> None:
        """Raises ConnectionResetError above the limit."""
        if (second := int(time.monotonic())) != self._second:
            self._second, self._empty_messages = second, 0
        self._empty_messages += 1
        if self._empty_messages > EMPTY_PER_SECOND:
            self._connection.drop("malformed")
            raise ConnectionResetError
