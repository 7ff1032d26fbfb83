"""UDP sockets for the loop: opened, bound and prepared, or taken over from a previous process."""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import os
import socket
import time
from collections.abc import Callable, Container, Iterable

from srpnode.errors import OperatorError
from srpnode.net.loop import prepare

# Room for 0.1 s of 100 000 small datagrams a second. In an overload a larger receive buffer would
# only make datagrams wait longer.
RECEIVE_BYTES = 4 << 20
SEND_BYTES = 4 << 20
RELEASE_TIMEOUT_S = 3.0
LOW_PORT_REMEDY = (
    "ports below 1024 need CAP_NET_BIND_SERVICE; with `systemctl edit`, add it to "
    "AmbientCapabilities= and CapabilityBoundingSet="
)


def open_udp(address: str, port: int) -> socket.socket:
    """A bound and prepared socket; with port 0 the system chooses one.

    Raises OperatorError.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with contextlib.ExitStack() as on_failure:
            sock = on_failure.enter_context(socket.socket(family, socket.SOCK_DGRAM))
            if family == socket.AF_INET6:
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, True)
            sock.bind((address, port))
            _prepared(sock)
            on_failure.pop_all()
            return sock
    except OSError as error:
        raise OperatorError(_bind_problem(address, port, error)) from error


def open_twins(
    address: str,
    sockets: Iterable[socket.socket],
    open_one: Callable[[str, int], socket.socket] = open_udp,
) -> list[socket.socket]:
    """IPv6 sockets on the ports of these IPv4 sockets: all of them, or OperatorError."""
    with contextlib.ExitStack() as on_failure:
        ports = [sock.getsockname()[1] for sock in sockets]
        twins = [on_failure.enter_context(open_one(address, port)) for port in ports]
        on_failure.pop_all()
        return twins


class Inherited:
    """Sockets that a previous process left open, kept for us by the service manager.

    Each socket tells its own address; the order and the names of the descriptors mean nothing.
    Descriptors that are not bound UDP sockets are left alone.
    """

    def __init__(self, fds: Iterable[int]) -> None:
        self._sockets: dict[tuple[str, int], socket.socket] = {}
        self._released: set[int] = set()  # ports
        for fd in fds:
            sock = _as_udp(fd)
            if sock is None:
                continue
            name: tuple[str, int] = sock.getsockname()[:2]
            if name in self._sockets:  # a second descriptor of the same port
                sock.close()
            else:
                self._sockets[name] = sock

    def __len__(self) -> int:
        return len(self._sockets)

    def open_udp(self, address: str, port: int) -> socket.socket:
        """The inherited socket of this address and port with its datagrams, else a new one."""
        sock = self._sockets.pop((_numeric(address), port), None)
        if sock is not None:
            return _prepared(sock)
        # systemd closes its copy of a released socket asynchronously, even after a barrier.
        deadline = time.monotonic() + RELEASE_TIMEOUT_S
        while port in self._released and time.monotonic() < deadline:
            with contextlib.suppress(OperatorError):
                return open_udp(address, port)
            time.sleep(0.01)
        return open_udp(address, port)

    def close_rest(self, keep: Container[tuple[str, int]] = ()) -> list[tuple[str, int]]:
        """Closes the unopened sockets that are not in `keep`, and returns their endpoints."""
        rest = [name for name in self._sockets if name not in keep]
        for name in rest:
            self._sockets.pop(name).close()
            self._released.add(name[1])
        return rest


def _prepared(sock: socket.socket) -> socket.socket:
    sock.setblocking(False)
    prepare(sock.fileno(), RECEIVE_BYTES, SEND_BYTES)
    return sock


def _as_udp(fd: int) -> socket.socket | None:
    try:
        sock = socket.socket(fileno=fd)
    except OSError:
        return None
    is_udp = sock.family in (socket.AF_INET, socket.AF_INET6) and sock.type == socket.SOCK_DGRAM
    if not is_udp or sock.getsockname()[1] == 0:
        sock.detach()
        return None
    os.set_inheritable(fd, False)
    return sock


def _numeric(address: str) -> str:
    """The address as getsockname() writes it."""
    return str(ipaddress.ip_address(address or "0.0.0.0"))


def _bind_problem(address: str, port: int, error: OSError) -> str:
    where = f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
    if error.errno == errno.EADDRINUSE:
        return f"cannot bind {where}: UDP port {port} is taken; `ss -ulpn` names the process"
    if error.errno == errno.EADDRNOTAVAIL:
        return f"cannot bind {where}: no interface of this machine has the address {address}"
    if error.errno in (errno.EACCES, errno.EPERM) and 0 < port < 1024:
        return f"cannot bind {where}: {LOW_PORT_REMEDY}"
    return f"cannot bind {where}: {error.strerror}"
