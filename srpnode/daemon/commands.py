"""What the running node answers to `srpnode status`, `peers`, `top`, `reload` and `block`."""

import collections
import copy
import os
import time
from dataclasses import dataclass, field
from typing import Any

from srpnode import __version__
from srpnode.compat import OLD_PEER_KEYS, add_aliases
from srpnode.config import load as configuration
from srpnode.daemon import gateway, journal
from srpnode.daemon import systemd as service
from srpnode.daemon.addresses import Addresses
from srpnode.daemon.blocks import find_target
from srpnode.daemon.compat import add_old_status
from srpnode.daemon.control import Command
from srpnode.daemon.health import Health
from srpnode.daemon.identities import Identities
from srpnode.daemon.journal import Journal
from srpnode.daemon.policy import Policy
from srpnode.errors import OperatorError

OVERVIEW_S = 5.0  # for this time an overview of the peers is not counted again
OVERVIEW_CLUSTERS = 10


@dataclass
class Commands:
    """The commands of the control socket. Each takes the request, and may raise OperatorError."""

    path: str | None  # of the configuration that reload() reads again
    identities: Identities
    addresses: Addresses
    policy: Policy
    log: Journal
    _started_s: float = field(default_factory=time.monotonic)
    _overview: dict[str, Any] = field(default_factory=dict)
    _overview_until_s: float = 0.0

    def __post_init__(self) -> None:
        self.health = Health(self.log)

    def table(self) -> dict[str, Command]:
        """The commands by name."""
        return {
            "info": lambda _request: self.identities.entries(),
            "status": lambda _request: self.status(),
            "peers": self.peers,
            "overview": self.overview,
            "reload": self.reload,
            "block": self.block,
            "unblock": self.unblock,
            "blocks": lambda _request: self.policy.blocks.rows(),
        }

    def status(self) -> dict[str, Any]:
        """Everything counted so far."""
        volume = self.policy.volume
        status = {
            "version": __version__,
            "pid": os.getpid(),
            "uptime": round(time.monotonic() - self._started_s, 3),
            "identities": [add_old_status(worker.status()) for worker in self.identities.workers],
            "views": {
                peer_id: seen
                for worker in self.identities.workers
                for peer_id, seen in worker.views().items()
            },
            "volume": {
                "month": volume.month,
                "used": volume.used,
                "quota": self.identities.config.limits.volume_bytes_per_month,
            },
            "blocks": len(self.policy.blocks.rows()),
            "web": gateway.read_status(self.identities.config.web),
            "federation": list(self.identities.each_remote()),
        }
        return {**status, "conditions": self.health.conditions(status, self.identities.config)}

    def peers(self, _request: dict[str, Any]) -> list[dict[str, Any]]:
        """All known peers."""
        return [add_aliases(row, OLD_PEER_KEYS) for row in self.identities.each_peer()]

    def overview(self, _request: dict[str, Any]) -> dict[str, Any]:
        """Peers by NAT type, and the clusters with most peers."""
        now = time.monotonic()
        if now >= self._overview_until_s:
            nat_types: collections.Counter[str] = collections.Counter()
            clusters: collections.Counter[str] = collections.Counter()
            for row in self.identities.each_peer():
                nat_types[str(row["natType"])] += 1
                clusters.update(row["clusters"])
            most = dict(clusters.most_common(OVERVIEW_CLUSTERS))
            self._overview = {"natTypes": dict(nat_types), "clusters": most}
            self._overview_until_s = now + OVERVIEW_S
        return self._overview

    def block(self, request: dict[str, Any]) -> dict[str, Any]:
        """Refuses a prefix or cluster for a while."""
        what = find_target(str(request["what"]), self.identities.each_peer())
        row = self.policy.blocks.add(what, request["seconds"])
        try:
            self.identities.apply_policy(self.identities.config)
        except OperatorError:
            self.policy.blocks.remove(row["what"])
            raise
        self.log.write(journal.BLOCK, f"{row['what']} is blocked for {row['seconds']:.0f} s")
        return row

    def unblock(self, request: dict[str, Any]) -> dict[str, Any]:
        """Ends a block before its time."""
        what = self.policy.blocks.remove(str(request["what"]))
        self.identities.apply_policy(self.identities.config)
        self.log.write(journal.BLOCK, f"{what} is no longer blocked")
        return {"what": what}

    def reload(self, _request: dict[str, Any]) -> dict[str, list[str]]:
        """Reads the configuration again, and applies all of it or, with an error, nothing.

        Returns {"applied": keys, "restart": keys that need a restart}.
        """
        service.reloading()
        try:
            applied, restart = self._take_over()
        except OperatorError as error:
            self.health.reload_failed = True
            problems = "; ".join(str(error).split("\n"))
            self.log.write(journal.REFUSED, f"keeping the previous configuration: {problems}")
            raise
        finally:
            service.ready(self.identities.summary())
        self.health.reload_failed, self.health.awaiting_restart = False, restart
        text = f"applied: {', '.join(applied) or 'nothing'}"
        if restart:
            text += f"; needs a restart: {', '.join(restart)}"
        self.log.write(journal.RELOADED, text)
        return {"applied": applied, "restart": restart}

    def _take_over(self) -> tuple[list[str], list[str]]:
        """Applies the new configuration. Returns changed keys, and keys that need a restart."""
        config = copy.deepcopy(self.identities.config)
        loaded = configuration.load(self.path)
        for warning in loaded.warnings:
            self.log.write(journal.CONFIGURATION, warning)
        changed = configuration.take_over(config, loaded.config)
        self.identities.apply_policy(config)
        self.identities.config = config
        for worker, listen in zip(self.identities.workers, config.listen, strict=True):
            worker.listen = listen
        if "limits.kernel_filter" in changed[0]:
            self.identities.use_filter()
        self.log.level = journal.LEVELS[config.log.level]
        if "log.addresses" in changed[0]:
            self.log.addresses = journal.AddressFormat(config.log.addresses)
        self.addresses.follow(self.identities)
        return changed
