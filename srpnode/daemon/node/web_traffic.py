"""Reads from their status files what gateway and HTTP service have carried past the node."""

from collections import Counter
from typing import Literal, get_args

from srpnode.config.schema import Config
from srpnode.daemon.state.traffic_record import Carried
from srpnode.daemon.state.volume import Reading
from srpnode.daemon.status import Usage
from srpnode.process import exchange
from srpnode.process.status_files import GatewayStatus, Status

UsageKey = Literal["in_bytes", "out_bytes", "dropped"]
GATEWAY_HEADER_BYTES = 65  # IPv4, UDP and DTLS, as in gateway/meter.h
TCP_FACTOR = 1500 / 1448  # the headers of full segments


def read_volumes(config: Config) -> dict[str, tuple[Reading, Carried]]:
    """What counts towards the quota, and all traffic, by process."""
    readings = {}
    for name, path, estimate in (
        ("web", config.web.status_file, _estimate_gateway),
        ("http", config.http.status_file, _estimate_service),
    ):
        if status := exchange.read(path, Status):
            reading = Reading(*status["volume"])
            in_bytes, out_bytes = estimate(Counter(status["counters"]))
            readings[name] = reading, Carried(reading.started_s, in_bytes, out_bytes)
    return readings


def _estimate_gateway(counts: Counter[str]) -> tuple[int, int]:
    """The node counts the payload that passes between itself and the gateway's clients."""
    return (
        counts["bypass_in_bytes"] + GATEWAY_HEADER_BYTES * counts["from_pages"],
        counts["bypass_out_bytes"] + GATEWAY_HEADER_BYTES * counts["to_pages"],
    )


def _estimate_service(counts: Counter[str]) -> tuple[int, int]:
    """The gateway counts the tunnels."""
    tunnel_in = counts["tunnel_in_bytes"]
    tunnel_out = counts["tunnel_bytes"] - tunnel_in
    return (
        round(TCP_FACTOR * (counts["in_bytes"] - tunnel_in)),
        round(TCP_FACTOR * (counts["out_bytes"] - tunnel_out)),
    )


def read_usage(config: Config) -> dict[str, dict[UsageKey, int]]:
    """The gateway's counters for each application."""
    status = exchange.read(config.web.status_file, GatewayStatus)
    rows = status.get("applications", {}) if status else {}
    return {
        name: {key: row.get(key, 0) for key in get_args(UsageKey)} for name, row in rows.items()
    }


class GatewayUsage:
    """Sums the gateway's counters over its restarts, so that the node's metrics never decrease."""

    def __init__(self) -> None:
        self._counters: dict[tuple[str, UsageKey], tuple[int, int]] = {}  # last reading, and sum

    def add_to(self, usage: dict[str, Usage], config: Config) -> None:
        """usage: that of one identity, by application"""
        for name, row in read_usage(config).items():
            if name not in usage:
                continue
            for key, count in row.items():
                last, total = self._counters.get((name, key), (0, 0))
                self._counters[name, key] = count, total + count - (last if count >= last else 0)
        for (name, key), (_, total) in self._counters.items():
            if name in usage:
                usage[name][key] += total
