"""Addresses of this machine, and which one to advertise."""

import contextlib
import ipaddress
import socket
from dataclasses import dataclass
from typing import Any

from srpnode.config import issuers
from srpnode.config.schema import Config, Listen
from srpnode.net.netlink import is_up
from srpnode.net.routes import OUTSIDE6, Address, source_towards
from srpnode.process import own_names

IPV6_ADDR_PREFERENCES = 72
IPV6_PREFER_SRC_PUBLIC = 2  # a stable address, not a temporary one
LOOPBACK = "127.0.0.1"
OWN_HOSTNAME = "127.0.1.1"  # Debian's /etc/hosts gives the machine's own name this address
OUTSIDE = "1.1.1.1"  # to look up the route to the Internet; nothing is sent there
GLOBAL6 = ipaddress.IPv6Network("2000::/3")
PRIVATE = [
    ipaddress.IPv4Network(text)
    for text in (
        "10.0.0.0/8",
        "172.16.0.0/12",
        "192.168.0.0/16",
        "100.64.0.0/10",
        "127.0.0.0/8",
        "169.254.0.0/16",
        "0.0.0.0/8",
    )
]


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The machine's addresses, and the source address of the default route ("" without one)."""

    addresses: tuple[Address, ...]
    outside: str
    uplink: int = 0  # the index of the default route's interface; 0: none

    def only(self, advertised: str) -> str:
        """The only address besides 127.0.0.1; "" when there may be several.

        An advertised address that no interface has can still be local, through a `local` route.
        """
        others = {item.address for item in self.addresses} - {LOOPBACK}
        if len(others) > 1 or not self.addresses or advertised not in {*others, LOOPBACK}:
            return ""
        return others.pop() if others else LOOPBACK

    def is_floating(self, address: str) -> bool:
        """Whether this machine has an address, but sends to the Internet from another one."""
        if self.outside in ("", address) or address.startswith("127."):
            return False
        is_assigned = any(item.address == address for item in self.addresses)
        return is_assigned or source_towards(address) == address  # a `local` route

    def inner_subnets(self) -> list[tuple[int, str, int]]:
        """The private subnets whose hosts reach a public address of ours without a NAT.

        Each is (interface index, address, prefix length). Interfaces that lead to the Internet are
        left out, because forged datagrams arrive there.
        """
        outer = {item.index for item in self.addresses if not is_private(item.address)}
        if not outer:
            return []
        outer |= {item.index for item in self.addresses if item.address in (self.outside, LOOPBACK)}
        if self.uplink and self.uplink not in outer:
            return []  # the public address is routed over private links, and any may be an uplink
        inner = [item for item in self.addresses if item.index not in outer]
        return [(item.index, item.address, item.prefix_length) for item in inner]

    def advertised(self, listen: Listen, seen: str = "") -> str:
        """The address to advertise for one [[listen]].

        `seen` is our address as other peers see it. It is used if our own address is private, as
        behind a 1:1 NAT.
        """
        if address := own_names.resolve(listen.advertise.partition(":")[0]):
            return address
        own = self._own(listen)
        return seen if seen and is_private(own) and not is_private(seen) else own

    def _own(self, listen: Listen) -> str:
        """The bound address, else the source address of the default route, else any that is up."""
        if listen.address != "0.0.0.0":
            return listen.address
        usable = (item.address for item in self.addresses if item.up and item.address != LOOPBACK)
        return self.outside or next(usable, LOOPBACK)


def sibling_address(own: Listen, sibling: Listen) -> str:
    """The address at which an identity reaches another of this process, and gets its datagrams.

    It is never the advertised address, which may belong to a NAT or move to another machine.
    """
    if sibling.address != "0.0.0.0":
        return sibling.address
    if own.address == "0.0.0.0":
        return LOOPBACK
    # The kernel sends to a secondary address from the primary one.
    return source_towards(own.address) or own.address


def bound_ipv6(listen: Listen) -> str:
    """The IPv6 address that an identity binds, or ""."""
    if listen.address6 != "auto":
        return listen.address6
    return "::" if listen.address == "0.0.0.0" else ""


def advertised_ipv6(listen: Listen) -> str:
    """The IPv6 address at which clients reach an identity, or ""."""
    bound = bound_ipv6(listen)
    if bound and (address := own_names.resolve(listen.advertise6, socket.AF_INET6)):
        return address
    return public_ipv6() if bound == "::" else bound


def public_ipv6() -> str:
    """The source address of the IPv6 default route if it is a global one, else ""."""
    with contextlib.suppress(OSError), socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
        probe.setsockopt(socket.IPPROTO_IPV6, IPV6_ADDR_PREFERENCES, IPV6_PREFER_SRC_PUBLIC)
        probe.connect((OUTSIDE6, 9))  # a route lookup
        address = str(probe.getsockname()[0])
        if ipaddress.IPv6Address(address) in GLOBAL6:
            return address
    return ""


def all_ipv6() -> list[str]:
    """The IPv6 addresses of this machine, without link-local ones."""
    with contextlib.suppress(OSError), open("/proc/self/net/if_inet6") as file:
        found = [ipaddress.IPv6Address(int(line.split()[0], 16)) for line in file]
        return [str(address) for address in found if not address.is_link_local]
    return []


def is_private(address: str) -> bool:
    """Whether the Internet has no route to that address."""
    return any(ipaddress.ip_address(address) in network for network in PRIVATE)


def snapshot_for(config: Config) -> Snapshot:
    """Like snapshot(), but without addresses for a node that has no use for them.

    A node that is bound to loopback needs them only to check the proofs of tokens and secrets.
    """
    is_local = all(ipaddress.ip_address(listen.address).is_loopback for listen in config.listen)
    checks_proofs = issuers.effective(config) or config.access.federation_secret_file
    return Snapshot((), "") if is_local and not checks_proofs else snapshot()


def snapshot() -> Snapshot:
    """The present addresses of this machine. It has none where netlink is forbidden."""
    # The gateway, the HTTP service and most commands need this module, but not pyroute2's memory.
    from pyroute2 import IPRoute, NetlinkError  # type: ignore[import-untyped]

    addresses: tuple[Address, ...] = ()
    uplink = 0
    with contextlib.suppress(OSError, NetlinkError), IPRoute() as kernel:
        addresses = tuple(map(_to_address, kernel.get_addr(family=socket.AF_INET)))
        for route in kernel.route("get", dst=OUTSIDE):  # it raises without a route
            uplink = route.get_attr("RTA_OIF") or 0
    return Snapshot(addresses, source_towards(OUTSIDE), uplink)


def _to_address(message: Any) -> Address:
    """On a point-to-point link, IFA_ADDRESS is that of the other end. Raises OSError."""
    address = message.get_attr("IFA_LOCAL") or message.get_attr("IFA_ADDRESS")
    return Address(address, is_up(message["index"]), message["prefixlen"], message["index"])
