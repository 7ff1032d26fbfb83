"""The settings of a peer: names, defaults and limits."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Required, TypedDict, cast

from srpnode import parse
from srpnode.peer.crypto import KeyPair

TIMEOUT_S = 15.0  # glibc waits five seconds for each dead name server
NO_PEERS = 'peers is empty: pass the server\'s URL, such as "https://node.example.org"'

TokenOption = str | Callable[[], str | Awaitable[str]] | None


class Options(TypedDict, total=False):
    """The settings of a peer. Quantities may have a unit: "30s", "16MB", "10/s".

    cluster_id          identifies the application: 32 bytes from Encryption.create_cluster_id(),
                        or the 1 to 32 bytes of a Socket program. History needs 32
    peers               the server's URL, or a list of URLs. "HOST[:PORT]" and the entries of
                        `srpnode info --json` also work, but give no access to history
    token               the access token for a private node, or a function that returns a fresh one
    signing_keys        the key pair that signs this peer's events; by default from `state`, or new
    peer_id             this peer's ID, as 64 hex digits; by default from `state`, or new
    address, port       the local UDP endpoint; by default all addresses and a free port
    keep_alive_s        the heartbeat interval, in effect at most 90 s; NAT mappings are refreshed
                        more often
    cache_bytes         memory for the published packets that this peer caches for others
    memory_bytes        memory that all rooms share for history() and the IDs of past events
    max_peers           the size of the peer table, which all rooms share
    publish_per_minute  the rate limit for published packets, or 0 for none; by default the rate
                        that the bootstrap nodes accept
    privileged_ports    whether to contact peers on ports below 1024
    timeout_s           how long network() waits for a bootstrap node to respond, or for
                        another peer to release `state`
    metered             whether to save traffic by carrying no packets of other rooms
    local_addresses     whether to offer members this peer's LAN and IPv6 addresses as paths
    tcp_fallback        whether to use a gateway over TCP or a WebSocket while UDP is blocked
    state               a folder that keeps identity, known peers, outbox and delivered event IDs
    lan                 whether to also discover members by multicast DNS; `peers` is then optional
    history             whether to use the history of a server whose URL is in `peers`
    """

    cluster_id: Required[bytes]
    peers: Iterable[str | Mapping[str, Any]]
    token: TokenOption
    signing_keys: KeyPair | None
    peer_id: str | None
    address: str
    port: int | str
    keep_alive_s: float | str
    cache_bytes: int | str
    memory_bytes: int | str
    max_peers: int | str
    publish_per_minute: int | str | None
    privileged_ports: bool
    timeout_s: float | str
    lan: bool
    history: bool
    metered: bool
    local_addresses: bool
    tcp_fallback: bool
    state: str | os.PathLike[str] | None


DEFAULTS: dict[str, Any] = {
    "peers": None,
    "token": None,
    "signing_keys": None,
    "peer_id": None,
    "address": "0.0.0.0",
    "port": 0,
    "keep_alive_s": 30.0,
    "cache_bytes": 16_000_000,
    "memory_bytes": 32_000_000,
    "max_peers": 1024,
    "publish_per_minute": None,
    "privileged_ports": False,
    "timeout_s": TIMEOUT_S,
    "lan": False,
    "history": True,
    "metered": False,
    "local_addresses": True,
    "tcp_fallback": True,
    "state": None,
}
RANGES: dict[str, tuple[Callable[[str, str], float], float, float]] = {
    "port": (parse.count, 0, 65535),
    "keep_alive_s": (parse.seconds, 0.05, 3600),
    "cache_bytes": (parse.size, 16_384, 64_000_000_000),
    "memory_bytes": (parse.size, 1_000_000, 64_000_000_000),
    "max_peers": (parse.count, 1, 1_000_000),
    "publish_per_minute": (lambda text, name: parse.rate(text, 60, name), 0, 1_000_000_000),
    "timeout_s": (parse.seconds, 0.001, 86_400),
}


def complete(options: Options) -> Options:
    """Adds the defaults. Raises TypeError for an unknown name, ValueError for a wrong value."""
    settings = {**DEFAULTS, **options}
    if unknown := sorted(settings.keys() - Options.__annotations__.keys()):
        raise TypeError(f"unknown option {unknown[0]!r}: use cluster_id, {', '.join(DEFAULTS)}")
    if len(settings) != len(DEFAULTS) + 1:
        raise TypeError('cluster_id is missing: pass Encryption.create_cluster_id("name")')
    for name, (read, least, most) in RANGES.items():
        if isinstance(settings[name], str):
            settings[name] = read(settings[name], name)
        value = settings[name]
        is_number = isinstance(value, int | float)
        if value != DEFAULTS[name] and not (is_number and least <= value <= most):
            raise ValueError(f"{name}: must be from {least} to {most}, not {value!r}")
    if settings["state"] == "" or not isinstance(settings["state"], str | os.PathLike | None):
        raise ValueError(f"state: must be the path of a folder, not {settings['state']!r}")
    for name in ("lan", "history", "metered", "tcp_fallback", "local_addresses"):
        if settings[name] not in (True, False):
            raise ValueError(f"{name}: must be True or False, not {settings[name]!r}")
    return cast(Options, settings)
