"""Keeps the status keys and metrics of 0.1.0, so that its scripts and alert rules still work."""

import functools
import socket
from collections.abc import Iterator, Mapping
from typing import Any

from srpnode.compat import OLD_COUNTERS, Aliases, add_aliases, read_aliases
from srpnode.daemon.status import IdentityStatus, drops_of

UDP_GRO = 104
PACKET_TYPES = ("ping", "pong", "intro", "join", "publish", "stream", "sync", "query")
RECEIVED = {name: f"in_{name}" for name in PACKET_TYPES}
SENT = {name: f"out_{name}" for name in PACKET_TYPES}
PEERS = {"known": "peers", "connected": "connected", "indexed": "indexed"}
CACHE = {
    "packets": "cache_packets",
    "bytes": "cache_bytes",
    "max_bytes": "cache_max_bytes",
    "clusters": "clusters",
    "sync_jobs": "sync_jobs",
}
FEATURES = {"gso": "UDP_SEGMENT", "df": "IP_PMTUDISC_PROBE"}
OLD_UDP: Aliases = {
    "in_kernel_drops_now": "in_kernel_drops",
    "in_trains": "in_gro_runs",
    "naps": "idle_backoffs",
    "out_blocked": "out_drop_buffer_full",
    "out_drop_jammed": "out_drop_buffer_full",
    "out_drop_no_buffers": "out_drop_no_memory",
    "out_train_datagrams": "out_gso_datagrams",
    "out_train_refused": "out_gso_refused",
    "out_trains": "out_gso_runs",
    "pool_open": "pool_sockets",
    "pool_opened": "pool_sockets",
    "rounds": "turns",
    **dict.fromkeys(("heartbeat_round_us", "heartbeat_us", "heartbeats", "in_cut", "jams")),
    **dict.fromkeys(("out_df_changes", "out_df_off", "out_interrupted", "out_no_buffers")),
    **dict.fromkeys(("out_short", "out_train_off", "pool_errors", "pool_no_descriptors")),
}
# Labels that srpnode_events_total had in 0.1.0 only.
OLD_EVENTS = (
    *(name for name in OLD_COUNTERS if not name.startswith("drop_")),
    "in_bytes",
    "in_datagrams",
    "out_bytes",
    "out_datagrams",
)
# Metric: key in the status, label, successor.
OLD_METRICS = {
    "srpnode_info": ("version", "", "srpnode_build_info"),
    "srpnode_uptime_seconds": ("uptime", "", "process_start_time_seconds"),
    "srpnode_received_total": ("received", "type", "srpnode_packets_received_total"),
    "srpnode_sent_total": ("sent", "type", "srpnode_packets_sent_total"),
    "srpnode_dropped_total": ("drops", "reason", "srpnode_packets_dropped_total"),
    "srpnode_udp_total": ("udp", "event", "srpnode_loop_events_total"),
    "srpnode_peers": ("peers", "state", "srpnode_known_peers"),
    "srpnode_cache": ("cache", "measure", "srpnode_cache_bytes"),
    "srpnode_strangers_per_second": ("strangersPerSecond", "", "srpnode_unvalidated_per_second"),
}

Sample = tuple[str, float]


class WithOldKeys(IdentityStatus):
    """Only the deprecated metrics read these keys, so the declared status omits them."""

    received: dict[str, int]
    sent: dict[str, int]
    drops: dict[str, int]
    events: dict[str, int]
    peers: dict[str, int]
    cache: dict[str, int]
    strangersPerSecond: int  # noqa: N815


def add_old_status(identity: IdentityStatus) -> WithOldKeys:
    """Returns the status of an identity with the deprecated keys added."""
    counters = identity["counters"]
    gauges = identity["gauges"]
    # Renamed counters appear under the old name only, so that sums stay correct.
    elsewhere = {*OLD_COUNTERS.values(), *RECEIVED.values(), *SENT.values()}
    old = {name: count for name, count in counters.items() if name not in elsewhere}
    old |= read_aliases(counters, OLD_COUNTERS)
    return {
        **identity,
        "udp": add_aliases(identity["udp"], OLD_UDP),
        "features": {**add_aliases(identity["features"], FEATURES), "gro": _has_gro()},
        "received": read_aliases(counters, RECEIVED),
        "sent": read_aliases(counters, SENT),
        "drops": drops_of(old),
        "events": {name: count for name, count in old.items() if not name.startswith("drop_")},
        "peers": read_aliases(gauges, PEERS),
        "cache": read_aliases(gauges, CACHE),
        "strangersPerSecond": gauges.get("unvalidated_per_second", 0),
    }


def old_events(status: Mapping[str, Any]) -> Iterator[Sample]:
    """Yields the deprecated samples of srpnode_events_total."""
    for identity in status["identities"]:
        for name in OLD_EVENTS:
            yield f'{{identity="{identity["name"]}",event="{name}"}}', identity["events"][name]


def old_metrics(status: Mapping[str, Any]) -> Iterator[tuple[str, Iterator[Sample]]]:
    """Yields name and samples of each deprecated metric."""
    for name, (key, label, _) in OLD_METRICS.items():
        yield name, _samples(status, key, label)


def _samples(status: Mapping[str, Any], key: str, label: str) -> Iterator[Sample]:
    if key == "version":
        yield f'{{version="{status[key]}"}}', 1
    elif key == "uptime":
        yield "", status[key]
    else:
        for identity in status["identities"]:
            own = f'identity="{identity["name"]}"'
            if label:
                for item, value in identity[key].items():
                    yield f'{{{own},{label}="{item}"}}', value
            else:
                yield f"{{{own}}}", identity[key]


@functools.cache
def _has_gro() -> bool:
    try:
        with socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.setsockopt(socket.IPPROTO_UDP, UDP_GRO, 1)
    except OSError:
        return False
    return True
