"""Asks the kernel for addresses and routes, and listens for their changes."""

import contextlib
import fcntl
import functools
import importlib.util
import os
import socket
import struct
import sys
import types
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

RTM_GETADDR = 22
NLM_F_REQUEST, NLM_F_DUMP = 0x1, 0x300
NLMSG_DONE = 3
NETLINK_TIMEOUT_S = 10.0
SIOCGIFFLAGS = 0x8913
IFF_UP_AND_RUNNING = 0x41
RTM_NEWROUTE = 24
GROUPS = 0x1 | 0x10 | 0x40 | 0x100 | 0x400  # links; addresses and routes of IPv4 and IPv6
ROUTE_HEAD = struct.Struct("4xH10xBB")  # type of the message, family, length of the prefix
OUTSIDE6 = "2000::"  # to look up the IPv6 default route


@dataclass(frozen=True, slots=True)
class Address:
    """One IPv4 address of this machine."""

    address: str
    up: bool  # its link is up and has a carrier
    prefix_length: int = 32


def source_towards(address: str) -> str:
    """The source address of the route to an address, or "". Nothing is sent."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((address, 9))
        return str(probe.getsockname()[0]).partition("%")[0]
    return ""


@contextlib.contextmanager
def subscribe() -> Iterator[socket.socket]:
    """A socket that becomes readable when a link, address or route changes. Raises OSError."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0) as changes:
        changes.bind((0, GROUPS))
        yield changes


def read_changes(changes: socket.socket) -> bool:
    """Takes one notification. Returns whether it announces an IPv4 default route."""
    try:
        return ROUTE_HEAD.unpack_from(changes.recv(65_536)) == (RTM_NEWROUTE, socket.AF_INET, 0)
    except (OSError, struct.error):  # after an overrun, the caller's next look finds the changes
        return False


def read_addresses() -> tuple[Address, ...]:
    """All IPv4 addresses. None without netlink, or if an interface disappears meanwhile."""
    with contextlib.suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        return tuple(_read_addresses(probe))
    return ()


@functools.cache
def _address_message() -> Any:
    """Imports pyroute2's codec for addresses without the package, which takes 20 MB and 100 ms.

    The stand-in for the package is removed again, because the application may need the real one.
    """
    is_loaded = "pyroute2" in sys.modules
    if not is_loaded:
        spec = importlib.util.find_spec("pyroute2")
        package = sys.modules["pyroute2"] = types.ModuleType("pyroute2")
        package.__path__ = list(spec.submodule_search_locations or []) if spec else []
    try:
        return importlib.import_module("pyroute2.netlink.rtnl.ifaddrmsg").ifaddrmsg
    finally:
        for name in () if is_loaded else tuple(sys.modules):
            if name.partition(".")[0] == "pyroute2":
                del sys.modules[name]


def _read_addresses(probe: socket.socket) -> Iterator[Address]:
    ifaddrmsg = _address_message()
    question = ifaddrmsg()
    question["family"] = socket.AF_INET
    question["header"].update(type=RTM_GETADDR, flags=NLM_F_REQUEST | NLM_F_DUMP)
    question.encode()
    for data in _ask_kernel(question.data):
        message = ifaddrmsg(data)
        message.decode()
        address = message.get_attr("IFA_LOCAL") or message.get_attr("IFA_ADDRESS")
        request = struct.pack("16s24x", os.fsencode(socket.if_indextoname(message["index"])))
        (flags,) = struct.unpack_from("H", fcntl.ioctl(probe, SIOCGIFFLAGS, request), 16)
        is_up = flags & IFF_UP_AND_RUNNING == IFF_UP_AND_RUNNING
        yield Address(address, is_up, message["prefixlen"])


def _ask_kernel(question: bytes) -> Iterator[bytes]:
    """The messages of the kernel's answer to a netlink dump request."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0) as netlink:
        netlink.settimeout(NETLINK_TIMEOUT_S)
        netlink.send(question)
        while True:
            data = netlink.recv(65_536)
            while data:
                size, kind = struct.unpack_from("IH", data)
                if kind == NLMSG_DONE:
                    return
                yield data[:size]
                data = data[(size + 3) & ~3 :]
