"""Finds the real address of a client, and applies access rules and limits to it."""

import re
import time
from collections import Counter
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from aiohttp import web

from srpnode import parse
from srpnode.config.schema import Access, Http
from srpnode.core import ranges
from srpnode.process.access_rules import find_denied
from srpnode.service.counts import RefusedError

Address = IPv4Address | IPv6Address

PROXY_HEADERS = ("Forwarded", "Via", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP")
HTTP_PORT = 80
ADDRESSES_PER_PREFIX = 4
# In each window, a network may open this many times the connections that it may hold.
WINDOW_S, TURNOVER = 10.0, 4


def read_address(text: str) -> Address:
    """Accepts a port too, which some load balancers append. Raises ValueError."""
    try:
        address = ip_address(text.strip())
    except ValueError:
        address = ip_address(parse.endpoint(text.strip())[0])
    return getattr(address, "ipv4_mapped", None) or ip_address(address.packed)


def networks_of(address: Address) -> tuple[bytes, bytes]:
    """The IPv4 address and its /24, or the IPv6 /64 and /48."""
    packed = address.packed
    return (packed, packed[:3]) if address.version == 4 else (packed[:8], packed[:6])


class Clients:
    """Who may connect, and how often."""

    def __init__(self, http: Http, access: Access, counts: dict[str, int]) -> None:
        self._counts = counts
        self._total = 0
        self._open: Counter[bytes] = Counter()  # by network
        self._opened: Counter[bytes] = Counter()  # in this window
        self._window_end_s = 0.0
        self.configure(http, access)

    def configure(self, http: Http, access: Access) -> None:
        """Replaces limits and rules."""
        self._http = http
        self._proxies = [ip_network(text) for text in http.trusted_proxies]
        self._denied = find_denied(access)

    def is_proxy(self, address: Address) -> bool:
        """Whether http.trusted_proxies has this address."""
        return any(address in network for network in self._proxies)

    def is_allowed(self, address: Address) -> bool:
        """Whether the access rules accept this address."""
        return not ranges.contains(self._denied, str(address))

    def identify(self, source: Address, request: web.BaseRequest) -> tuple[Address, bool]:
        """The last hop that is no trusted proxy, and whether it claims to forward for others.

        Clients can forge earlier hops. Raises RefusedError.
        """
        lines = request.headers.getall("X-Forwarded-For", ())
        hops = [hop for line in lines for hop in line.split(",")]
        if not hops and self.is_proxy(source) and not _is_direct(request):
            raise RefusedError("no_forwarded_for")
        try:
            while hops and self.is_proxy(source):
                source = read_address(hops.pop())
        except ValueError:
            raise RefusedError("bad_forwarded_for") from None
        self._counts["forwarded_ignored"] += bool(hops)
        return source, bool(hops)

    def is_hidden(self, client: Address, request: web.BaseRequest) -> bool:
        """Whether the forwarded addresses end at a proxy, so that the real client is unknown.

        A client on this machine looks the same, hence the exception for loopback.
        """
        is_forwarded = "X-Forwarded-For" in request.headers
        return is_forwarded and self.is_proxy(client) and not client.is_loopback

    def admit(self, address: Address) -> None:
        """Counts a connection until release(). Raises RefusedError."""
        if not self.is_allowed(address):
            raise RefusedError("denied")
        if self._total >= self._http.connections:
            raise RefusedError("connection_limit")
        if time.monotonic() >= self._window_end_s:
            self._window_end_s = time.monotonic() + WINDOW_S
            self._opened.clear()
        networks = networks_of(address)
        for network, share in zip(networks, (1, ADDRESSES_PER_PREFIX), strict=True):
            most = share * self._http.connections_per_address
            if most and (self._open[network] >= most or self._opened[network] >= TURNOVER * most):
                raise RefusedError("address_limit")
        self._total += 1
        self._open.update(networks)
        self._opened.update(networks)

    def release(self, address: Address) -> None:
        """An admitted connection has closed."""
        self._total -= 1
        for network in networks_of(address):
            self._open[network] -= 1
            if not self._open[network]:
                del self._open[network]


def _is_direct(request: web.BaseRequest) -> bool:
    """Whether a request from a proxy's address comes from a client on that machine instead."""
    if request.version < (1, 1) or any(name in request.headers for name in PROXY_HEADERS):
        return False
    host = request.headers.get("Host", "")
    own_port = request.get_extra_info("sockname")[1]
    if own_port != HTTP_PORT and not re.search(r":\d+$", host):  # it was sent to port 80 or 443
        return False
    try:
        read_address(host)
    except ValueError:
        return host.partition(":")[0].rpartition(".")[2] == "localhost"
    return True
