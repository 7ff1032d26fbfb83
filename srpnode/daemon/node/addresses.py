"""Watches the addresses of this machine, so that each identity advertises the right one."""

from srpnode.config.schema import Config
from srpnode.daemon.node.identities import Identities
from srpnode.process import interfaces, journal
from srpnode.process.journal import Journal, Level


class Addresses:
    """The addresses that the machine knows. Workers also learn from peers how they see it."""

    def __init__(self, config: Config, log: Journal) -> None:
        self._log = log
        self.snapshot = interfaces.snapshot_for(config)

    def follow(self, identities: Identities) -> None:
        """Gives the identities the present addresses. Raises OperatorError.

        The daemon calls this every second. It takes one or two milliseconds.
        """
        before = self.snapshot
        self.snapshot = interfaces.snapshot_for(identities.config)
        if before != self.snapshot:
            old, new = ({item.address for item in s.addresses} for s in (before, self.snapshot))
            parts = [f"{address} gone" for address in sorted(old - new)]
            parts += [f"{address} new" for address in sorted(new - old)]
            if parts and old and new:  # an empty snapshot has not looked
                text = f"addresses of this machine: {', '.join(parts)}"
                self._log.write(journal.ADDRESS, text, level=Level.NOTICE)
            for worker in identities.workers:
                worker.reflect()
        for worker in identities.workers:
            advertised = worker.advertised
            if worker.follow(self.snapshot):
                text = (
                    f"{worker.name}: advertised address is now {worker.advertised}, it was "
                    f"{advertised}; applications that list only the old one need new entries"
                )
                self._log.write(journal.ADDRESS, text)
