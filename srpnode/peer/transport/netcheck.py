"""Measures the paths to bootstrap nodes for `srpnode nat`: transports, MTU, latency and clock."""

import asyncio
import contextlib
import statistics
from collections.abc import Sequence
from typing import Any
from urllib.parse import urlsplit

from srpnode.core.tokens import EXPLANATIONS
from srpnode.parse import Via, format_endpoint
from srpnode.peer.errors import AccessError, UnreachableError
from srpnode.peer.transport import find, probe, tunnel
from srpnode.peer.transport.probe import Pong
from srpnode.peer.transport.proxy import is_loopback
from srpnode.peer.transport.service import Service

TRIES = 3
PING_S = 1.0
HEADER_BYTES = {"ipv4": 28, "ipv6": 48}  # of IP and UDP
TRANSPORTS = ("udp", "tcp", "websocket")
AT_QUOTA = EXPLANATIONS["quota"]

Row = dict[str, Any]


async def measure(via: Sequence[Via], timeout_s: float) -> dict[str, Any]:
    """The results as JSON. None stands for something that could not be tested.

    Raises AccessError if the only nodes that respond have used up their quota.
    """
    rows: list[Row] = []

    async def test_url(service: Service) -> None:
        row = _add_row(rows, service.url, "websocket")
        await service.fetch()
        await asyncio.gather(_test_websocket(service, row), _test_entries(service.entries, rows))

    services = [Service(url) for url in via if isinstance(url, str)]
    tests = [_test_entries(find.read_entries(via), rows), *map(test_url, services)]
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await asyncio.gather(*tests)
    problems = {row["problem"] for row in rows}
    if AT_QUOTA in problems and None not in problems:
        raise AccessError.of("quota")
    rows.sort(
        key=lambda row: (TRANSPORTS.index(row["transport"]), row["family"] or "", row["node"])
    )
    skews = [row["clockSkewMs"] for row in rows if row["clockSkewMs"] is not None]
    return {
        **{name: _works(rows, "transport", name) for name in TRANSPORTS},
        **{name: _works(rows, "family", name) for name in HEADER_BYTES},
        "maxDatagram": min(
            (row["maxDatagram"] for row in rows if row["maxDatagram"]), default=None
        ),
        "clockSkewMs": statistics.median_low(skews) if skews else None,
        "nodes": rows,
        "warnings": [text for each in services if (text := explain_hidden_clients(each))],
    }


def explain_hidden_clients(service: Service) -> str | None:
    """A warning if the service seems to take its reverse proxy for the client."""
    listing = service.listing or {}
    client = str(listing.get("client"))
    if not (client.isprintable() and find.is_address(client)):
        return None
    if listing.get("untrustedProxy"):
        remedy = "if that is the server's reverse proxy, add it to http.trusted_proxies"
    elif listing.get("clientIsProxy"):
        remedy = "make every proxy pass on X-Forwarded-For; in Caddy, set trusted_proxies"
    elif is_loopback(client) and not is_loopback(urlsplit(service.url).hostname or ""):
        remedy = "make the reverse proxy set X-Forwarded-For"
    else:
        return None
    return f"{service.url} sees this client at {client}, so clients may share one limit: {remedy}"


async def ping_through_websocket(service: Service) -> Pong:
    """Pings the node behind a fetched URL. Raises UnreachableError."""
    if service.error:
        raise service.error
    try:
        opened = await tunnel.dial(tunnel.targets_of([], [service]), {})
    except UnreachableError as error:
        raise service.tunnel_error or error from None
    opened.socket.close()
    return opened.pongs[0]


def _works(rows: list[Row], key: str, value: str) -> bool | None:
    problems = [row["problem"] for row in rows if row[key] == value]
    return max((problem in (None, AT_QUOTA) for problem in problems), default=None)


def _add_row(rows: list[Row], node: str, transport: str) -> Row:
    unknown = dict.fromkeys(("family", "latencyMs", "maxDatagram", "clockSkewMs"))
    rows.append({"node": node, "transport": transport, **unknown, "problem": "no answer"})
    return rows[-1]


def _family(address: str) -> str:
    return "ipv6" if ":" in address else "ipv4"


def _note(row: Row, pong: Pong) -> None:
    """Keeps the fastest answer, whose clock reading is also the most exact."""
    if pong.is_at_quota:
        row["problem"] = AT_QUOTA
    elif row["latencyMs"] is None or pong.took_ms < row["latencyMs"]:
        row.update(latencyMs=pong.took_ms, clockSkewMs=pong.skew_ms and -pong.skew_ms, problem=None)


async def _test_entries(entries: list[find.Entry], rows: list[Row]) -> None:
    tests = [_test_entry(entry, rows) for entry in entries]
    targets = tunnel.targets_of(entries)
    for host in dict.fromkeys(target.host for target in targets):
        tests.append(_test_tcp([each for each in targets if each.host == host], rows))
    await asyncio.gather(*tests)


async def _test_entry(entry: find.Entry, rows: list[Row]) -> None:
    addresses = await find.addresses_of(entry)
    if not addresses:
        _add_row(rows, str(entry), "udp")["problem"] = "no usable address"
    await asyncio.gather(*(_test_udp(address, entry.port, rows) for address in addresses))


async def _test_udp(address: str, port: int, rows: list[Row]) -> None:
    row = _add_row(rows, format_endpoint(address, port), "udp")
    row["family"] = _family(address)

    async def try_size(size: int) -> int:
        async with probe.opened(address, port) as node:
            return size if await node.carries(size, PING_S, TRIES) else 0

    try:
        async with probe.opened(address, port) as node:
            for _ in range(TRIES):
                try:
                    _note(row, await node.ping(PING_S))
                except probe.QuotaError as error:
                    _note(row, error.pong)
                except UnreachableError:
                    continue
            if row["problem"]:
                return
            if await node.carries(probe.SIZES[0], PING_S):
                row["maxDatagram"] = probe.SIZES[0]
            else:
                row["maxDatagram"] = max(await asyncio.gather(*map(try_size, probe.SIZES))) or None
    except UnreachableError:
        row["problem"] = "no route"


async def _test_tcp(targets: list[tunnel.Target], rows: list[Row]) -> None:
    row = _add_row(rows, targets[0].host, "tcp")
    try:
        opened = await tunnel.dial(targets, {})
    except UnreachableError as error:
        row["problem"] = str(error)
        return
    with opened.socket:
        address, port = opened.socket.getpeername()[:2]
    row.update(node=format_endpoint(address, port), family=_family(address))
    _note(row, opened.pongs[0])


async def _test_websocket(service: Service, row: Row) -> None:
    try:
        _note(row, await ping_through_websocket(service))
    except UnreachableError as error:
        row["problem"] = str(error)
