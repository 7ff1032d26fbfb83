"""Publishes the node's bootstrap entries for the HTTP service, and the time of its last reload."""

import time

from srpnode.daemon.node import info
from srpnode.daemon.node.identities import Identities
from srpnode.process import exchange
from srpnode.process.journal import Journal
from srpnode.process.service import Listing, listing_path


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
            self._config = identities.config
            self.configured_s = time.time()
        listing = Listing(
            [dict(worker.entry()) for worker in identities.workers],
            [info.remote_entry(at) for at in identities.each_remote() if at["state"] == "up"],
            self.configured_s,
        )
        path = listing_path(self._config)
        if listing != self._written and exchange.report(path, listing._asdict(), self._log):
            self._written = listing
