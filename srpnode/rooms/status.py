"""Whether a room works now, and who is told when that changes."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass

from srpnode.peer.delivery.log.connection import TRANSIENT, LimitError
from srpnode.peer.errors import HistoryError
from srpnode.rooms.errors import NotAcceptedError
from srpnode.rooms.listener import Listener


@dataclass(frozen=True)
class Status:
    """Whether a room works now.

    ok       whether it works
    code     "online", "connecting", "offline", "denied", "no_history", "quota" or "closed"
    message  the reason and the remedy, for people
    """

    ok: bool
    code: str
    message: str

    def __bool__(self) -> bool:
        return self.ok

    def __str__(self) -> str:
        return self.message

    @classmethod
    def of(cls, error: HistoryError | NotAcceptedError) -> Status:
        """:meta private:"""
        if isinstance(error, LimitError):
            return cls(False, "quota", str(error))
        if error.code in ("quota", "no_history"):
            return cls(False, error.code, str(error))
        return cls(False, "offline" if error.code in TRANSIENT else "denied", str(error))


ONLINE = Status(True, "online", "online")
CONNECTING = Status(False, "connecting", "connecting to the server")
CLOSED = Status(False, "closed", "the room is closed")


class StatusReporter:
    """Hands each change to the listeners. Without any, it logs each kind of problem once."""

    def __init__(self, fingerprint: str, read: Callable[[], Status]) -> None:
        self._fingerprint = fingerprint
        self._read = read
        self._listeners: dict[Listener, Status] = {}  # with the last status that each got
        self._logged = {ONLINE.code, CONNECTING.code, CLOSED.code}
        self._is_scheduled = False

    def add(self, listener: Listener) -> None:
        self._listeners[listener] = self._read()
        listener.post(self._listeners[listener])

    def remove(self, listener: Listener) -> None:
        self._listeners.pop(listener, None)
        listener.clear()

    def check(self) -> None:
        """It reports in the next turn of the event loop, when all parts have seen the change."""
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._report)

    def _report(self) -> None:
        self._is_scheduled = False
        status = self._read()
        for listener, last in self._listeners.items():
            if status != last:
                self._listeners[listener] = status
                listener.post(status)
        if not self._listeners and status.code not in self._logged:
            self._logged.add(status.code)
            logging.getLogger("srpnode").warning("room %s: %s", self._fingerprint, status)
