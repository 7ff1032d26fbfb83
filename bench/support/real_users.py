"""The scripted Socket users around a real node, in real time and in a network namespace."""

import contextlib
import socket
import struct
import time
from collections import Counter
from typing import Any

from bench.support.servers import cpu_s_of
from tests.support.core.socket_users import PORTS, STEPS_PER_S, Users
from tests.support.core.world import NODE_ADDRESS
from tests.support.lab.namespaces import Namespace
from tests.support.servers.node import Node

USERS_NETWORK = "11.0.0.0/8"
PKTINFO = struct.Struct("i4s4s")  # the interface, our address, and the header's destination
SO_RCVBUFFORCE = 33
BUFFER_BYTES = 200_000_000
DATAGRAM_BYTES = 2048


class RealUsers(Users):
    """All users share one socket. `cpu_s` is the CPU time of the node's whole process."""

    def __init__(self, count: int, machine: Namespace, node: Node, **options: Any) -> None:
        self._machine = machine
        self._node = node
        machine.ip(f"addr add {NODE_ADDRESS}/32 dev lo", f"route add local {USERS_NETWORK} dev lo")
        self._socket = machine.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)
        self._socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
        self._started_s = 0.0
        super().__init__(count, **options)

    def restart_node(self, **_: bool) -> None:
        """Only the first start."""
        self._socket.bind(("0.0.0.0", self.users[0].peer.port))
        self._node.ports[:4] = *PORTS, *(port + 2 for port in PORTS)
        self._node.write("[cache]", f"max_bytes = {self._limits['cache_max_bytes']}")
        text = self._node.file.read_text()
        self._node.file.write_text(text.replace('"127.0.0.1"', f'"{NODE_ADDRESS}"'))
        self._node.start(through=self._machine.enter([]))
        self._started_s = time.monotonic()

    def count(self) -> Counter[str]:
        identities = self._node.query("status")["identities"]
        return sum((Counter(each["counters"]) for each in identities), Counter())

    def measure_lag_s(self) -> float:
        """How far the users are behind the clock. They then offer less than their load."""
        return time.monotonic() - self._started_s - self._step / STEPS_PER_S

    def run(self, seconds: float) -> None:
        before_s = self._read_cpu_s()
        for _ in range(round(seconds * STEPS_PER_S)):
            self._step += 1
            for action, user in self._actions.pop(self._step, ()):
                action(user)
            self._send_step()
            self._receive_waiting()
        self.cpu_s += self._read_cpu_s() - before_s

    def _read_cpu_s(self) -> float:
        assert self._node.process is not None
        return cpu_s_of(self._node.process.pid)

    def _send_step(self) -> None:
        """Spreads the datagrams over the step, because a batch would save the node wake-ups."""
        datagrams = [
            (data, address, port)
            for identity, port in enumerate(PORTS)
            for data, address, *_ in self._inputs.pop((self._step, identity), ())
        ]
        for index, (data, address, port) in enumerate(datagrams):
            self._wait_for(index / len(datagrams))
            source = PKTINFO.pack(0, socket.inet_aton(address), b"")
            ancillary = [(socket.IPPROTO_IP, socket.IP_PKTINFO, source)]
            self._socket.sendmsg([data], ancillary, 0, (NODE_ADDRESS, port))
        self._wait_for(1)

    def _wait_for(self, part_of_step: float) -> None:
        if (wait_s := part_of_step / STEPS_PER_S - self.measure_lag_s()) > 0:
            time.sleep(wait_s)

    def _receive_waiting(self) -> None:
        space = socket.CMSG_SPACE(PKTINFO.size)
        with contextlib.suppress(BlockingIOError):
            while True:
                received = self._socket.recvmsg(DATAGRAM_BYTES, space, socket.MSG_DONTWAIT)
                data, ((_, _, destination),), _, (_, port) = received
                address = socket.inet_ntoa(PKTINFO.unpack(destination)[2])
                self._receive(self._by_address[address], PORTS.index(port), data)
