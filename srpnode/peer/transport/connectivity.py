"""Tells the core of this machine's addresses, and of each change that affects its paths."""

import asyncio
import contextlib
import ipaddress
from typing import NamedTuple

from srpnode.core.addresses import path_to
from srpnode.net import routes
from srpnode.net.system import system
from srpnode.peer.errors import NetworkError, PathMtuError
from srpnode.peer.options import Options
from srpnode.peer.transport.bootstrap import Bootstrap
from srpnode.peer.transport.core import Core

SETTLE_S = 0.05  # one change causes several netlink messages
ANY = "0.0.0.0"


class Uplink(NamedTuple):
    """The addresses from which we reach bootstrap nodes. Other interfaces do not matter."""

    sources: dict[str, str]  # by address of the node; "" without a route or a carrier
    subnets: list[tuple[str, int]]  # the private ones, with the length of their prefix
    address6: str


class Connectivity:
    """Watches the network of one peer."""

    def __init__(self, core: Core, bootstrap: Bootstrap, options: Options) -> None:
        self._core = core
        self._bootstrap = bootstrap
        self._options = options
        self._uplink = Uplink({}, [], "")
        self._is_stale = asyncio.Event()
        self._has_new_gateway = False

    def refresh(self) -> None:
        self._is_stale.set()

    def recover(self) -> None:
        self._core.reflect()
        self._bootstrap.hurry()

    def check_size(self, size: int) -> None:
        """Raises PathMtuError if no path is known to carry a published datagram of this size."""
        limits = [node.max_datagram for node in self._bootstrap.answering]
        if limits and all(0 < limit < size for limit in limits):
            limits += [row["maxDatagram"] or 0 for row in self._core.peers() if not row["indexed"]]
            if max(limits) < size:
                raise PathMtuError(
                    f"this event needs datagrams of {size} bytes, but the network carries only "
                    f"{max(limits)}: allow IP fragments, raise the MTU, or publish smaller events"
                )

    async def run(self) -> None:
        with contextlib.ExitStack() as stack:
            with contextlib.suppress(OSError):  # without netlink, the core's probes notice changes
                stack.enter_context(system.watch_network(self._on_change))
            while True:
                await self._is_stale.wait()
                self._is_stale.clear()
                with contextlib.suppress(NetworkError):
                    self._update()
                await asyncio.sleep(SETTLE_S)

    def _on_change(self, has_new_gateway: bool) -> None:
        self._has_new_gateway |= has_new_gateway
        self.refresh()

    def _update(self) -> None:
        before = self._uplink
        now = self._read_uplink()
        has_new_gateway = self._has_new_gateway
        self._has_new_gateway = False
        self._uplink = now
        if self._options["local_addresses"]:
            self._core.set_interfaces(now.subnets, now.address6)
        if has_new_gateway or any(
            source and source != before.sources.get(node, source)
            for node, source in now.sources.items()
        ):
            self.recover()

    def _read_uplink(self) -> Uplink:
        bound = self._options["address"]
        sources = {
            node.address: routes.source_towards(node.address) if bound == ANY else bound
            for node in self._bootstrap.nodes.values()
            if not ipaddress.ip_address(node.address).is_loopback
        }
        own = system.read_addresses() if sources else ()
        down = {each.address for each in own if not each.up}
        # A subnet outlives its default route, as local paths do.
        used = {*sources.values(), *(address for address, _ in self._uplink.subnets)} - down
        local = [each for each in own if each.address in used and path_to(each.address) == "local"]
        if bound == ANY:
            local = [routes.source_in_subnet(each, own) for each in local]
        return Uplink(
            {node: "" if source in down else source for node, source in sources.items()},
            [(each.address, each.prefix_length) for each in dict.fromkeys(local)],
            routes.source_towards(routes.OUTSIDE6) if sources and self._core.has_ipv6 else "",
        )
