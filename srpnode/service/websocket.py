"""WebSockets without compression, whose input is bounded."""

import time
from typing import Any

from aiohttp import WSMsgType, web

from srpnode.service.connections import CLOSE_S, connection_of
from srpnode.service.counts import RefusedError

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
        self._connection.upgrade(message_bytes)
        self._has_message = False
        self._second = self._empty_messages = 0

    async def receive(self, timeout: float | None = None) -> Any:
        """The previous message counts against the memory budget until this call."""
        while True:
            if self._has_message:
                self._has_message = False
                self._connection.finish_message()
            message = await super().receive(timeout)
            self._has_message = True
            if message.data in (b"", "") or message.type in (WSMsgType.PING, WSMsgType.PONG):
                self._count_empty()
            if message.type is WSMsgType.ERROR and hasattr(message.data, "code"):
                self._connection.counts["drop_malformed"] += 1
            if message.type is WSMsgType.PING:
                await self.pong(message.data)
            elif message.type is not WSMsgType.PONG:
                return message

    def _count_empty(self) -> None:
        """Raises ConnectionResetError above the limit."""
        if (second := int(time.monotonic())) != self._second:
            self._second, self._empty_messages = second, 0
        self._empty_messages += 1
        if self._empty_messages > EMPTY_PER_SECOND:
            self._connection.drop("malformed")
            raise ConnectionResetError
