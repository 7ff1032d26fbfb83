"""The log of each server process: structured entries in the journal, plain lines on a terminal.

Each kind of event has its own MESSAGE_ID. So `journalctl MESSAGE_ID=…` finds it after its text has
changed. Events that any peer can cause are limited to one line a minute for each kind and source.
The next line says how many were suppressed.
"""

import contextlib
import hashlib
import importlib
import ipaddress
import os
import sys
import time
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, TextIO

from srpnode.parse import format_endpoint
from srpnode.terminal import printable

WINDOW_S = 60.0
SOURCES_MAX = 1_024  # (kind, source) pairs remembered for suppression


class Level(IntEnum):
    """Severities, as syslog numbers them."""

    ERROR = 3
    WARNING = 4
    NOTICE = 5
    INFO = 6
    DEBUG = 7


LEVELS = {"error": Level.ERROR, "warning": Level.WARNING, "info": Level.INFO, "debug": Level.DEBUG}


@dataclass(frozen=True, slots=True)
class Kind:
    """One kind of event. `limited` events are written once for each source and window."""

    name: str
    message_id: str
    level: Level
    limited: bool = False


READY = Kind("ready", "5e52e283be7447ef82d9e633a2b4eb93", Level.NOTICE)
STOP = Kind("stop", "bc302ea0169349598f658bded9881f21", Level.NOTICE)
FAILED = Kind("failed", "88527e3f9d16446095cf6d043b65c5c0", Level.ERROR)
IDENTITY = Kind("identity", "8543f69e0c83496e9af6e25182fa3ac5", Level.INFO)
RELOADED = Kind("reloaded", "829a84883b6f4bf79504cc523fe1d196", Level.NOTICE)
REFUSED = Kind("reload-refused", "b47eb15fa186433da61dfb71b61ffe1e", Level.ERROR)
CONFIGURATION = Kind("configuration", "42d034e56ea74a2488b9201636cc55bf", Level.WARNING)
HEALTH = Kind("health", "53f8d3b73a68409a926454651e07407f", Level.NOTICE)
ADDRESS = Kind("address", "d6da7cb4642e4effa8dc373351511055", Level.WARNING)
STATE = Kind("state", "7433d8ece09b4c37bcc7ebc4041b1db5", Level.WARNING)
STUCK = Kind("stuck", "43652affa1484d3da855374229562fb5", Level.ERROR)
TROUBLE = Kind("trouble", "b0c6f1d27a8e4f53a1d94c07e52b68af", Level.ERROR, limited=True)
OVERRUN = Kind("overrun", "1b46c194672846cab54ea925c6924147", Level.WARNING, limited=True)
KERNEL = Kind("kernel", "d4fc82b6ff2543d696caafa37476886a", Level.WARNING)
CLAIM = Kind("claim", "bfac3c15b4774b208a1f04e1ea95ab1d", Level.WARNING, limited=True)
REFUSAL = Kind("refusal", "d1cb9ed190974366bfd19ee8c5b8f22b", Level.DEBUG, limited=True)
TOKEN = Kind("token", "6c1f0b7e52d94a38b4e7a90d3f85c216", Level.INFO, limited=True)
NO_HISTORY = Kind("no-history", "9d2f6b1c7a4e48d3b5f08c61e2a7d94b", Level.INFO, limited=True)
HOST = Kind("host", "5b7c0e94a1d2468f93c6e8b04f27d1a5", Level.WARNING, limited=True)
PROXY = Kind("proxy", "e3a85d19c4b7406f8d2a61f7b09c53e4", Level.WARNING, limited=True)
BLOCK = Kind("block", "29796c82c5104c7886f3b9ac1304200a", Level.NOTICE)
DROPS = Kind("drops", "69aa7b50aff54bc7a9a1cde3bb29f5bc", Level.INFO)
NOTE = Kind("note", "7b3e9c41d05a4f62a8c17e94b2d6f053", Level.INFO, limited=True)
PEER = Kind("peer", "2cf7bf9a064f48f386f51a02fa5da739", Level.DEBUG, limited=True)
REMOVED = Kind("history-removed", "c1f7a0d95b2e4c68a3d41e07f9b6528d", Level.NOTICE)
VOLUME = Kind("volume", "004b6f0c0002436da6921e817e2cecdf", Level.WARNING)


class AddressFormat:
    """Shows addresses of peers as log.addresses says."""

    def __init__(self, form: str) -> None:
        self.form = form
        self._key = os.urandom(16)

    def show(self, address: str, port: int = 0) -> str:
        """Text for one address. Hashes have a new key at each start."""
        if self.form == "full":
            return format_endpoint(address, port) if port else address
        if self.form == "prefix":
            return str(ipaddress.ip_network((address, 48 if ":" in address else 24), strict=False))
        if self.form == "hash":
            return hashlib.blake2b(address.encode(), key=self._key, digest_size=4).hexdigest()
        return "-"


class Journal:
    """Writes events, from one thread. `level` and `addresses` may change at any time."""

    def __init__(
        self, level: str = "info", addresses: str = "full", stream: TextIO | None = None
    ) -> None:
        """Writes to `stream`. Without it, to the journal if standard error is connected to it."""
        self.level = LEVELS[level]
        self.addresses = AddressFormat(addresses)
        self._stream = stream or sys.stderr
        self.structured = stream is None and _stderr_is_journal()
        self._colour = self._stream.isatty() and "NO_COLOR" not in os.environ
        # (kind, source) -> [end of its window, suppressed]
        self._windows: dict[tuple[str, str], list[float]] = {}

    def write(
        self,
        kind: Kind,
        text: str,
        source: str = "",
        level: Level | None = None,
        fields: dict[str, Any] | None = None,
    ) -> None:
        """Writes one event.

        source    limits events of a limited kind; it is not shown
        fields    become SRPNODE_… fields of the entry, unless they are empty
        """
        severity = kind.level if level is None else level
        if severity > self.level:
            return
        if kind.limited:
            suppressed = self._suppressed(kind.name, source)
            if suppressed < 0:
                return
            if suppressed:
                text += f" (suppressed {suppressed})"
                fields = {**(fields or {}), "suppressed": suppressed}
        if self.structured:
            self._send(kind, severity, text, fields or {})
        else:
            self._line(kind, severity, text)

    def _suppressed(self, name: str, source: str) -> int:
        """The number of events suppressed before this one. -1: this one is suppressed, too."""
        now = time.monotonic()
        window = self._windows.get((name, source))
        if window and now < window[0]:
            window[1] += 1
            return -1
        if window is None and len(self._windows) >= SOURCES_MAX:
            self._windows = {key: value for key, value in self._windows.items() if now < value[0]}
            if len(self._windows) >= SOURCES_MAX:  # a flood of sources shares one window
                return self._suppressed(name, "*") if source != "*" else -1
        self._windows[name, source] = [now + WINDOW_S, 0]
        return int(window[1]) if window else 0

    def _send(self, kind: Kind, severity: Level, text: str, fields: dict[str, Any]) -> None:
        journal: Any = importlib.import_module("systemd.journal")
        named = {
            f"SRPNODE_{name.upper()}": str(value)
            for name, value in fields.items()
            if value not in ("", None)
        }
        try:
            journal.send(
                text,
                MESSAGE_ID=kind.message_id,
                PRIORITY=str(int(severity)),
                SYSLOG_IDENTIFIER="srpnode",
                SRPNODE_EVENT=kind.name,
                **named,
            )
        except OSError:  # the journal does not run
            self._line(kind, severity, text)

    def _line(self, kind: Kind, severity: Level, text: str) -> None:
        name = severity.name.lower()
        if self._colour:
            colour = {Level.ERROR: "31", Level.WARNING: "33", Level.NOTICE: "32"}.get(severity, "2")
            name = f"\x1b[{colour}m{name}\x1b[0m"
        with contextlib.suppress(OSError, ValueError):  # a closed terminal must not stop the node
            line = f"{time.strftime('%H:%M:%S')} {name} {kind.name}: {printable(text)}"
            print(line, file=self._stream, flush=True)


def _stderr_is_journal() -> bool:
    try:
        device, _, inode = os.environ.get("JOURNAL_STREAM", "").partition(":")
        status = os.fstat(sys.stderr.fileno())
        return (int(device), int(inode)) == (status.st_dev, status.st_ino)
    except (OSError, ValueError, AttributeError):
        return False
