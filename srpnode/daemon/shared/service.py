"""Exchanges bootstrap entries and status with the HTTP service, through files as in gateway.py."""

import json
import time
from typing import NamedTuple

from srpnode.config.schema import Config, Http
from srpnode.daemon.commands import info
from srpnode.daemon.node.identities import Identities
from srpnode.daemon.shared import gateway
from srpnode.daemon.shared.gateway import Figures
from srpnode.daemon.shared.journal import Journal

FILE_MAX = 1_000_000  # bytes


class Listing(NamedTuple):
    """What the node tells the service."""

    own: list[Figures]  # entries of its identities
    federated: list[Figures]  # entries of the remote identities that are up
    configured_s: float  # time of the node's start or last reload


def listing_path(config: Config) -> str:
    """The file with the node's Listing."""
    return config.control.socket + ".peers"


class ListingFile:
    """Keeps the published Listing current."""

    def __init__(self, identities: Identities, log: Journal) -> None:
        self._identities = identities
        self._log = log
        self._config = identities.config
        self.configured_s = time.time()
        self._written: Listing | None = None

    def update(self) -> None:
        """Writes the file if anything has changed."""
        identities = self._identities
        if identities.config is not self._config:
            self._config, self.configured_s = identities.config, time.time()
        listing = Listing(
            [worker.entry() for worker in identities.workers],
            [_entry(remote) for remote in identities.each_remote() if remote["state"] == "up"],
            self.configured_s,
        )
        path = listing_path(self._config)
        if listing != self._written and gateway.report(path, listing._asdict(), self._log):
            self._written = listing


def _entry(remote: Figures) -> Figures:
    entry = {key: remote[key] for key in ("address", "port", "peerId")}
    return {**entry, "natType": info.NAT_UNRESTRICTED, "indexed": True}


def read_listing(config: Config) -> Listing | None:
    """None if the node has not published one."""
    try:
        with open(listing_path(config), "rb") as file:
            content = json.loads(file.read(FILE_MAX))
        return Listing(*(content[name] for name in Listing._fields))
    except (OSError, ValueError, KeyError, TypeError):
        return None


def read_status(http: Http) -> Figures | None:
    """The status of the service. None if it does not run."""
    try:
        with open(http.status_file, "rb") as file:
            status = json.loads(file.read(FILE_MAX))
        if abs(time.time() - status["time"]) > gateway.OLDEST_S:
            return None
        return {
            "pid": int(status["pid"]),
            "url": str(status["url"]),
            "connections": int(status["connections"]),
            "counters": {str(name): int(n) for name, n in status["counters"].items()},
            "history": status.get("history"),
        }
    except (OSError, ValueError, KeyError, TypeError, AttributeError, RecursionError):
        return None
