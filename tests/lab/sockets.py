"""UDP sockets inside namespaces."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.lab.namespaces import Namespace
from tests.support.lab.world import INTRODUCERS

SILENCE_S = 0.15
ARRIVAL_S = 5.0
ONE, TWO = INTRODUCERS


@contextmanager
def udp(namespace: Namespace, address: str = "0.0.0.0", port: int = 0) -> Iterator[socket.socket]:
    """A bound UDP socket inside a namespace."""
    with namespace.socket(socket.AF_INET, socket.SOCK_DGRAM) as made:
        made.bind((address, port))
        yield made


def arrives(
    receiver: socket.socket, within_s: float = SILENCE_S
) -> tuple[bytes, tuple[str, int]] | None:
    """The next datagram and its source, or None after some silence."""
    receiver.settimeout(within_s)
    try:
        return receiver.recvfrom(100)
    except TimeoutError:
        return None
