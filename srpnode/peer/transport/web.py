"""Requests and WebSockets to the HTTP service of a node, through `https_proxy` if it is set."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import importlib
import json
import os
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import urlsplit

from srpnode import __version__
from srpnode.net.system import system
from srpnode.peer.errors import ServiceError
from srpnode.peer.options import TIMEOUT_S
from srpnode.peer.tasks import in_thread, isolated
from srpnode.peer.transport import find
from srpnode.peer.transport.proxy import proxy_for

if TYPE_CHECKING:
    from aiohttp import ClientSession, ClientWebSocketResponse

BODY_BYTES = 65_536
TEXT_MAX = 300  # characters of a server's explanation
CONNECT_S = 7.0  # for one address, including TLS: three round trips and the certificates
CLOSE_S = 1.0
CHECK_ROUTE = "check the URL, and that the reverse proxy forwards /srp/ with its path unchanged"

T = TypeVar("T")


async def get(url: str, path: str) -> dict[str, Any]:
    """The JSON object at a path such as "/srp/peers". Raises ServiceError."""
    async with await _open_session(url) as session:
        return await _send(url + path, functools.partial(_request, session, url + path))


@contextlib.asynccontextmanager
async def websocket(
    url: str, path: str, protocol: str, max_bytes: int, local: str = "0.0.0.0"
) -> AsyncIterator[ClientWebSocketResponse]:
    """An open WebSocket at a path such as "/srp/log". Raises ServiceError if it does not open."""
    async with await _open_session(url, local) as session:
        upgrade = functools.partial(_upgrade, session, url + path, protocol, max_bytes)
        opened = await _send(url + path, upgrade)
        try:
            yield opened
        finally:
            with contextlib.suppress(OSError):
                async with asyncio.timeout(CLOSE_S):
                    await isolated(opened.close())


def count_received(opened: ClientWebSocketResponse) -> int:
    """Grows when bytes arrive, including those of a message that is still incomplete."""
    return system.count_received(opened)


class _Resolver:
    """The resolver of aiohttp uses a thread pool, which would delay the exit of the process."""

    async def resolve(self, host: str, port: int, **_: object) -> list[dict[str, Any]]:
        common = {"hostname": host, "port": port, "proto": 0, "flags": socket.AI_NUMERICHOST}
        return [
            {**common, "host": each, "family": socket.AF_INET6 if ":" in each else socket.AF_INET}
            for each in await find.resolve(host)
        ]


@functools.lru_cache(maxsize=1)
def _tls_context(*_trust_variables: str | None) -> ssl.SSLContext:
    """Accepts the authorities that curl and Node.js accept.

    From version 3.13, Python alone refuses one without key usage, as `openssl req -x509` makes it.
    """
    context = ssl.create_default_context()
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


async def _open_session(url: str, local: str = "0.0.0.0") -> ClientSession:
    try:
        await in_thread(importlib.import_module, "aiohttp")  # too slow for the event loop
    except ImportError:
        text = "a URL needs aiohttp: `apt install python3-aiohttp` or `pip install aiohttp`"
        raise ServiceError(text, "unsupported") from None
    import aiohttp

    source = None if local == "0.0.0.0" else (local, 0)
    options: dict[str, Any] = {"resolver": _Resolver(), "local_addr": source}
    if url.startswith("https:"):
        variables = map(os.environ.get, ("SSL_CERT_FILE", "SSL_CERT_DIR"))
        options["ssl"] = await in_thread(_tls_context, *variables)
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(**options),
        timeout=aiohttp.ClientTimeout(sock_connect=CONNECT_S),
        headers={"Accept-Encoding": "identity", "User-Agent": f"srpnode/{__version__}"},
        auto_decompress=False,
    )


async def _send(url: str, attempt: Callable[[str | None], Awaitable[T]]) -> T:
    """`attempt` gets the proxy, or None. Raises ServiceError."""
    proxy = proxy_for(url)
    with _explained(url, proxy):
        async with asyncio.timeout(TIMEOUT_S):
            return await isolated(attempt(proxy))


async def _request(session: ClientSession, url: str, proxy: str | None) -> dict[str, Any]:
    """Redirects are not followed."""
    data = b""
    async with session.get(url, proxy=proxy, allow_redirects=False) as response:
        while part := await response.content.read(BODY_BYTES - len(data)):
            data += part
    body = _read_object(data)
    if response.status != HTTPStatus.OK or body is None:
        raise _refusal(url, response.status, body)
    return body


def _read_object(text: bytes | str) -> dict[str, Any] | None:
    try:
        value = json.loads(text)
    except (ValueError, RecursionError):
        return None
    return value if isinstance(value, dict) else None


async def _upgrade(
    session: ClientSession, url: str, protocol: str, max_bytes: int, proxy: str | None
) -> ClientWebSocketResponse:
    from aiohttp import WSServerHandshakeError

    try:
        return await session.ws_connect(
            url, protocols=[protocol], max_msg_size=max_bytes + 1, proxy=proxy
        )
    except WSServerHandshakeError as error:
        body = _read_object(error.headers.get("SRP-Refusal", "") if error.headers else "")
        raise _refusal(url, error.status, body) from None


def _refusal(url: str, status: int, body: dict[str, Any] | None) -> ServiceError:
    match body:
        case {"error": str(code), "message": str(text)} if text.isprintable():
            return ServiceError(f"{url} returned status {status}: {text[:TEXT_MAX]}", code)
    if status == HTTPStatus.OK:
        return ServiceError(f"{url} returned HTML or other content: {CHECK_ROUTE}", "content")
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.TOO_MANY_REQUESTS:
        remedy = "check `srpnode status` on the server, and the upstream port of the reverse proxy"
        return ServiceError(f"{url} returned status {status}: {remedy}", "unavailable")
    remedy = "use the URL that it redirects to" if status < HTTPStatus.BAD_REQUEST else CHECK_ROUTE
    return ServiceError(f"{url} returned status {status}: {remedy}", "status")


@contextlib.contextmanager
def _explained(url: str, proxy: str | None) -> Iterator[None]:
    """No text quotes the URL of the proxy, which may hold a password."""
    import aiohttp

    variable = f"{urlsplit(url).scheme}_proxy or all_proxy"
    try:
        yield
    except aiohttp.ClientConnectorCertificateError as error:
        cause = getattr(error.certificate_error, "verify_message", "not trusted")
        remedy = "renew it, or name its authority in SSL_CERT_FILE"
        text = f"{url} has a bad certificate ({cause}): {remedy}"
        raise ServiceError(text, "certificate") from error
    except aiohttp.ClientSSLError as error:
        text = f"the TLS handshake with {url} failed: check the scheme, port and certificate"
        raise ServiceError(text, "connection") from error
    except aiohttp.ClientHttpProxyError as error:
        text = f"the proxy refused {url} with status {error.status}: check {variable} and the URL"
        raise ServiceError(text, "proxy") from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        if proxy:
            text = f"cannot reach {url} through the proxy ({_describe(error)}): check {variable}"
            raise ServiceError(text, "proxy") from None
        text = f"cannot reach {url} ({_describe(error)}): check the URL and the network"
        raise ServiceError(text, "connection") from error


def _describe(error: Exception) -> str:
    if isinstance(error, OSError) and error.errno:
        return system.describe(error) if error.errno > 0 else str(error.strerror)
    return "no response" if isinstance(error, TimeoutError) else type(error).__name__
