"""Notes: signs that an application is set up wrongly.

Anybody can cause them on a public node. So unlike conditions, they change no verdict and raise no
alert, and they never advise trusting or blocking a stranger.
"""

from collections.abc import Sequence
from typing import Any

from srpnode.core import codec
from srpnode.daemon.node.peer_table import PeerTable
from srpnode.daemon.status import Note
from srpnode.process import journal
from srpnode.process.journal import Journal
from srpnode.process.units import plain_count

ONE_IN = 4  # a smaller share of stuck peers gets no note
REPEAT_S = 600.0  # the least time between two journal entries on stuck peers
NEXT_STEP = "`srpnode peers` marks them as stuck, and `srpnode peers ADDRESS` has the likely causes"


def list_stuck_causes(
    tables: Sequence[PeerTable],
    unreached: Sequence[PeerTable],
    may_be_reference: bool = True,
    may_have_ended: bool = True,
) -> list[str]:
    """Why a peer may not finish NAT discovery, the likeliest cause first.

    `unreached` are the identities that do not know it.
    """
    causes = []
    if unreached:
        names = " and ".join(table.identity for table in unreached)
        ports = " and ".join(str(table.port) for table in unreached)
        causes += [
            f"the application lacks the entry of identity {names}, which `srpnode info` prints",
            f"a firewall on the server or at its provider closes UDP port {ports}",
        ]
    else:
        if len(tables) == 1:
            causes += ["the application has one entry, because this node has only one identity"]
        causes += [
            "the application names other peer IDs than `srpnode info`, as after a new installation"
        ]
        if may_be_reference:
            causes += ["a peer with Socket 0.5 lost a packet at its start, and has to reconnect"]
    if may_have_ended:
        causes += ["the program has ended just after it started, or just after the node did"]
    return causes


class StuckPeers:
    """Watches the share of peers that never finish NAT discovery."""

    def __init__(self, log: Journal) -> None:
        self.notes: list[Note] = []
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
        text = f"{stuck} of {plain_count(stuck + working, 'peer')} never finished NAT discovery"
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


def _read_version(digits: str) -> int:
    """Socket 0.4 has a version of one byte, where later ones have the upper half of theirs."""
    first = int(digits[:2], 16)
    return first if 0 < first < codec.VERSION else int(digits, 16)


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
            f"{_read_version(value)} instead of {codec.VERSION}; if one of your applications "
            "does not connect, check that it has Socket 0.5 or 0.6"
        )
    fields = {"address": where, "reason": event["event"]}
    log.write(journal.NOTE, f"{identity}: {text}", source=value, fields=fields)
