"""Opens a listening TCP port, and finds out whether a port is taken."""

import contextlib
import errno
import os
import socket

from srpnode import parse
from srpnode.errors import OperatorError

TCP_LISTEN = "0A"  # in /proc/net/tcp


def listen(address: str, key: str) -> socket.socket:
    """A listening TCP socket at ADDRESS:PORT. Raises OperatorError, which names `key`."""
    host, port = parse.endpoint(address)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family, backlog=16)
    except OSError as error:
        problem = f"TCP port {port} of {host} cannot be bound ({os.strerror(error.errno or 0)})"
        hints = {
            errno.EADDRINUSE: f"`ss -tlpn 'sport = :{port}'` shows its owner",
            errno.EADDRNOTAVAIL: "no interface has this address",
        }
        hint = hints.get(error.errno or 0, 'set another one, or "" for none')
        raise OperatorError(f"{key}: {problem}; {hint}") from None


def has_tcp_listener(port: int) -> bool:
    """Whether any program listens on this port. Unlike bind(), this needs no privileges."""
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError), open(f"/proc/self/net/{table}") as file:
            for _, local, _, state, *_ in map(str.split, file):
                if state == TCP_LISTEN and local.endswith(f":{port:04X}"):
                    return True
    return False
