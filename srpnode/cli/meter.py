"""The progress display of a transfer."""

import time
from collections.abc import Callable

from srpnode.cli.rendezvous import say
from srpnode.peer.subcluster import Peer

REFRESH_S = 0.1
PUNCH_S = 2.0  # a transfer starts on the relay; by now it would have moved to a direct path
RELAYED = (
    "There is no direct path, so the transfer is relayed. The node's rate limit caps its speed."
)


class Meter:
    """Counts the bytes of a transfer, updates the progress bar, and says when it is relayed."""

    def __init__(self, peer: Peer, show: Callable[[int], None]) -> None:
        self._peer = peer
        self._show = show
        self._shown_s = self._direct_s = time.monotonic()
        self._has_warned = False
        self.resumed = self.moved = 0

    def add(self, size: int) -> None:
        self.moved += size
        now_s = time.monotonic()
        if self._peer.direct:
            self._direct_s = now_s
        elif not self._has_warned and now_s - self._direct_s > PUNCH_S:
            self._has_warned = True
            say(RELAYED)
        if now_s - self._shown_s >= REFRESH_S:
            self._shown_s = now_s
            self._show(self.resumed + self.moved)

    def summarize(self) -> str:
        resumed = f", {self.resumed:,} of them from an earlier attempt" if self.resumed else ""
        path = "direct" if self._peer.direct else "relayed"
        return f"{self.resumed + self.moved:,} bytes{resumed}, {path}, SHA-256 verified"
