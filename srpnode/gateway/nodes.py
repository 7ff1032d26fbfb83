"""Where the nodes of this server are, as they tell others."""

import contextlib
import ipaddress
import selectors
import socket
from typing import NamedTuple

from srpnode.config.schema import Config, Listen, advertised_port
from srpnode.core import codec
from srpnode.gateway import gateway
from srpnode.net.ping import encode_ping


class Identity(NamedTuple):
    """One identity of the node."""

    address: str  # advertised
    inside: str  # where the gateway reaches it
    port: int
    probe_port: int
    advertised_port: int
    is_local: bool  # the advertised address belongs to this machine


class Nodes:
    """Pings each identity as a browser session does: its pong has the address that others see."""

    def __init__(
        self, config: Config, selector: selectors.BaseSelector, stack: contextlib.ExitStack
    ) -> None:
        self.configure(config)
        self._told: dict[tuple[str, int], Identity] = {}  # by the endpoint that is asked
        self._socket = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        self._socket.setblocking(False)
        self._socket.bind((str(ipaddress.IPv4Network(config.web.network)[1]), 0))
        selector.register(self._socket, selectors.EVENT_READ, lambda _mask: self._read())

    def configure(self, config: Config) -> None:
        """The next answers use these advertised ports."""
        self._listen = {(_inside(listen), listen.port): listen for listen in config.listen}

    def ask(self) -> None:
        """Asks all nodes."""
        ping = encode_ping()
        for endpoint in self._listen:
            with contextlib.suppress(OSError):  # it does not run
                self._socket.sendto(ping, endpoint)

    def are_known(self) -> bool:
        """Whether all have answered."""
        return len(self._told) == len(self._listen)

    def _read(self) -> None:
        """Takes an answer. Local programs alone can send one here."""
        with contextlib.suppress(OSError, codec.Malformed, KeyError):
            data, source = self._socket.recvfrom(2_048)
            if codec.decode(data)["type"] != codec.PONG or source not in self._listen:
                return
            address = str(codec.read_message(data)["address"])
            listen = self._listen[source]
            self._told[source] = Identity(
                address,
                _inside(listen),
                listen.port,
                listen.probe_port,
                advertised_port(listen),
                _is_local(address),
            )
            gateway.set_nodes([self._told[each] for each in self._listen if each in self._told])


def _is_local(address: str) -> bool:
    with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind((address, 0))
        probe.connect(probe.getsockname())  # bind() alone succeeds with ip_nonlocal_bind
        return True
    return False


def _inside(listen: Listen) -> str:
    return "127.0.0.1" if listen.address == "0.0.0.0" else listen.address
