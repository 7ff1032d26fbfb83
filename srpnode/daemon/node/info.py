"""The entries that applications list for this node: address, port and peerId of each identity."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from srpnode.config.schema import Listen, advertised_port
from srpnode.daemon.status import Entry, RemoteStatus
from srpnode.parse import format_endpoint
from srpnode.process import interfaces, own_names

NAT_UNRESTRICTED = 31
NAT_NAMES = {
    31: "unrestricted",
    15: "address-restricted",
    7: "port-restricted",
    5: "symmetric",
    0: "unknown",
}


def entry(
    listen: Listen,
    address: str,
    peer_id: bytes,
    nat_type: int = NAT_UNRESTRICTED,
    has_ipv6: bool = True,
) -> Entry:
    """The entry of one identity."""
    host = listen.advertise.partition(":")[0]
    found: Entry = {
        "name": listen.name,
        "address": address,
        "host": host,
        "address6": interfaces.advertised_ipv6(listen) if has_ipv6 else "",
        "port": advertised_port(listen),
        "probePort": listen.probe_port,
        "peerId": peer_id.hex(),
        "natType": nat_type,
        "indexed": True,
        "clusters": {},
    }
    if not own_names.is_name(host):
        del found["host"]
    if not found["address6"]:
        del found["address6"]
    return found


def remote_entry(remote: RemoteStatus, resolved: Iterable[str] = ()) -> dict[str, Any]:
    """The entry of an identity of a linked server. resolved: the addresses of its host name

    The Socket runtime gets only a name's first IPv4 address, so a name with several is left out.
    """
    where = {key: remote[key] for key in ("address", "host", "port", "peerId")}
    if {at for at in resolved if ":" not in at} != {remote["address"]}:
        del where["host"]
    return {**where, "natType": NAT_UNRESTRICTED, "indexed": True, "clusters": {}}


def state_of(peer: dict[str, Any]) -> str:
    """How far a peer has got at one identity."""
    reached = {
        "indexed": peer["indexed"],
        "unnamed": not peer["peerId"],
        "stuck": peer["stuck"],
        "refused": peer["refused"],
        "connected": peer["connected"],
        "validated": peer["validated"],
    }
    return next((state for state, is_so in reached.items() if is_so), "unvalidated")


def endpoints(item: Mapping[str, Any]) -> str:
    """The IPv4 and IPv6 endpoints of an entry, as text."""
    keys = [key for key in ("address", "address6") if key in item]
    return " and ".join(format_endpoint(item[key], item["port"]) for key in keys)


def text(entries: list[dict[str, Any]]) -> str:
    """The entries as JSON, one in each line."""
    return "[\n" + ",\n".join("  " + json.dumps(item) for item in entries) + "\n]"
