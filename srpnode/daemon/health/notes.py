"""Notes: signs that an application is set up wrongly.

Anybody can cause them on a public node. So unlike conditions, they change no verdict and raise no
alert, and they never advise trusting or blocking a stranger.
"""

from collections.abc import Sequence
from typing import Any

from srpnode.core import codec
from srpnode.daemon.node.peer_table import PeerTable
from srpnode.process import journal
from srpnode.process.journal import Journal
from srpnode.process.units import count

ONE_IN = 4  # a smaller share of stuck peers gets no note
REPEAT_S = 600.0  # the least time between two journal entries on stuck peers
NEXT_STEP = "`srpnode peers` marks them as stuck, and `srpnode peers ADDRESS` has the likely causes"


def list_stuck_causes(tables: Sequence[PeerTable], unreached: Sequence[PeerTable]) -> list[str]:
    """Why peers may not finish NAT discovery. `unreached`: the identities that do not know them."""
    if not unreached:
        alone = ["the application has no second entry, because this node has only one identity"]
        return [
            *(alone if len(tables) == 1 else []),
            "the application names other peer IDs than `srpnode info`, as after a new installation",
            "a peer with Socket 0.5 lost a packet while it started, and has to reconnect",
        ]
    names = " and ".join(table.identity for table in unreached)
    ports = " and ".join(str(table.port) for table in unreached)
    return [
        f"the application lacks the entry of identity {names}, which `srpnode info` prints",
        f"a firewall, also that of the provider, closes UDP port {ports}",
    ]


class StuckPeers:
    """Watches the share of peers that never finish NAT discovery."""

    def __init__(self, log: Journal) -> None:
        self.notes: list[dict[str, str]] = []
        self._log = log
        self._quiet_until_s = 0.0

    def look(self, tables: Sequence[PeerTable], now_s: float) -> None:
        """Updates the notes. A peer knows every identity, so their numbers are not added."""
        gauges = [table.gauges() for table in tables]
        working = max(each["connected"] for each in gauges)
        unconnected = max(map(_count_unconnected, gauges))
        self.notes = []
        if not _is_large_share(unconnected, working):  # a busy node is spared the count
            return
        counts = [table.count_stuck() for table in tables]
        stuck = max(counts)
        if not _is_large_share(stuck, working):
            return
        text = f"{stuck:,} of {count(stuck + working, 'peer')} never finished NAT discovery"
        self.notes = [{"name": "peers_stuck", "text": text, "remedy": NEXT_STEP}]
        if now_s >= self._quiet_until_s:
            self._quiet_until_s = now_s + REPEAT_S
            pairs = zip(tables, gauges, strict=True)
            unreached = [table for table, at in pairs if 2 * _count_unconnected(at) < stuck]
            causes = "; or ".join(list_stuck_causes(tables, unreached))
            self._log.write(
                journal.NOTE,
                f"{text}. Likely causes: {causes}",
                source="peers_stuck",
                fields={"reason": "peers_stuck"},
            )


def _count_unconnected(gauges: dict[str, int]) -> int:
    return gauges["peers"] - gauges["indexed"] - gauges["connected"]


def _is_large_share(stuck: int, working: int) -> bool:
    return stuck > 0 and ONE_IN * stuck >= stuck + working


def log_note(log: Journal, identity: str, event: dict[str, Any]) -> None:
    """Logs a value that the core has found in a packet, which it gives in hexadecimal digits."""
    where = log.addresses.show(event["address"], event["port"])
    value = event["value"]
    if event["event"] == "cluster_refused":
        text = (
            f"peer {event['peerId'][:16]} at {where} asked for the cluster {value}, which [access] "
            "or a block refuses; if one of your applications does not connect, compare this ID "
            "with the one that the application itself prints"
        )
    else:
        text = (
            f"a packet from {where}, an address that may be forged, has wire version "
            f"{int(value, 16)} instead of {codec.VERSION}; if one of your applications does not "
            "connect, check that it has Socket 0.5 or 0.6"
        )
    fields = {"address": where, "reason": event["event"]}
    log.write(journal.NOTE, f"{identity}: {text}", source=value, fields=fields)
