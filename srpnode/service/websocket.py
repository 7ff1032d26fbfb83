"""WebSockets without compression, whose input is bounded."""

from typing import Any

from aiohttp import WSCloseCode, WSMsgType, web

from srpnode.service.connections import connection_of
from srpnode.service.counts import RefusedError

CLOSE_S = 2.0  # for the client's close frame
READ_AHEAD_BYTES = 262_144  # more than aiohttp queues before it stops reading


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

    async def receive(self, timeout: float | None = None) -> Any:
        """Renews the connection's credit with each message. Pings and pongs are messages too."""
        while True:
            message = await super().receive(timeout)
            self._connection.credit_bytes = self._credit_bytes
            if message.type is WSMsgType.ERROR and (code := getattr(message.data, "code", 0)):
                is_big = code == WSCloseCode.MESSAGE_TOO_BIG
                self._connection.counts["drop_oversized" if is_big else "drop_malformed"] += 1
            if message.type is WSMsgType.PING:
                await self.pong(message.data)
            elif message.type is not WSMsgType.PONG:
                return message
