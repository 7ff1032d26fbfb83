"""Turns prefix rules into the sorted, disjoint ranges of the addresses that they refuse.

Node, gateway and HTTP service search the same ranges; cext/ranges.h has the search in C.
An address is a number of 128 bits, and an IPv4 address is IPv4-mapped. The ranges are stored as
their edges: the first refused address, the next allowed one, the next refused one, and so on.
"""

import socket
import struct
from bisect import bisect_left, bisect_right
from collections.abc import Sequence

Rule = tuple[str, int, bool]  # an address, a prefix length, and whether that prefix is allowed

EDGE = struct.Struct("=QQ")
IPV4_MAPPED = 0xFFFF << 32
END = 1 << 128


def find_refused(rules: Sequence[Rule], default_allow: bool) -> list[int]:
    """The edges for rules of which the first match decides. Raises ValueError.

    Each rule and each address family adds at most two edges.
    """
    ipv4 = [rule for rule in rules if ":" not in rule[0]]
    ipv6 = [rule for rule in rules if ":" in rule[0]]
    # IPv4 comes first, because a prefix such as ::/0 contains the mapped addresses.
    ordered = [*ipv4, ("0.0.0.0", 0, default_allow), *ipv6, ("::", 0, default_allow)]
    edges: list[int] = []
    for address, length, is_allowed in reversed(ordered):
        _overwrite(edges, *_span(address, length), is_refused=not is_allowed)
    return edges[: bisect_left(edges, END)]


def contains(edges: Sequence[int], address: str) -> bool:
    """Whether an address is in one of the ranges."""
    return bisect_right(edges, _number(address)) % 2 == 1


def pack(edges: Sequence[int]) -> bytes:
    """An array of srp_edge."""
    return b"".join([EDGE.pack(*divmod(edge, 1 << 64)) for edge in edges])


def _overwrite(edges: list[int], start: int, end: int, is_refused: bool) -> None:
    """Replaces the edges in a span. Its ends need one only where the verdict changes."""
    left = bisect_left(edges, start)
    right = bisect_right(edges, end)
    opening = [start] if left % 2 != is_refused else []
    closing = [end] if right % 2 != is_refused else []
    edges[left:right] = opening + closing


def _span(address: str, length: int) -> tuple[int, int]:
    """The first address of a prefix, and the first one after it."""
    bits = 128 if ":" in address else 32
    if not 0 <= length <= bits:
        raise ValueError(f"{address}/{length}: the length must be from 0 to {bits}")
    size = 1 << (bits - length)
    start = _number(address) // size * size
    return start, start + size


def _number(address: str) -> int:
    """The module ipaddress would take several times as long, which shows with long lists."""
    try:
        if ":" in address:
            return int.from_bytes(socket.inet_pton(socket.AF_INET6, address.partition("%")[0]))
        return IPV4_MAPPED | int.from_bytes(socket.inet_pton(socket.AF_INET, address))
    except OSError:
        raise ValueError(f"{address!r} is not an IP address") from None
