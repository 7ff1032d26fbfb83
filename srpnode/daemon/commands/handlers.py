"""What the running node answers to `srpnode status`, `peers`, `top`, `reload` and `block`."""

import collections
import contextlib
import copy
import itertools
import os
import time
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from srpnode import __version__
from srpnode.compat import OLD_PEER_KEYS, add_aliases
from srpnode.config import load as configuration
from srpnode.config.applications import effective_access
from srpnode.config.schema import Config
from srpnode.daemon.commands.causes import Setup
from srpnode.daemon.commands.control import Command
from srpnode.daemon.commands.explain import explain
from srpnode.daemon.health import backup
from srpnode.daemon.health.compat import add_old_status
from srpnode.daemon.health.conditions import Health, advise
from srpnode.daemon.health.history import figures_of
from srpnode.daemon.health.pending_config import Edits
from srpnode.daemon.health.processes import Parts
from srpnode.daemon.node.addresses import Addresses
from srpnode.daemon.node.identities import Identities
from srpnode.daemon.node.listing_file import ListingFile
from srpnode.daemon.node.notes import StuckPeers
from srpnode.daemon.node.policy import Policy
from srpnode.daemon.node.purges import Purges
from srpnode.daemon.node.web_traffic import GatewayUsage
from srpnode.daemon.state import accepted, issuers
from srpnode.daemon.state.blocks import ID_KEYS, find_target, is_short_id, is_subject
from srpnode.daemon.state.histories import KnownHistories
from srpnode.errors import OperatorError
from srpnode.process import gateway, history_clients, journal, systemd
from srpnode.process.access_rules import configured_terms
from srpnode.process.journal import Journal
from srpnode.process.service import read_status as read_http_status

OVERVIEW_S = 5.0  # for this time an overview of the peers is not counted again
OVERVIEW_CLUSTERS = 10
SAMPLED_CLIENTS = 32
SECRET_DIFFERS = "is not the secret in use: restore it first, unless you want to change it"
ONLY_PREFIX = (
    "is only the start of an ID, so this blocks every cluster and room whose ID begins with it; "
    "give all 64 digits to block one cluster"
)
UNSAVED = "this cannot be saved, so a restart would undo it; check space and owner of state_dir"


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
        self.stuck = StuckPeers(self.log)
        self.listing = ListingFile(self.identities, self.log)
        self.parts = Parts(self.identities.config, configuration.source(self.path), self.log)
        self._edits = Edits(self.path, self.identities.config)
        self._was_refused = False  # the last reload
        self.purges = Purges(self.identities, self.log)
        self._gateway_usage = GatewayUsage()
        self._histories = KnownHistories(self.identities.config.state_dir, self.log)

    def table(self) -> dict[str, Command]:
        """The commands by name."""
        return {
            "info": lambda _request: self.identities.entries(),
            "links": lambda _request: self.identities.links(),
            "status": lambda _request: self.status(),
            "peers": self.peers,
            "explain": self.explain,
            "traffic": self.traffic,
            "overview": self.overview,
            "reload": self.reload,
            "block": self.block,
            "unblock": self.unblock,
            "purge": self.purges.purge,
            "blocks": lambda _request: self.policy.blocks.rows(),
        }

    def status(self) -> dict[str, Any]:
        """Everything counted so far."""
        volume = self.policy.volume
        status: dict[str, Any] = {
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
            "http": read_http_status(self.identities.config.http),
            "federation": list(self.identities.each_remote()),
            "access": _describe_access(self.identities.config),
            "backup": backup.describe(self.identities.config.state_dir, self.parts.is_service),
        }
        status["processes"] = self.parts.describe(status, self.listing.configured_s)
        self._edits.look(self.identities.config)
        changed = issuers.find_changed(self.identities.config, self.identities.access_settings)
        self.health.pending = [
            *self._edits.conditions(status["processes"], self._was_refused),
            *(("reload_pending", f"{path} {SECRET_DIFFERS}") for path in changed),
        ]
        self._gateway_usage.add_to(status["identities"][0]["applications"], self.identities.config)
        self.health.missing_history = self._histories.observe(figures_of(status))
        state_files = volume, self.policy.blocks, self._histories
        self.health.is_unsaved = any(each.is_unsaved for each in state_files)
        self.health.is_refilling = self.identities.refill.is_running
        if not self.health.stalled:
            with contextlib.suppress(OperatorError):  # the watchdog reports it
                self.health.client_addresses = self._sample_clients()
        status["advice"] = advise(status, self.identities.config)
        status["notes"] = self.stuck.notes
        return {**status, "conditions": self.health.conditions(status, self.identities.config)}

    def watch_history(self) -> None:
        """Remembers a history soon after its first event, also if nobody asks for the status."""
        http = read_http_status(self.identities.config.http)
        self._histories.observe(figures_of({"http": http}))

    def _sample_clients(self) -> list[str]:
        """The addresses of a few clients that reach the first identity over UDP."""
        rows = itertools.islice(self.identities.workers[0].each_peer(), SAMPLED_CLIENTS)
        return [row["address"] for row in rows if not row["indexed"] and not row["browser"]]

    def peers(self, request: dict[str, Any]) -> Iterator[dict[str, Any]]:
        """All known peers, and on request the clients of history."""
        clients = self._each_history_client() if request.get("with_history") else ()
        for row in itertools.chain(self.identities.each_peer(), clients):
            yield add_aliases(row, OLD_PEER_KEYS)

    def explain(self, request: dict[str, Any]) -> dict[str, Any]:
        """How far one peer has got, or whether two peers meet."""
        queries = [str(request[key]) for key in ("peer", "other") if request.get(key) is not None]
        config = self.identities.config
        web = gateway.read_status(config.web)
        setup = Setup(
            config,
            self.policy.blocks.rows(),
            is_over_quota=self.policy.volume.exceeded,
            has_gateway_clients=bool(web and web["sessions"]),
        )
        return explain(self.identities.peer_tables(), queries, setup)

    def traffic(self, _request: dict[str, Any]) -> Iterator[dict[str, Any]]:
        """The bytes that each identity has relayed for each of its peers."""
        hosts = {at["peerId"]: at["host"] for at in self.identities.each_remote()}
        hosts |= {worker.key.peer_id.hex(): "this one" for worker in self.identities.workers}
        for table in self.identities.peer_tables():
            for peer in table.find_busy():
                row = {
                    "peerId": peer["peerId"],
                    "address": peer["address"],
                    "bytes": peer["traffic"]["bytes"],
                    "gateway": peer["path"] == "gateway",
                    "subject": peer.get("subject"),
                }
                if peer["indexed"]:
                    row["server"] = hosts.get(peer["peerId"], peer["address"])
                yield row

    def _each_history_client(self) -> Iterator[dict[str, Any]]:
        try:
            yield from history_clients.read(self.identities.config)
        except (OSError, ValueError) as error:
            text = f"the list of peers lacks the clients of history ({error})"
            self.log.write(journal.TROUBLE, f"{text}: check the HTTP service", source="peers")

    def overview(self, _request: dict[str, Any]) -> dict[str, Any]:
        """Peers by NAT type, and the clusters and rooms with most peers."""
        now = time.monotonic()
        if now >= self._overview_until_s:
            nat_types: collections.Counter[str] = collections.Counter()
            ids = {key: collections.Counter[str]() for key in ID_KEYS}
            for row in self.identities.each_peer():
                nat_types[str(row["natType"])] += 1
                for key, counts in ids.items():
                    counts.update(row[key])
            most = {key: dict(ids[key].most_common(OVERVIEW_CLUSTERS)) for key in ID_KEYS}
            self._overview = {"natTypes": dict(nat_types), **most}
            self._overview_until_s = now + OVERVIEW_S
        return self._overview

    def block(self, request: dict[str, Any]) -> dict[str, Any]:
        """Refuses a prefix, cluster or subject for a while."""
        what = find_target(str(request["what"]), self.identities.each_peer())
        known = [issuer.name for issuer in self.identities.access_settings.issuers]
        if is_subject(what) and what.partition(":")[0] not in known:
            issuers_text = f"issuers: {', '.join(known) or 'none'}"
            raise OperatorError(f"{what}: must be an IP address or ISSUER:SUBJECT ({issuers_text})")
        row = self.policy.blocks.add(what, request["seconds"])
        try:
            self.identities.apply_policy(self.identities.config)
        except OperatorError:
            self.policy.blocks.remove(row["what"])
            raise
        warnings = [f"{row['what']} {ONLY_PREFIX}"] if is_short_id(row["what"]) else []
        return self._report_block(row, f"is blocked for {row['seconds']:.0f} s", *warnings)

    def unblock(self, request: dict[str, Any]) -> dict[str, Any]:
        """Ends a block before its time."""
        what = self.policy.blocks.remove(str(request["what"]))
        self.identities.apply_policy(self.identities.config)
        return self._report_block({"what": what}, "is no longer blocked")

    def _report_block(self, row: dict[str, Any], change: str, *warnings: str) -> dict[str, Any]:
        """Logs a change of the blocks. Returns the response to the command."""
        what = row["what"]
        if "/" in what and not is_subject(what) and self.log.addresses.form != "full":
            what = self.log.addresses.show(what.partition("/")[0])
        self.log.write(journal.BLOCK, f"{what} {change}")
        if self.policy.blocks.is_unsaved:
            warnings += (UNSAVED,)
        return row | {"warnings": [*warnings]} if warnings else row

    def reload(self, _request: dict[str, Any]) -> dict[str, list[str]]:
        """Reads the configuration again, and applies all of it or, with an error, nothing.

        Returns {"applied": keys, "restart": keys that need a restart}, and any "warnings".
        """
        systemd.reloading()
        try:
            loaded = configuration.load(self.path)
            unsynced = accepted.sync(loaded, issuers.all_files(loaded.config))
            loaded = replace(loaded, warnings=(*loaded.warnings, *unsynced))
            applied = self._take_over(loaded)
        except OperatorError as error:
            self._was_refused = True
            problems = "; ".join(str(error).split("\n"))
            self.log.write(journal.REFUSED, f"keeping the previous configuration: {problems}")
            raise
        finally:
            systemd.reloaded()
        self._was_refused = False
        self.listing.update()  # the parts follow it
        restart = self._edits.awaiting_restart(self.status()["processes"])
        text = f"applied: {', '.join(applied) or 'nothing'}"
        if restart:
            text += f"; needs a restart: {', '.join(restart)}"
        self.log.write(journal.RELOADED, text)
        warnings = {"warnings": [*loaded.warnings]} if loaded.warnings else {}
        return {"applied": applied, "restart": restart, **warnings}

    def _take_over(self, loaded: configuration.Loaded) -> list[str]:
        """Applies the new configuration. Returns the keys that it changed."""
        config = copy.deepcopy(self.identities.config)
        for warning in loaded.warnings:
            self.log.write(journal.CONFIGURATION, warning)
        changed = configuration.take_over(config, loaded.config)
        settings = issuers.load_access_settings(config)
        before = self.identities.access_settings
        self.identities.apply_policy(config, settings)
        has_new_issuers = settings.issuers != before.issuers and not changed
        if has_new_issuers or settings.secrets != before.secrets:
            changed.append("secrets")
        self.identities.config = config
        if self.policy.update(config, self.identities.traffic()):  # the quota may have changed
            self.identities.apply_policy(config)
        for worker, listen in zip(self.identities.workers, config.listen, strict=True):
            worker.listen = listen
        if "limits.kernel_filter" in changed:
            self.identities.use_filter()
        self.log.level = journal.LEVELS[config.log.level]
        if "log.addresses" in changed:
            self.log.addresses = journal.AddressFormat(config.log.addresses)
        self.addresses.follow(self.identities)
        return changed


def _describe_access(config: Config) -> dict[str, Any]:
    """Who may use the server, and which applications have history."""
    access = effective_access(config)
    lists = {"clusters": access.allow_clusters, "addresses": access.allow_prefixes}
    return {
        "tokens": configured_terms(config).tokens,
        "only": [name for name, allowed in lists.items() if allowed],
        "hosts": config.history.hosts,
        "history": [each.name for each in config.application if each.history != "off"],
    }
