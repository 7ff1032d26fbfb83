"""`srpnode peers --busiest`: the peers for which the node has relayed the most bytes.

The node only streams its rows, and this process adds them up, so that the node keeps responding.
"""

from collections.abc import Iterable
from typing import Any

from rich.console import Group, RenderableType

from srpnode.cli.formatting import table
from srpnode.process.units import amount

SHOWN = 20  # peers, without --all
ADVICE = "The bytes count from the start of each peer's record. `srpnode block` takes an address."
SERVERS = "Servers pass on the packets of their own clients, so do not block them."

Row = dict[str, Any]


def rank(rows: Iterable[Row], shows_all: bool) -> dict[str, list[Row]]:
    """Adds up the rows of each peer. A peer can claim any ID, so its address has to match too."""
    totals: dict[tuple[str, str], Row] = {}
    for row in rows:
        total = totals.setdefault((row["peerId"], row["address"]), row | {"bytes": 0})
        total["bytes"] += row["bytes"]
    ranked = sorted(totals.values(), key=lambda row: row["bytes"], reverse=True)
    peers = [row for row in ranked if "server" not in row]
    return {
        "peers": peers if shows_all else peers[:SHOWN],
        "servers": [row for row in ranked if "server" in row],
    }


def text(ranked: dict[str, list[Row]]) -> Group:
    """The peers, then the servers in a table of their own."""
    parts: list[RenderableType] = ["The node has relayed nothing for its present peers."]
    if ranked["peers"]:
        rows = [
            (*_cells(row), "gateway" if row["gateway"] else "UDP", row["subject"] or "-")
            for row in ranked["peers"]
        ]
        parts = [table(">relayed", "address", "peer", "via", "subject", rows=rows), ADVICE]
    if ranked["servers"]:
        servers = [(*_cells(row), row["server"]) for row in ranked["servers"]]
        parts += "", table(">relayed", "address", "peer", "server", rows=servers), SERVERS
    return Group(*parts)


def _cells(row: Row) -> tuple[str, str, str]:
    return amount(row["bytes"], "B"), row["address"], (row["peerId"] or "-")[:16]
