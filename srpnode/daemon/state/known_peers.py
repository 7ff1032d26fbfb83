"""Saves endpoints and peerIds of known peers, so that a restarted node finds them again.

After a restart the core pings each endpoint, and validates those that answer. The pings are spread
over a few seconds, to avoid a burst. Silent peers stay in state_dir/NAME.peers for a day, because
a node may start before its network does.
"""

import heapq
import math
import os
import random
import re
import time
from collections.abc import Container, Iterable
from dataclasses import asdict, dataclass
from ipaddress import ip_address
from typing import Any

from srpnode.process.journal import Journal
from srpnode.process.state_files import StateFile

KEPT_S = 86_400
# A peer cannot be found until it has had its ping, and most saved peers may have left long ago.
LEAST_PER_SECOND = 200
SPAN_MAX_S = 5
HEARD_STEP_S = 3_600  # rounds times, so that the file changes only when the peers do


@dataclass(frozen=True, slots=True)
class Known:
    """One peer, and when it was heard last: Unix time in seconds, a multiple of HEARD_STEP_S."""

    address: str
    port: int
    peerId: str  # noqa: N815  the name that `srpnode peers --json` has
    heard: int

    def __post_init__(self) -> None:
        """Raises TypeError or ValueError."""
        address = ip_address(self.address)
        is_reserved = address.version == 4 and address.is_reserved
        if address.is_unspecified or address.is_multicast or is_reserved:
            raise ValueError("not the address of a peer")
        if type(self.port) is not int or not 1 <= self.port <= 65535 or type(self.heard) is not int:
            raise ValueError("not a port or time")
        if not re.fullmatch(r"[0-9a-f]{64}", self.peerId):
            raise ValueError("not a peerId")


class KnownPeers:
    """The saved peers of one identity."""

    def __init__(self, state_dir: str, name: str, own: Container[str], log: Journal) -> None:
        """`own`: the peerIds of this process, which are not saved."""
        self._file = StateFile(os.path.join(state_dir, name + ".peers"), "peers", log)
        self._own = own
        self._known: dict[str, Known] | None = None  # by peerId; None before read()
        self._planned: list[Known] = []
        self._each_second = 0

    def read(self, most: int, span_s: float) -> int:
        """Plans pings to the peers heard last, within span_s. Returns their number."""
        try:
            found = [Known(**row) for row in self._file.read() or []]
        except (TypeError, ValueError):
            self._file.put_aside()
            found = []
        self._known = {known.peerId: known for known in found}
        self._planned = heapq.nlargest(most, found, key=lambda known: known.heard)
        random.shuffle(self._planned)
        span_s = min(max(span_s, 1), SPAN_MAX_S)
        self._each_second = max(math.ceil(len(self._planned) / span_s), LEAST_PER_SECOND)
        return len(self._planned)

    def take_due(self) -> list[Known]:
        """Removes the peers to ping in this second from the plan, and returns them."""
        due = self._planned[: self._each_second]
        del self._planned[: self._each_second]
        return due

    def write(self, rows: Iterable[dict[str, Any]], most: int) -> None:
        """Saves up to `most` peers: validated ones of `rows`, then silent ones from the old file.

        Peers that were heard last come first. Without read() it does nothing, so that a failed
        start does not empty the file.
        """
        if self._known is None:
            return
        now = int(time.time())
        heard = now - now % HEARD_STEP_S
        validated = (
            (row["age"], row["peerId"], row["address"], row["port"])  # a whole row takes 2 kB
            for row in rows
            if row["validated"] and row["peerId"] and row["peerId"] not in self._own
        )
        kept = {
            peer_id: Known(address, port, peer_id, heard)
            for _, peer_id, address, port in heapq.nsmallest(most, validated)
        }
        silent = [
            old
            for old in self._known.values()
            if old.peerId not in kept and now - KEPT_S < old.heard <= now
        ]
        for old in heapq.nlargest(most - len(kept), silent, key=lambda known: known.heard):
            kept[old.peerId] = old
        self._known = kept
        self._file.write([asdict(kept[peer_id]) for peer_id in sorted(kept)])
