"""Converts IP addresses between text and the 4 or 16 bytes that the core stores."""

import ipaddress
import socket


def pack(address: str | int) -> bytes:
    """Raises ValueError unless the address is IPv4 or IPv6."""
    return ipaddress.ip_address(address).packed


def unpack(packed: bytes) -> str:
    return socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed)
