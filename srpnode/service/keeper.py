"""Gives the room log the state directory and the journal of the HTTP service."""

import os
from typing import Any

from srpnode import parse
from srpnode.config.schema import Http
from srpnode.history.serving.keeper import Keeper
from srpnode.process import journal
from srpnode.process.journal import Journal
from srpnode.process.state_files import StateFile

UNKNOWN_LINES = 16  # a minute, because anybody can invent clusters and hosts


class ServiceKeeper(Keeper):
    def __init__(self, http: Http, log: Journal) -> None:
        self._file = StateFile(os.path.join(http.state_dir, "retention.json"), "retention", log)
        self._log = log

    def read(self) -> Any:
        return self._file.read()

    def write(self, data: Any) -> None:
        self._file.write(data)

    def log_removal(self, text: str) -> None:
        self._log.write(journal.REMOVED, text)

    def log_no_history(self, cluster: bytes, name: str | None) -> None:
        """It names no address, because ordinary clients of network() ask too."""
        if name:
            text = f"{name}, which has none: join() needs `history` in its [[application]]"
        else:
            text = (
                f"an unknown application (cluster {cluster[:8].hex()}): if it uses join(), check "
                "the name that it passes, or add an [[application]] with history"
            )
        self._log.write(
            journal.NO_HISTORY,
            f"a client asked for the history of {text}",
            source=name or str(hash(cluster) % UNKNOWN_LINES),
        )

    def log_unknown_host(self, host: str) -> None:
        text = (
            f"history refused a client that dialled {parse.show(host)}: if that name is yours, "
            "add it to history.hosts and reload"
        )
        self._log.write(journal.HOST, text, source=str(hash(host) % UNKNOWN_LINES))

    def show_address(self, address: str) -> str:
        return self._log.addresses.show(address)
