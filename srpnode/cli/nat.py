"""The command `srpnode nat`: a report on this network, with its NAT type."""

import argparse
import asyncio
from collections.abc import Sequence
from typing import Any

from rich.console import Group
from rich.text import Text

from srpnode.cli.client import Clock, command, opened
from srpnode.cli.formatting import fields, show, table
from srpnode.config import load as configuration
from srpnode.daemon.node.federation import endpoints_of
from srpnode.parse import Via, format_endpoint
from srpnode.peer.crypto import Encryption
from srpnode.peer.errors import NetworkError, UnreachableError
from srpnode.peer.network import Info
from srpnode.peer.transport import netcheck
from srpnode.peer.transport.probe import SIZES
from srpnode.peer.transport.status import has_one_reflector

SECOND_ADDRESS_S = 1.0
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
ONE_PEER = "only one peer answers: open the port of the other, or name a second one with --via"
TWO_ADDRESSES = (
    "the two peers see different addresses of ours: several uplinks, or a NAT address pool"
)
# JSON key: label, and the text if it fails or could not be tested
CHECKS = {
    "udp": ("UDP", "blocked: peers use the TCP fallback", "not tested"),
    "tcp": ("TCP", "no gateway answers", "not tested: the nodes have no default ports"),
    "websocket": ("WebSocket", "fails", "not tested: pass the URL of a node with --via"),
    "ipv4": ("IPv4", "no answer", "not tested: no route, or no node has such an address"),
    "ipv6": ("IPv6", "no answer", "not tested: no node has such an address"),
}
UNKNOWN_NAT = dict.fromkeys(("natType", "name", "mapping", "firewall", "means", "address", "port"))


@command
async def nat(options: argparse.Namespace) -> int:
    """Prints the report; status 1 without a NAT type. Raises NetworkError, OperatorError."""
    clock = Clock(options.timeout)
    configured = [] if options.via else configuration.load(None).config.peer
    via = options.via or endpoints_of(configured)
    discovery = asyncio.create_task(_discover(via, clock))
    try:
        result = await netcheck.measure(via, clock.left_s())
        if result["websocket"] is False and result["udp"] is None:  # no URL listed a node
            raise UnreachableError("; ".join(row["problem"] for row in result["nodes"]))
        warnings = result["warnings"]
        if (result["tcp"] or result["websocket"] is not None) and not result["udp"]:
            result |= _unknown("NAT discovery needs UDP")
        else:
            try:
                result |= await discovery
            except NetworkError as error:
                if not result["udp"]:
                    raise
                result |= _unknown(str(error))
    finally:
        discovery.cancel()
        await asyncio.gather(discovery, return_exceptions=True)
    result["warnings"] += warnings
    show(options, result, text(result))
    return 0 if result["natType"] else 1


async def _discover(via: Sequence[Via], clock: Clock) -> dict[str, Any]:
    cluster_id = Encryption.create_cluster_id()
    async with opened(via, clock, cluster_id, tcp_fallback=False, history=False) as net:
        net.on("#error", lambda _: None)  # NAT discovery needs no token
        if len(via) == 1 and not isinstance(via[0], str):
            try:  # a single name may have several addresses
                await net.wait_for_nodes(SECOND_ADDRESS_S, nodes=2)
            except NetworkError:
                return _unknown(ONE_PEER)
        info = await net.discover(clock.left_s())
    return _unknown(ONE_PEER) if has_one_reflector(info) else describe(info)


def _unknown(reason: str) -> dict[str, Any]:
    return {**UNKNOWN_NAT, "saidBy": [], "warnings": [f"the NAT type is unknown: {reason}"]}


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
                "peer": format_endpoint(*reflector.peer),
                "sees": format_endpoint(*reflector.seen),
                "knocked": reflector.knocked,
            }
            for reflector in info.reflectors
        ],
        "warnings": warnings,
    }


def text(result: dict[str, Any]) -> Group:
    """The report for people."""
    about = {
        label: {True: "works", False: failed, None: untested}[result[key]]
        for key, (label, failed, untested) in CHECKS.items()
    }
    if result["natType"]:
        about |= {
            "NAT": f"{result['natType']}, {result['name']}",
            "mapping": result["mapping"],
            "firewall": result["firewall"],
            "means": result["means"],
            "address": format_endpoint(result["address"], result["port"]),
        }
    about |= {"MTU": _mtu(result), "clock": _clock(result["clockSkewMs"])}
    seen = {each["peer"]: each["sees"] for each in result["saidBy"]}
    nodes = [
        (
            Text(row["node"]),
            CHECKS[row["transport"]][0],
            _latency(row),
            Text(seen.get(row["node"], "")),
        )
        for row in result["nodes"]
    ]
    problems = [row["problem"] for row in result["nodes"] if row["transport"] == "websocket"]
    warnings = [
        Text(f"warning: {each}", "warning") for each in problems + result["warnings"] if each
    ]
    return Group(
        fields(about), "", table("node", "over", "latency", "sees us at", rows=nodes), *warnings
    )


def _latency(row: netcheck.Row) -> Text:
    if not row["problem"]:
        return Text(f"{row['latencyMs']:.1f} ms")
    return Text("see below" if row["transport"] == "websocket" else row["problem"], "warning")


def _mtu(result: dict[str, Any]) -> str:
    size = result["maxDatagram"]
    if size is None:
        return "unknown"
    if size == SIZES[0]:
        return "full-size datagrams arrive"
    family = next(row["family"] for row in result["nodes"] if row["maxDatagram"] == size)
    effect = "peers use TCP" if result["tcp"] or result["websocket"] else "large events fail"
    return f"about {size + netcheck.HEADER_BYTES[family]}, and IP fragments are dropped: {effect}"


def _clock(skew_ms: int | None) -> str:
    if skew_ms is None:
        return "unknown: the nodes do not report their time"
    return f"{abs(skew_ms) / 1000:.3f} s {'behind' if skew_ms < 0 else 'ahead of'} the nodes"
