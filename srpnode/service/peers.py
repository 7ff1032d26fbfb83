"""/srp/peers: the bootstrap entries for one client."""

import hashlib
from ipaddress import ip_address

from srpnode.process.exchange import Figures
from srpnode.process.service import Listing
from srpnode.process.status_files import GatewayEntry
from srpnode.service.clients import Address, networks_of

VERSION = 1
IDENTITIES_PER_SERVER = 2  # of another server: enough for NAT type discovery


def document(listing: Listing, web: GatewayEntry | None, client: Address, servers: int) -> Figures:
    """This server comes first, because its gateway serves the client's WebRTC and WebSocket.

    `web` is the entry of the gateway, if it runs.
    """
    own = [{**entry, "web": web} for entry in listing.own] if web else listing.own
    peers = own + choose_others(listing.federated, client, servers - 1)
    return {"version": VERSION, "peers": peers, "client": str(client), "tunnel": bool(web)}


def choose_others(entries: list[Figures], client: Address, count: int) -> list[Figures]:
    """The entries of `count` servers. With rendezvous hashing, a new server moves few clients."""
    servers: dict[str, list[Figures]] = {}
    for entry in entries:
        # Servers may federate over a network that clients on the Internet cannot reach.
        if not client.is_global or ip_address(entry["address"]).is_global:
            servers.setdefault(entry["address"], []).append(entry)
    network = networks_of(client)[0]
    ranked = sorted(servers, key=lambda at: hashlib.sha256(network + at.encode()).digest())
    return [entry for at in ranked[:count] for entry in servers[at][:IDENTITIES_PER_SERVER]]
