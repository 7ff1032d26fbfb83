"""The command `srpnode nat`: our NAT type, what it means, and which peers found it out."""

import argparse
from typing import Any

from rich.console import Group
from rich.text import Text

from srpnode.cli.client import Clock, command, opened
from srpnode.cli.formatting import fields, show, table
from srpnode.config import load as configuration
from srpnode.daemon.federation import endpoints_of
from srpnode.peer.crypto import Encryption
from srpnode.peer.network import Info

# A NAT type has two bits for the mapping, then three for the firewall.
MAPPINGS = {3: "the same for all peers", 1: "another for each peer"}
FIREWALLS = {
    28: "lets anybody in",
    12: "lets in the addresses that we have written to",
    4: "lets in only the address and port that we have written to",
}
# NAT type: name, what it means
TYPES = {
    31: ("static", "any peer can reach us; we can introduce peers and relay for them"),
    15: (
        "easy, address-restricted",
        "peers reach us when we send to their address first: an introduction is enough",
    ),
    7: (
        "easy, port-restricted",
        "peers reach us when both sides send first: an introduction is enough; "
        "with a symmetric NAT it takes a second",
    ),
    5: (
        "hard, symmetric",
        "each peer sees another port: connecting takes a second, or a relay if both are symmetric",
    ),
}
ONE_ADDRESS = (
    "both peers have one address: an address-restricted NAT looks like an open one (15 like 31). "
    "Name a second peer at another address"
)
TWO_ADDRESSES = (
    "the two peers see different addresses of ours: several uplinks, or a NAT address pool"
)


@command
async def nat(options: argparse.Namespace) -> int:
    """Discovers the NAT as every peer does. Raises NetworkError, OperatorError."""
    clock = Clock(options.timeout)
    configured = [] if options.via else configuration.load(None).config.peer
    via = options.via or endpoints_of(configured)
    async with opened(via, clock, Encryption.create_cluster_id()) as net:
        result = describe(await net.ready(clock.left_s()))
    show(options, result, text(result))
    return 0


def describe(info: Info) -> dict[str, Any]:
    """The NAT as JSON."""
    name, means = TYPES.get(info.nat_type, TYPES[5])  # 13 and 29 are hard, too
    warnings = []
    if len({reflector.peer[0] for reflector in info.reflectors}) == 1:
        warnings.append(ONE_ADDRESS)
    if len({reflector.seen[0] for reflector in info.reflectors}) > 1:
        warnings.append(TWO_ADDRESSES)
    return {
        "natType": info.nat_type,
        "name": name,
        "mapping": MAPPINGS[info.nat_type & 3],
        "firewall": FIREWALLS[info.nat_type & 28],
        "means": means,
        "address": info.address,
        "port": info.port,
        "saidBy": [
            {
                "peer": f"{reflector.peer[0]}:{reflector.peer[1]}",
                "sees": f"{reflector.seen[0]}:{reflector.seen[1]}",
                "knocked": reflector.knocked,
            }
            for reflector in info.reflectors
        ],
        "warnings": warnings,
    }


def text(result: dict[str, Any]) -> Group:
    """The NAT for people."""
    about = {
        "type": f"{result['natType']}, {result['name']}",
        "mapping": result["mapping"],
        "firewall": result["firewall"],
        "address": f"{result['address']}:{result['port']}",
        "means": result["means"],
    }
    peers = [
        (
            each["peer"],
            each["sees"],
            Text("reached us", "fine") if each["knocked"] else "did not reach us",
        )
        for each in result["saidBy"]
    ]
    warnings = [Text(f"warning: {warning}", "warning") for warning in result["warnings"]]
    heads = ("reported by", "sees us at", "its probe port")
    return Group(fields(about), "", table(*heads, rows=peers), *warnings)
