"""Reloads the configuration, on SIGHUP or on the command `reload`.

1. Read the files. An error refuses the reload, and the previous configuration stays.
2. Copy the keys that need no restart into a copy of the running configuration.
3. Give the cores its limits, rules and secrets, and publish the rules for the other processes.
4. Publish the time of the reload in the listing. The gateway and the HTTP service notice it, read
   the files themselves, and report the result in their status files (process/follower.py).
5. Answer with the applied keys, and with those that need a restart.

The node does not wait for the other processes; `srpnode reload` does (cli/reload.py).
"""

import copy
from dataclasses import dataclass, replace

from srpnode.config import load as configuration
from srpnode.daemon.commands import cut_links
from srpnode.daemon.health.collector import Collector
from srpnode.daemon.health.history import Found
from srpnode.daemon.health.pending_config import Edits
from srpnode.daemon.node import archive_settings
from srpnode.daemon.node.addresses import Addresses
from srpnode.daemon.node.identities import Identities
from srpnode.daemon.node.listing_file import ListingFile
from srpnode.daemon.node.policy import Policy
from srpnode.daemon.state import accepted, issuers, moved_keys
from srpnode.daemon.status import Part
from srpnode.errors import OperatorError
from srpnode.process import certificate, journal, systemd
from srpnode.process.journal import Journal

SECRET_DIFFERS = "is not the secret in use: restore it first, unless you want to change it"


@dataclass
class Reloader:
    """Applies edits of the configuration, and knows which of them are not in effect."""

    path: str | None
    identities: Identities
    addresses: Addresses
    policy: Policy
    listing: ListingFile
    collector: Collector
    log: Journal

    def __post_init__(self) -> None:
        self._edits = Edits(self.path, self.identities.config)
        self._was_refused = False  # the last reload

    def reload(self) -> dict[str, list[str]]:
        """Reads the configuration again, and applies all of it or, with an error, nothing.

        Returns {"applied": keys, "restart": keys that need a restart}, and any "warnings".
        """
        systemd.reloading()
        try:
            loaded = configuration.load(self.path)
            if loaded.doubts:
                raise OperatorError("\n".join(loaded.doubts))
            unsynced = accepted.sync(loaded, issuers.all_files(loaded.config))
            moved = moved_keys.find_warnings(loaded, self.identities.config.state_dir)
            moved += certificate.find_warnings(loaded)
            loaded = replace(loaded, warnings=(*loaded.warnings, *unsynced, *moved))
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
        self._edits.look(self.identities.config)
        restart = self._edits.awaiting_restart(self.collector.collect()["processes"])
        text = f"applied: {', '.join(applied) or 'nothing'}"
        if restart:
            text += f"; needs a restart: {', '.join(restart)}"
        self.log.write(journal.RELOADED, text)
        answer = {"applied": applied, "restart": restart}
        warnings = [*loaded.warnings, *self._log_cut_links()]
        return answer | {"warnings": warnings} if warnings else answer

    def _log_cut_links(self) -> list[str]:
        """Warns of the linked servers that the rules refuse. Returns the warnings."""
        linked = self.identities.linked_addresses()
        warnings = cut_links.list_warnings(self.identities.config, self.policy.blocks, linked)
        for warning in warnings:
            self.log.write(journal.CONFIGURATION, warning)
        return warnings

    def _take_over(self, loaded: configuration.Loaded) -> list[str]:
        """Applies the new configuration. Returns the keys that it changed."""
        config = copy.deepcopy(self.identities.config)
        for warning in loaded.warnings:
            self.log.write(journal.CONFIGURATION, warning)
        changed = configuration.take_over(config, loaded.config)
        if excess := archive_settings.find_excess(config):
            raise OperatorError(f"application.cache_bytes: {excess}")
        settings = issuers.load_access_settings(config)
        before = self.identities.access_settings
        self.identities.apply_policy(config, settings)
        self.identities.keeper.configure(config)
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

    def conditions(self, processes: dict[str, Part]) -> Found:
        """The conditions that a reload or a restart would clear."""
        self._edits.look(self.identities.config)
        yield from self._edits.conditions(processes, self._was_refused)
        for path in issuers.find_changed(self.identities.config, self.identities.access_settings):
            yield "reload_pending", f"{path} {SECRET_DIFFERS}"
