"""Computes the present limits and access rules from configuration, blocks and monthly volume."""

import copy
import time
from collections import Counter

from srpnode.config.applications import effective_access
from srpnode.config.schema import Access, Config, Limits
from srpnode.daemon.node.web_traffic import read_volumes
from srpnode.daemon.state.blocks import Blocks
from srpnode.daemon.state.traffic_record import Carried
from srpnode.daemon.state.volume import THROTTLED_BYTES_PER_SECOND, Volume, carried_by, volume_of
from srpnode.process.access_rules import Terms, configured_terms
from srpnode.process.journal import Journal

EVERYBODY = ("0.0.0.0/0", "::/0")


class Policy:
    """Blocks and volume of one process."""

    def __init__(self, state_dir: str, log: Journal) -> None:
        self.blocks = Blocks(state_dir, log)
        self.volume = Volume(state_dir, log)
        self._started_s = time.time()

    def effective(self, config: Config) -> tuple[Limits, Access]:
        """Limits and rules for every core.

        Raises OperatorError when configuration and blocks together do not fit.
        """
        limits = copy.copy(config.limits)
        access = self.blocks.merged(effective_access(config), bool(config.issuer))
        if self.volume.exceeded and config.limits.volume_action == "throttle":
            wanted = config.limits.bandwidth_out_bytes_per_second or THROTTLED_BYTES_PER_SECOND
            limits.bandwidth_out_bytes_per_second = min(wanted, THROTTLED_BYTES_PER_SECOND)
        if self.volume.exceeded and config.limits.volume_action == "refuse":
            # A wider prefix would spare the gateway's sessions (rules.py).
            access.deny_prefixes = [*EVERYBODY, config.web.network]
            access.allow_prefixes = []
        return limits, access

    def published(self, config: Config) -> tuple[Access, Terms]:
        """For gateway and HTTP service. At the quota, clients still connect to learn the reason."""
        access = self.blocks.merged(effective_access(config), bool(config.issuer))
        return access, configured_terms(config)._replace(
            bytes_per_second=self.effective(config)[0].bandwidth_out_bytes_per_second,
            deny_clusters=access.deny_clusters,
            is_exhausted=self.volume.exceeded and config.limits.volume_action == "refuse",
        )

    def update(self, config: Config, counters: Counter[str]) -> bool:
        """Ends old blocks and counts the traffic. Returns whether effective() has changed."""
        self.blocks.save_again()
        if self.volume.is_unsaved:
            self.volume.save()
        for process, (reading, carried) in read_volumes(config).items():
            self.volume.add_reading(process, reading)
            self.volume.record.add(process, carried)
        self.volume.record.add("node", Carried(self._started_s, *carried_by(counters)))
        expired = self.blocks.expire()
        return self.volume.update(volume_of(counters), config.limits) or expired
