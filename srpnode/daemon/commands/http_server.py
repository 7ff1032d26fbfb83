"""HTTP for operators: /metrics for Prometheus, /healthz and /readyz, / for people."""

import re
from collections.abc import Callable

from srpnode.daemon.commands.handlers import Commands
from srpnode.daemon.commands.stream_server import REQUEST_MAX, Handler
from srpnode.daemon.health import metrics, welcome
from srpnode.daemon.health.conditions import describe, fails_readiness

TEXT = "text/plain; charset=utf-8"
HTML = "text/html; charset=utf-8"
METRICS = "text/plain; version=0.0.4"
# Pages may not load or run anything. Their style stands in the page itself.
POLICY = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'"


def handler(commands: Commands, find_problem: Callable[[], str]) -> Handler:
    """Answers requests with the answers of `commands`.

    `find_problem` returns why the node does not serve, "" if it serves.
    """

    def answer(target: str) -> tuple[str, str, str]:
        path, _, query = target.partition("?")
        if path == "/":
            return "200 OK", HTML, welcome.page(commands.status(), commands.identities.entries())
        if path == "/metrics":
            return "200 OK", METRICS, metrics.page(commands.status())
        if path == "/healthz":
            problem = find_problem()
            state = "503 Service Unavailable" if problem else "200 OK"
            return state, TEXT, f"{problem or 'fine'}\n"
        if path == "/readyz":
            conditions = commands.status()["conditions"]
            is_strict = "strict" in re.split("[&=]", query)
            fails = any(fails_readiness(item, is_strict) for item in conditions)
            lines = ["not ready" if fails else "ready", *map(describe, conditions), ""]
            return "503 Service Unavailable" if fails else "200 OK", TEXT, "\n".join(lines)
        return "404 Not Found", TEXT, "try /, /metrics, /healthz or /readyz\n"

    def handle(received: bytes) -> bytes | None:
        if b"\r\n\r\n" not in received:
            return None
        request_line = received.partition(b"\r\n")[0].decode("latin-1")
        method, _, rest = request_line.partition(" ")
        path = rest.partition(" ")[0]
        is_known = method in ("GET", "HEAD")
        state, kind, text = answer(path if is_known else "")
        return _encode(state, kind, text, has_body=method != "HEAD")

    return handle


def _encode(state: str, kind: str, text: str, *, has_body: bool = True) -> bytes:
    body = text.encode()
    head = (
        f"HTTP/1.1 {state}\r\nContent-Type: {kind}\r\nContent-Length: {len(body)}\r\n"
        f"Content-Security-Policy: {POLICY}\r\nCache-Control: no-store\r\n"
        "Connection: close\r\n\r\n"
    )
    return head.encode() + (body if has_body else b"")


REFUSAL = _encode(
    "400 Bad Request", TEXT, f"send a complete HTTP request of at most {REQUEST_MAX} bytes\n"
)
