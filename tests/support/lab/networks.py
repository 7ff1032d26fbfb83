"""Access networks that differ in more than their NAT: blocked UDP, a small MTU, and IPv6."""

import contextlib
import subprocess
import tempfile
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path

from tests.support.lab.link import Link
from tests.support.lab.nat import LAN, NatKind
from tests.support.lab.world import Site, World

INTERNET6 = "2001:db8::"
SERVER6 = f"{INTERNET6}10"
NAT64_PREFIX = "2001:db8:64:64::"  # a /96
SMALL_MTU = 1280

STATEFUL_FIREWALL = """table ip6 firewall { chain forward {
    type filter hook forward priority 0; iifname "wan" ct state != { established, related } drop
}; }
"""
NO_UDP = """table inet restriction { chain forward {
    type filter hook forward priority 0; meta l4proto udp drop
}; }
"""
# The priority comes before that of reassembly.
NO_FRAGMENTS = """table inet restriction { chain early {
    type filter hook prerouting priority -450; ip frag-off & 0x3fff != 0 drop; exthdr frag exists drop
}; }
"""


class NetworkKind(StrEnum):
    UDP_BLOCKED = "udp-blocked"
    SMALL_MTU = "small-mtu"  # and IP fragments are dropped
    IPV6_ONLY = "ipv6-only"
    NAT64 = "nat64"  # IPv6 only, and the server is reachable only through the translator
    DUAL_STACK = "dual-stack"  # a symmetric NAT for IPv4


def block_udp(site: Site) -> None:
    site.edge.run("nft", "-f", "-", stdin=NO_UDP)


def allow_udp(site: Site) -> None:
    site.edge.run("nft", "delete table inet restriction")


class Networks(contextlib.ExitStack):
    """Builds sites of all kinds in a world. Make it before the server starts."""

    def __init__(self, world: World) -> None:
        super().__init__()
        self._world = world
        self._folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        # A bridge otherwise adopts the address of a new port, and neighbour caches go stale.
        world.internet.ip("link set internet address 02:00:00:00:00:01")
        world.internet.sysctl({"ipv6/conf/all/forwarding": 1})
        world.internet.ip(f"addr add {INTERNET6}1/64 dev internet nodad")
        world.introducers.ip(
            f"addr add {SERVER6}/64 dev wan nodad", f"route add ::/0 via {INTERNET6}1"
        )

    def site(self, name: str, kind: NatKind | NetworkKind, link: Link | None) -> Site:
        if isinstance(kind, NatKind):
            return self._world.site(name, kind, link=link)
        nat = NatKind.SYMMETRIC if kind is NetworkKind.DUAL_STACK else NatKind.PORT_RESTRICTED
        site = self._world.site(name, nat, link=link)
        host = site.hosts[0].namespace
        if kind is NetworkKind.UDP_BLOCKED:
            block_udp(site)
        elif kind is NetworkKind.SMALL_MTU:
            for namespace in (site.edge, host):
                namespace.ip(f"link set lan mtu {SMALL_MTU}")
                namespace.run("nft", "-f", "-", stdin=NO_FRAGMENTS)
        else:
            self._add_ipv6(site, is_routed=kind is not NetworkKind.NAT64)
        if kind in (NetworkKind.IPV6_ONLY, NetworkKind.NAT64):
            host.ip(f"addr flush dev lan to {LAN}")
        if kind is NetworkKind.NAT64:
            self._add_translator(site)
        return site

    def with_dns64(self, command: Sequence[str]) -> list[str]:
        """A command that gets the answer of a DNS64 resolver from a private hosts file."""
        hosts = self._folder / "hosts"
        hosts.write_text(f"{NAT64_PREFIX}192.0.0.170 ipv4only.arpa\n")
        script = 'mount --bind "$0" /etc/hosts && exec "$@"'
        return ["unshare", "--mount", "sh", "-c", script, str(hosts), *command]

    def _add_ipv6(self, site: Site, is_routed: bool) -> None:
        number = site.address.rpartition(".")[2]
        lan, wan = f"2001:db8:{number}::", f"{INTERNET6}{number}"
        site.edge.sysctl({"ipv6/conf/all/forwarding": 1})
        site.edge.ip(f"addr add {lan}1/64 dev lan nodad", "addr add fe80::1/64 dev lan nodad")
        site.hosts[0].namespace.ip(
            f"addr add {lan}2/64 dev lan nodad", f"route add ::/0 via {lan}1"
        )
        if is_routed:
            site.edge.run("nft", "-f", "-", stdin=STATEFUL_FIREWALL)
            site.edge.ip(
                f"addr add {wan}/64 dev wan nodad",
                f"addr add fe80::{number}/64 dev wan nodad",
                f"route add ::/0 via {INTERNET6}1",
            )
            self._world.internet.ip(f"route add {lan}/64 via {wan}")

    def _add_translator(self, site: Site) -> None:
        """TAYGA maps each host to a private IPv4 address, which the router masquerades.

        It gives one datagram in 65 536 an invalid checksum, which shows as Udp6InCsumErrors.
        """
        config = self._folder / "tayga.conf"
        config.write_text(
            f"tun-device nat64\nipv4-addr 192.168.255.1\nprefix {NAT64_PREFIX}/96\n"
            "dynamic-pool 192.168.255.0/24\n"
        )
        site.edge.ip(
            "tuntap add nat64 mode tun",
            "link set nat64 up",
            "route add 192.168.255.0/24 dev nat64",
            f"route add {NAT64_PREFIX}/96 dev nat64",
        )
        command = site.edge.enter(["tayga", "--nodetach", "--config", str(config)])
        self.callback(self.enter_context(subprocess.Popen(command)).kill)
