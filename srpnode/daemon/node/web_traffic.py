"""Reads from their status files what gateway and HTTP service have carried past the node."""

from typing import Literal, get_args

from srpnode.config.schema import Config
from srpnode.daemon.state.volume import Reading
from srpnode.daemon.status import Usage
from srpnode.process import exchange
from srpnode.process.status_files import GatewayStatus, Status

UsageKey = Literal["in_bytes", "out_bytes", "dropped"]


def read_volumes(config: Config) -> dict[str, Reading]:
    readings = {}
    for name, path in (("web", config.web.status_file), ("http", config.http.status_file)):
        status = exchange.read(path, Status)
        if status and "volume" in status:
            readings[name] = Reading(*status["volume"])
    return readings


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
