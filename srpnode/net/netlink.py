"""Asks Linux for addresses, and listens for changes of addresses and routes.

The client runs inside other programs, and importing pyroute2 would cost each about 15 MB for the
two kinds of message that it needs. So this file decodes them itself. Only the server uses pyroute2.
"""

import contextlib
import fcntl
import os
import socket
import struct
from collections.abc import Iterator

from srpnode.net.routes import Address

RTM_GETADDR = 22
NLM_F_REQUEST, NLM_F_DUMP = 0x1, 0x300
NLMSG_ERROR, NLMSG_DONE = 2, 3
NETLINK_TIMEOUT_S = 10.0
SIOCGIFFLAGS = 0x8913
IFF_UP_AND_RUNNING = 0x41
RTM_NEWROUTE = 24
GROUPS = 0x1 | 0x10 | 0x40 | 0x100 | 0x400  # links; addresses and routes of IPv4 and IPv6
ROUTE_HEAD = struct.Struct("4xH10xBB")  # type of the message, family, length of the prefix
IFA_ADDRESS, IFA_LOCAL = 1, 2
ADDRESS_REQUEST = struct.Struct("IHH8xB7x")  # length, type and flags of the message; family
ADDRESS_HEAD = struct.Struct("16xxB2xI")  # length of the prefix, index of the interface
ATTRIBUTE_HEAD = struct.Struct("HH")  # length, type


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


def _decode_address(message: bytes) -> Address:
    """On a point-to-point link, IFA_ADDRESS is that of the other end."""
    prefix_length, index = ADDRESS_HEAD.unpack_from(message)
    attributes = _decode_attributes(message[ADDRESS_HEAD.size :])
    packed = attributes.get(IFA_LOCAL) or attributes[IFA_ADDRESS]
    return Address(socket.inet_ntoa(packed), is_up(index), prefix_length, index)


def _decode_attributes(rest: bytes) -> dict[int, bytes]:
    attributes = {}
    while rest:
        size, kind = ATTRIBUTE_HEAD.unpack_from(rest)
        attributes[kind] = rest[ATTRIBUTE_HEAD.size : size]
        rest = rest[(size + 3) & ~3 :]
    return attributes


def is_up(index: int) -> bool:
    """Whether an interface is up and has a carrier. Raises OSError."""
    request = struct.pack("16s24x", os.fsencode(socket.if_indextoname(index)))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        (flags,) = struct.unpack_from("H", fcntl.ioctl(probe, SIOCGIFFLAGS, request), 16)
    return bool(flags & IFF_UP_AND_RUNNING == IFF_UP_AND_RUNNING)


def read_addresses() -> tuple[Address, ...]:
    """All IPv4 addresses. None without netlink, or if an interface disappears meanwhile."""
    question = ADDRESS_REQUEST.pack(
        ADDRESS_REQUEST.size, RTM_GETADDR, NLM_F_REQUEST | NLM_F_DUMP, socket.AF_INET
    )
    with contextlib.suppress(OSError):
        return tuple(map(_decode_address, _ask_kernel(question)))
    return ()


def _ask_kernel(question: bytes) -> Iterator[bytes]:
    """The messages of the kernel's answer to a netlink request."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0) as netlink:
        netlink.settimeout(NETLINK_TIMEOUT_S)
        netlink.send(question)
        while True:
            data = netlink.recv(65_536)
            while data:
                size, kind = struct.unpack_from("IH", data)
                if kind == NLMSG_DONE:
                    return
                if kind == NLMSG_ERROR:
                    raise OSError("the kernel has refused the netlink request")
                yield data[:size]
                data = data[(size + 3) & ~3 :]
