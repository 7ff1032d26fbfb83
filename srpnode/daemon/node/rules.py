"""Applies [access] as the node does, which differs for the sessions of the gateway.

The gateway has judged its clients by their real addresses, and the node sees them in web.network.
So only a denied prefix within that network refuses them, such as the block of a page by its ID.
"""

import functools
from ipaddress import IPv4Network, ip_address, ip_network

from srpnode.config.schema import ADDRESS_BLOCKS_MAX, PREFIXES_MAX, Access
from srpnode.core import node
from srpnode.process.access_rules import prefix_rules

CORE_PREFIXES = PREFIXES_MAX + ADDRESS_BLOCKS_MAX + 1  # with web.network


def pack_rules(access: Access, sessions: str) -> bytes:
    """The data of the core's command RULES. `sessions` is web.network."""
    denied_sessions = [prefix for prefix in access.deny_prefixes if is_within(prefix, sessions)]
    return node.pack_rules(
        prefixes=[
            *prefix_rules(denied_sessions, [sessions]),
            *prefix_rules(access.deny_prefixes, access.allow_prefixes),
        ],
        default_allow=not access.allow_prefixes,
        clusters=[bytes.fromhex(cluster) for cluster in access.allow_clusters],
        denied=[bytes.fromhex(cluster) for cluster in access.deny_clusters],
        clusters_allow=bool(access.allow_clusters),
    )


def is_within(prefix: str, sessions: str) -> bool:
    """Whether an address or prefix is inside or equal to web.network, which is on loopback."""
    return prefix.startswith("127.") and IPv4Network(prefix).subnet_of(IPv4Network(sessions))


@functools.lru_cache(maxsize=256)
def list_covering(address: str, sessions: str) -> frozenset[str]:
    """Every prefix that would apply to an address. Long lists then need no parsing."""
    own = ip_address(address)
    shortest = IPv4Network(sessions).prefixlen if is_within(address, sessions) else 0
    lengths = range(shortest, own.max_prefixlen + 1)
    return frozenset(str(ip_network((own.packed, length), strict=False)) for length in lengths)
