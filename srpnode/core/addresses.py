"""Converts IP addresses between text and the 4 or 16 bytes that the core stores."""

import ipaddress
import socket

PRIVATE = [
    ipaddress.ip_network(text)
    for text in ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "169.254.0.0/16")
]


def pack(address: str | int) -> bytes:
    """Raises ValueError unless the address is IPv4 or IPv6."""
    return ipaddress.ip_address(address).packed


def unpack(packed: bytes) -> str:
    return socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed)


def path_to(address: str) -> str:
    """The kind of a direct path to an address: "ipv6", "local" (private IPv4) or "direct"."""
    if ":" in address:
        return "ipv6"
    parsed = ipaddress.IPv4Address(address)
    return "local" if any(parsed in network for network in PRIVATE) else "direct"
