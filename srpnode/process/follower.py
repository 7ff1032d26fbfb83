"""What the gateway and the HTTP service do as parts of the server: follow reloads, and report.

health/processes.py is the node's side.
"""

import copy

from srpnode.config import load as configuration
from srpnode.config.schema import Config
from srpnode.config.settings import differences, fixed_at_start
from srpnode.errors import OperatorError
from srpnode.process import journal
from srpnode.process.exchange import Figures
from srpnode.process.journal import Journal
from srpnode.process.service import Listing

TITLES = {"web": "the browser gateway", "http": "the HTTP service"}


class Follower:
    """Reads the configuration again whenever the node has done so."""

    def __init__(self, name: str, config: Config, path: str | None, log: Journal) -> None:
        self._name = name
        self._title = TITLES[name]
        self._path = path
        self._source = configuration.source(path)
        self._log = log
        self._settings = fixed_at_start(config, name)
        self._pending: list[str] = []
        self._configured_s = 0.0
        self._error = ""

    def is_due(self, listing: Listing | None) -> bool:
        """Whether the node has reloaded. The caller then applies load() before it reports."""
        return listing is not None and listing.configured_s != self._configured_s

    def load(self, running: Config, listing: Listing | None) -> Config | None:
        """The configuration to apply; None if it is unchanged or unusable. May resolve names."""
        if listing:
            self._configured_s = listing.configured_s
        if configuration.is_pipe(self._path):
            return None
        try:
            loaded = configuration.load(self._path)
            if loaded.doubts and configuration.take_over(copy.deepcopy(running), loaded.config):
                raise OperatorError("\n".join(loaded.doubts))
        except OperatorError as error:
            self._error = "; ".join(str(error).split("\n"))
            self._log.write(journal.REFUSED, f"keeping the previous configuration: {self._error}")
            return None
        self._error = ""
        self._pending = differences(self._settings, fixed_at_start(loaded.config, self._name))
        config = copy.deepcopy(running)
        if not (applied := configuration.take_over(config, loaded.config)):
            return None
        self._log.level = journal.LEVELS[config.log.level]
        if "log.addresses" in applied:
            self._log.addresses = journal.AddressFormat(config.log.addresses)
        self._log.write(journal.RELOADED, f"{self._title} applied: {', '.join(applied)}")
        return config

    def report(self) -> Figures:
        """The key "configuration" of the status file; see status_files.py."""
        return {
            "settings": self._settings,
            "source": self._source,
            "pending": self._pending,
            "loaded": self._configured_s,
            "error": self._error,
        }
