"""The counters of the service, and the responses to requests that it refuses."""

import json
from collections import defaultdict

from aiohttp import web

ANY_ORIGIN = {"Access-Control-Allow-Origin": "*"}

# code: (HTTP status, message). Each is counted as drop_CODE.
REFUSALS = {
    "no_forwarded_for": (400, "X-Forwarded-For is missing; have the reverse proxy set it"),
    "bad_forwarded_for": (400, "X-Forwarded-For holds no IP address; correct the reverse proxy"),
    "subprotocol": (400, "the WebSocket subprotocol is unknown; upgrade the client or the server"),
    "denied": (403, "the server's access rules refuse this address; ask its operator"),
    "no_upgrade": (
        426,
        "the request is no WebSocket handshake; a reverse proxy must use HTTP/1.1 and pass on "
        "the headers Upgrade and Connection",
    ),
    "address_limit": (
        429,
        "this network has made too many connections; try again later, or have the operator raise "
        "http.connections_per_address",
    ),
    "connection_limit": (
        503,
        "the server is full; try again later, or have the operator raise http.connections",
    ),
    "memory_limit": (
        503,
        "the server is short of memory; try again later, or have the operator raise "
        "http.memory_bytes",
    ),
    "quota": (503, "the server has used up its monthly traffic quota; ask its operator"),
    "file_quota": (
        503,
        "files have used up their share of the server's traffic quota; have its operator raise "
        "limits.volume_bytes_per_month, or host the page elsewhere",
    ),
    "node_down": (503, "the node is not running; its operator should check `srpnode status`"),
    "gateway_down": (503, "the gateway is not running; its operator should check `srpnode status`"),
}
COUNTERS = {
    "accepted": "TCP connections accepted",
    "requests": "requests received",
    "tunnels": "WebSockets connected to the gateway",
    "in_bytes": "TCP payload received",
    "out_bytes": "TCP payload sent",
    "tunnel_bytes": "payload passed to or from the gateway",
    "tunnel_in_bytes": "the part of `tunnel_bytes` that clients sent",
    "carried_bytes": "bytes of history and files that count towards the monthly quota",
    "delayed": "responses that waited for `bandwidth_out_bytes_per_second`",
    "forwarded_ignored": "requests with X-Forwarded-For addresses that were not believed",
    "forwarded_proxy": "requests whose client address is in `http.trusted_proxies`",
    "errors": "failures of the service itself; see its journal",
    "drop_malformed": "invalid requests and WebSocket messages",
    "drop_oversized": "connections closed for an oversized request or message",
    "drop_memory": "connections closed to stay within `http.memory_bytes`",
    "drop_timeout": "connections without a complete request in time",
    "drop_stalled": "connections whose client stopped reading",
    **{f"drop_{code}": message.partition(";")[0] for code, (_, message) in REFUSALS.items()},
}


def new_counts() -> dict[str, int]:
    """All counters, at zero. Each message changes several, which is slow in a Counter."""
    return defaultdict(int, dict.fromkeys(COUNTERS, 0))


class RefusedError(Exception):
    """Refuses a request with one of REFUSALS."""

    def __init__(self, code: str) -> None:
        super().__init__(code)
        self.code = code

    def response(self) -> web.Response:
        """Tells the client why, also in a header: WebSocket libraries discard the body."""
        status, message = REFUSALS[self.code]
        text = json.dumps({"error": self.code, "message": message})
        headers = {**ANY_ORIGIN, "SRP-Refusal": text}
        return web.json_response(text=text, status=status, headers=headers)
