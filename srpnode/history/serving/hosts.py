"""The host names under which clients may use this history.

A client's proofs cover the host that it has dialled. If any host were accepted, another server that
the client contacts could forward those proofs, and open the client's rooms here.
"""

import contextlib
import ipaddress
import socket

from srpnode import parse
from srpnode.config.schema import Config

DISCARD_PORT = 9


class Hosts:
    """Contains `history.hosts`, or without them this machine's own names and addresses.

    advertised   the node's addresses, which a NAT may own; the HTTP service keeps them current
    """

    def __init__(self) -> None:
        self.advertised: set[str] = set()
        self._listed: set[str] = set()
        self._own_names: set[str] = set()

    def configure(self, config: Config) -> None:
        self._listed = {parse.ascii_host(parse.endpoint(at)[0]) for at in config.history.hosts}
        names = ["localhost", socket.gethostname()]
        for listen in config.listen:
            names += listen.advertise.partition(":")[0], listen.advertise6
        self._own_names = {parse.ascii_host(name) for name in names} - {"", "auto"}

    def __contains__(self, host: object) -> bool:
        host = parse.ascii_host(str(host))
        if self._listed:
            return host in self._listed
        return host in self._own_names or host in self.advertised or _is_own_address(host)


def _is_own_address(host: str) -> bool:
    """Asks the routing table, because the sandbox forbids netlink. Nothing is sent."""
    with contextlib.suppress(OSError, ValueError):
        family = socket.AF_INET6 if ipaddress.ip_address(host).version == 6 else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            if family == socket.AF_INET:
                probe.bind((host, 0))  # else a secondary address has the primary one as its source
            probe.connect((host, DISCARD_PORT))
            return bool(probe.getsockname()[0] == host)
    return False
