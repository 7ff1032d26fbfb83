"""Ports for the programs that tests start.

A port stays unbound until its program opens it, and again during a restart. The kernel could give
an ephemeral port to any other socket meanwhile, so each worker has a range of its own below those.
"""

import itertools
import os
import socket

from tests.support.base import parallel

FIRST_PORT = 14_000  # above the fixed ports of tests/compat and of the load in bench/
PORTS_PER_WORKER = 1700  # the last range ends below 32768

# A process that a test starts has the range of its worker, and so must begin elsewhere in it.
_offsets = itertools.count(int.from_bytes(os.urandom(2)))


def free_port() -> int:
    """A port that no address uses for UDP or TCP. None repeats until the range is used up."""
    first = FIRST_PORT + parallel.worker_number() * PORTS_PER_WORKER
    for _ in range(PORTS_PER_WORKER):
        port = first + next(_offsets) % PORTS_PER_WORKER
        if _is_free(port):
            return port
    raise OSError(f"all {PORTS_PER_WORKER} ports from {first} on are in use")


def free_ports(count: int) -> list[int]:
    return [free_port() for _ in range(count)]


def _is_free(port: int) -> bool:
    with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        try:
            tcp.bind(("0.0.0.0", port))
            udp.bind(("0.0.0.0", port))
        except OSError:
            return False
    return True
