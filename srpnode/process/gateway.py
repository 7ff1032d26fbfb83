"""Exchanges status and access rules with the gateway, through files (exchange.py)."""

import time
from typing import TypedDict

from srpnode.config.schema import Access, Config, Web
from srpnode.process import exchange
from srpnode.process.exchange import Figures
from srpnode.process.status_files import GatewayEntry, GatewayStatus, uptime_s

ACCESS_VERSION = 1
IPV4_MAPPED = bytes(10) + b"\xff\xff"  # the gateway takes every address as 16 bytes


class _PrefixRules(TypedDict):
    version: int
    allow: list[str]
    deny: list[str]


class GatewayFigures(TypedDict):
    """As under "web" in `srpnode status --json`."""

    entry: GatewayEntry
    pid: int
    uptime: float | None
    problems: list[str]
    sessions: int
    counters: dict[str, int]


def socket_path(web: Web) -> str:
    """The Unix socket at which the gateway takes the WebSocket clients of the HTTP service."""
    return web.status_file + ".sock"


def access_path(config: Config) -> str:
    """The file with the prefix rules and blocks of the running node."""
    return config.control.socket + ".access"


def check_path(config: Config) -> str:
    """The Unix socket at which the node checks access tokens for the HTTP service."""
    return config.control.socket + ".check"


def write_access(config: Config, access: Access, terms: Figures) -> None:
    """Publishes the prefix rules, and the keys of access_rules.py.

    A new stamp means that tokens need another check. Raises OSError.
    """
    rules = {"allow": access.allow_prefixes, "deny": access.deny_prefixes}
    checks = {**terms, "stamp": str(time.time_ns())}
    exchange.publish(access_path(config), {"version": ACCESS_VERSION, **rules, **checks})


def read_access(config: Config) -> Access:
    """The published prefix rules. Raises OSError or ValueError."""
    content = exchange.load_cached(access_path(config), _PrefixRules)
    if content["version"] != ACCESS_VERSION:
        raise ValueError("unknown version")
    return Access(allow_prefixes=content["allow"], deny_prefixes=content["deny"])


def read_status(web: Web) -> GatewayFigures | None:
    """The status of the gateway. None if it does not run."""
    status = exchange.read(web.status_file, GatewayStatus)
    if not (status and exchange.is_current(status["time"])):
        return None
    return {
        "entry": status["entry"],
        "pid": status["pid"],
        "uptime": uptime_s(status),
        "problems": status.get("problems", []),
        "sessions": status["sessions"],
        "counters": status["counters"],
    }


def add_to(web: Web, entries: list[Figures]) -> list[Figures]:
    """Adds the entry of the gateway, if it runs, to the entries of the identities."""
    status = read_status(web)
    return [{**entry, "web": status["entry"]} for entry in entries] if status else entries
