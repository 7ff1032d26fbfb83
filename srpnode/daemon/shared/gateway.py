"""Exchanges status and access rules with the gateway.

The gateway runs as its own user, without access to the control socket. Each process writes a file
that everybody can read.
"""

import ipaddress
import json
import os
import re
import time
from typing import Any

from srpnode.config.schema import Access, Config, Web
from srpnode.daemon.shared import journal
from srpnode.daemon.shared.journal import Journal

OLDEST_S = 5.0  # the gateway writes its status twice a second
FILE_MAX = 1_000_000  # bytes
ACCESS_VERSION = 1
IPV4_MAPPED = bytes(10) + b"\xff\xff"  # the gateway takes every address as 16 bytes

Figures = dict[str, Any]


def publish(path: str, content: Figures) -> None:
    """Atomically replaces a file for the other process. Raises OSError."""
    with open(path + ".new", "w") as file:
        os.fchmod(file.fileno(), 0o644)
        json.dump(content, file)
    os.replace(path + ".new", path)


def report(path: str, content: Figures, log: Journal) -> bool:
    """Publishes a file, or logs why it cannot. Returns whether it succeeded."""
    try:
        os.makedirs(os.path.dirname(path) or ".", mode=0o755, exist_ok=True)
        publish(path, content)
    except OSError as error:
        problem = f"{path}: cannot be written ({error.strerror}); make its directory writable"
        log.write(journal.TROUBLE, problem, source=path)
        return False
    return True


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
    publish(access_path(config), {"version": ACCESS_VERSION, **rules, **checks})


def read_access(config: Config) -> Access:
    """The published prefix rules. Raises OSError, ValueError, KeyError or TypeError."""
    with open(access_path(config), "rb") as file:
        content = json.loads(file.read(FILE_MAX))
    if content["version"] != ACCESS_VERSION:
        raise ValueError("unknown version")
    return Access(allow_prefixes=content["allow"], deny_prefixes=content["deny"])


def read_status(web: Web) -> Figures | None:
    """The status of the gateway. None if it does not run.

    "entry" is for web pages: port, tcpPort, fingerprint, and address6 if there is one.
    """
    try:
        with open(web.status_file, "rb") as file:
            status = json.loads(file.read(FILE_MAX))
        if abs(time.time() - status["time"]) > OLDEST_S:
            return None
        return {
            "entry": _read_entry(status["entry"]),
            "pid": int(status["pid"]),
            "problems": [str(text) for text in status.get("problems", ())],
            "sessions": int(status["sessions"]),
            "counters": {str(name): int(n) for name, n in status["counters"].items()},
        }
    except (OSError, ValueError, KeyError, TypeError, AttributeError, RecursionError):
        return None


def _read_entry(status: Figures) -> Figures:
    if not re.fullmatch("[0-9a-f]{64}", status["fingerprint"]):
        raise ValueError("fingerprint")
    entry = {"port": int(status["port"]), "fingerprint": status["fingerprint"]}
    if "tcpPort" in status:
        entry["tcpPort"] = int(status["tcpPort"])
    if "address6" in status:
        entry["address6"] = str(ipaddress.IPv6Address(status["address6"]))
    return entry


def add_to(web: Web, entries: list[Figures]) -> list[Figures]:
    """Adds the entry of the gateway, if it runs, to the entries of the identities."""
    status = read_status(web)
    return [{**entry, "web": status["entry"]} for entry in entries] if status else entries
