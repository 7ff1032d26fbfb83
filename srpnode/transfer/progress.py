"""What an application can see of a transfer."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from srpnode.terminal import amount, one_line
from srpnode.transfer.listing import Entry
from srpnode.transfer.protocol import DELETED

if TYPE_CHECKING:
    from srpnode.peer.subcluster import Peer

NAMES_SHOWN = 5


class Progress:
    """One attempt of a transfer. It changes while the attempt runs.

    names       the top-level files and folders
    files       the number of files
    total       bytes of all files; `resumed` were there already, and `moved` are from this attempt
    state       "waiting" for the other end, "checking" the disk, "moving", "saving" or "ended"
    left_out    the reason for each path that does not arrive
    is_whole    False if one of those paths is a regular file that still exists
    """

    def __init__(self, entries: list[Entry], peer: Peer | None = None) -> None:
        self.names = [entry.path for entry in entries if entry.is_root]
        self.files = sum(entry.is_file for entry in entries)
        self.total = sum(entry.size for entry in entries)
        self.resumed = self.moved = 0
        self.moved_s = time.monotonic()
        self.state = "waiting"
        self.left_out = {entry.path: entry.text for entry in entries if entry.kind == "omitted"}
        self.is_whole = True
        self.has_gateway = False  # the other end uses one, which looks like a direct path from here
        self.count_queued: Callable[[], int] = lambda: 0
        self._peer = peer

    @property
    def delivered(self) -> int:
        """The bytes of `moved` that are no longer on their way."""
        return max(self.moved - self.count_queued(), 0)

    @property
    def is_direct(self) -> bool:
        """Whether no server carries the data."""
        return bool(self._peer and self._peer.direct) and not self.has_gateway

    @property
    def title(self) -> str:
        """The first names."""
        more = len(self.names) - NAMES_SHOWN
        return ", ".join(self.names[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")

    def add(self, size: int) -> None:
        self.moved += size
        self.moved_s = time.monotonic()
        self.state = "moving"

    def leave_out(self, file: Entry, reason: str) -> None:
        self.left_out[file.path] = reason
        self.total -= file.size
        self.is_whole &= reason == DELETED

    def describe(self) -> str:
        """Names, count and size."""
        files = f"{self.files:,} file{'s' * (self.files != 1)}"
        return f"{self.title} ({files}, {amount(self.total, 'B')})"

    def summarize(self) -> str:
        """The outcome of a finished transfer."""
        resumed = f", {self.resumed:,} of them from an earlier attempt" if self.resumed else ""
        path = "direct" if self.is_direct else "relayed"
        left_out = f", {len(self.left_out):,} left out" if self.left_out else ""
        return f"{self.total:,} bytes{resumed}, {path}, SHA-256 verified{left_out}"


class Observer:
    """Follows a transfer. Override the methods that you need."""

    def note(self, text: str) -> None:
        """Reports a delay or a problem that does not end the transfer. The default logs it."""
        logging.getLogger("srpnode").warning("%s", one_line(text))

    def start(self, progress: Progress) -> None:
        """An attempt begins, and nothing is written yet. Raise OperatorError to refuse it."""

    async def allow_hidden(self, names: list[str]) -> bool:
        """Whether to accept these top-level names, which start with a dot. The default refuses."""
        return not names
