"""Reaches IPv4 addresses from an IPv6-only network (RFC 7050, RFC 6052).

DNS64 translates names by itself. For an IPv4 literal we learn the translator's prefix from the
addresses that DNS64 returns for a well-known name.
"""

import socket
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address

DISCOVERY_NAME = "ipv4only.arpa"
WELL_KNOWN = (IPv4Address("192.0.0.170").packed, IPv4Address("192.0.0.171").packed)
PREFIX_BYTES = (12, 8, 7, 6, 5, 4)
RESERVED_BYTE = 8  # an embedded IPv4 address skips it
ANY_GLOBAL_IPV6 = "2000::"


def is_needed(address: str) -> bool:
    """Whether this is an IPv4 address without a route, on a host that has IPv6."""
    return ":" not in address and not _has_route(address) and _has_route(ANY_GLOBAL_IPV6)


def synthesize(address: str, discovered: Iterable[str]) -> list[str]:
    """The IPv6 forms of an IPv4 address. discovered: the addresses of DISCOVERY_NAME"""
    forms = set()
    for known in (IPv6Address(text).packed for text in discovered if ":" in text):
        for prefix in (known[:size] for size in PREFIX_BYTES):
            if any(_embed(prefix, ipv4) == known for ipv4 in WELL_KNOWN):
                forms.add(str(IPv6Address(_embed(prefix, IPv4Address(address).packed))))
    return sorted(forms)


def _embed(prefix: bytes, ipv4: bytes) -> bytes:
    packed = prefix + ipv4
    if len(prefix) <= RESERVED_BYTE:
        packed = packed[:RESERVED_BYTE] + b"\0" + packed[RESERVED_BYTE:]
    return packed.ljust(16, b"\0")


def _has_route(address: str) -> bool:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as lookup:
            lookup.connect((address, 9))  # sends nothing
    except OSError:
        return False
    return True
