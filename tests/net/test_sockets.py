"""Sockets: opened with what the loop needs, taken over from a process before us, refused with a
reason.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from srpnode.errors import OperatorError
from srpnode.net import sockets
from srpnode.net.sockets import Inherited, open_udp
from tests.support.base import needs
from tests.support.base.ports import free_port

IP_MTU_DISCOVER, IP_PMTUDISC_OMIT = 10, 5
IP_PKTINFO = 8


def test_a_socket_has_what_the_loop_needs() -> None:
    with open_udp("127.0.0.1", 0) as sock:
        assert not sock.getblocking()
        assert not os.get_inheritable(sock.fileno())
        assert (
            sock.getsockopt(socket.IPPROTO_IP, IP_PKTINFO) == 0
        )  # there is but one address that it can be
        assert sock.getsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER) == IP_PMTUDISC_OMIT
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR) == 0
        # as large as any system allows; the kernel doubles it for its own overhead
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) > 400_000
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) > 400_000
    with open_udp("0.0.0.0", 0) as sock:
        assert sock.getsockopt(socket.IPPROTO_IP, IP_PKTINFO) == 1


@needs.root("changing the user")
def test_buffers_without_privilege_are_as_large_as_allowed() -> None:
    program = """
import os, socket
from srpnode.net.sockets import open_udp
os.setgid(65534); os.setuid(65534)
s = open_udp("127.0.0.1", 0)
print(s.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF))
"""
    folder = Path(sockets.__file__).parents[2]
    done = subprocess.run(
        [sys.executable, "-c", program],
        cwd="/",
        env={**os.environ, "PYTHONPATH": str(folder)},
        capture_output=True,
        text=True,
    )
    allowed = int(Path("/proc/sys/net/core/rmem_max").read_text(encoding="ascii"))
    assert int(done.stdout) == 2 * min(allowed, sockets.RECEIVE_BYTES), done.stderr


def test_a_taken_port_is_reported_with_the_command_that_names_its_owner() -> None:
    with open_udp("127.0.0.1", 0) as sock:
        port = sock.getsockname()[1]
        with pytest.raises(
            OperatorError, match=f"UDP port {port} is taken; `ss -ulpn` names the process"
        ):
            open_udp("0.0.0.0", port)


def test_other_refusals_have_their_reason() -> None:
    with pytest.raises(
        OperatorError, match=r"no interface of this machine has the address 203\.0\.113\.9"
    ):
        open_udp("203.0.113.9", 3511)
    with pytest.raises(OperatorError, match=r"cannot bind 300\.1\.1\.1:3511"):
        open_udp("300.1.1.1", 3511)


def test_a_refusal_leaves_no_descriptor() -> None:
    port = free_port()
    with open_udp("127.0.0.1", port):
        before = len(os.listdir("/proc/self/fd"))
        for _ in range(10):
            with pytest.raises(OperatorError):
                open_udp("127.0.0.1", port)
        assert len(os.listdir("/proc/self/fd")) == before


def test_inherited_sockets_are_found_by_what_they_are_bound_to() -> None:
    port = free_port()
    first, second = open_udp("127.0.0.1", 0), open_udp("0.0.0.0", 0)
    names = [first.getsockname(), second.getsockname()]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.sendto(b"waits", names[0])
    fds = [
        second.dup().detach(),
        first.dup().detach(),
        first.dup().detach(),
    ]  # any order, one twice
    first.close()
    second.close()
    inherited = Inherited(fds)
    assert len(inherited) == 2
    with inherited.open_udp(*names[0]) as one, inherited.open_udp("127.0.0.1", port) as other:
        assert one.getsockname() == names[0]
        assert one.recv(10) == b"waits"
        assert not os.get_inheritable(one.fileno())
        assert one.getsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER) == IP_PMTUDISC_OMIT
        assert other.getsockname() == ("127.0.0.1", port)  # not kept, so opened
        with pytest.raises(
            OperatorError
        ):  # the second port is still held, by a socket nobody asked for
            open_udp(*names[1])
        assert inherited.close_rest() == [names[1]]
        with open_udp(*names[1]):
            pass
    assert len(inherited) == 0


def test_what_is_no_bound_udp_socket_is_left_alone() -> None:
    reading, writing = os.pipe()
    with socket.socket() as tcp, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as unbound:
        assert len(Inherited([reading, tcp.fileno(), unbound.fileno(), 10**6])) == 0
        for fd in (reading, tcp.fileno(), unbound.fileno()):
            os.fstat(fd)
    os.close(reading)
    os.close(writing)


def test_a_released_port_is_bound_once_the_service_manager_closes_its_copy():
    stored = open_udp("0.0.0.0", 0)
    port = stored.getsockname()[1]
    inherited = Inherited([stored.dup().detach()])
    assert inherited.close_rest(keep={("127.0.0.1", port)}) == [("0.0.0.0", port)]
    threading.Timer(0.05, stored.close).start()
    with inherited.open_udp("127.0.0.1", port) as sock:
        assert sock.getsockname() == ("127.0.0.1", port)
