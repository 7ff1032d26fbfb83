"""The addresses of this machine, and which one a route uses."""

import contextlib
import ipaddress
import socket
from collections.abc import Sequence
from dataclasses import dataclass, field

OUTSIDE6 = "2000::"  # to look up the IPv6 default route


@dataclass(frozen=True, slots=True)
class Address:
    """One IPv4 address of this machine."""

    address: str
    up: bool  # its link is up and has a carrier
    prefix_length: int = 32
    index: int = field(default=0, compare=False)  # of its interface; 0: unknown


def source_towards(address: str) -> str:
    """The source address of the route to an address, or "". Nothing is sent."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((address, 9))
        return str(probe.getsockname()[0]).partition("%")[0]
    return ""


def source_in_subnet(own: Address, addresses: Sequence[Address]) -> Address:
    """Which of our addresses the hosts in the subnet of `own` see, as with Wi-Fi and a cable."""
    subnet = ipaddress.IPv4Network((own.address, own.prefix_length), strict=False)
    ours = {at.address: at for at in addresses if ipaddress.IPv4Address(at.address) in subnet}
    if len(ours) == 1:
        return own
    neighbours = (host for host in map(str, subnet.hosts()) if host not in ours)
    return ours.get(source_towards(next(neighbours, own.address)), own)
