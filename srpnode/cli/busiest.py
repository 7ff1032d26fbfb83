"""`srpnode peers --busiest`: the heaviest users of the relay and the cache, and the totals.

The node only streams its rows, and this process adds them up, so that the node keeps responding.
"""

from collections.abc import Iterable
from typing import Any

from rich.console import Group, RenderableType

from srpnode.cli import traffic
from srpnode.cli.formatting import fields, table
from srpnode.daemon.status import Status
from srpnode.process.units import amount, count

SHOWN = 20  # peers in each table, without --all
NOBODY = "The node has counted no bytes for any present peer."
ADVICE = (
    "The bytes count from the start of each peer's record. "
    "`srpnode block` takes an address or a room."
)
SERVERS = "Servers pass on the packets of their own clients, so do not block them."

Row = dict[str, Any]


def rank(rows: Iterable[Row], shows_all: bool) -> dict[str, Any]:
    """Adds up the rows of each peer. A peer can claim any ID, so its address has to match too."""
    sums: dict[tuple[str, str], Row] = {}
    for row in rows:
        key = row["peerId"], row["address"]
        total = sums.setdefault(key, row | {"bytes": 0, "cacheBytes": 0})
        total["bytes"] += row["bytes"]
        total["cacheBytes"] += row["cacheBytes"]
    peers = [row for row in sums.values() if "server" not in row]
    servers = [row for row in sums.values() if "server" in row]
    most = None if shows_all else SHOWN
    return {
        "peers": _sort([row for row in peers if row["bytes"]], "bytes")[:most],
        "cacheReaders": _sort([row for row in peers if row["cacheBytes"]], "cacheBytes")[:most],
        "servers": _sort(servers, "bytes"),
    }


def _sort(rows: list[Row], figure: str) -> list[Row]:
    return sorted(rows, key=lambda row: row[figure], reverse=True)


def read_totals(status: Status) -> dict[str, int | None]:
    """What the server has sent since its start. None: no gateway is running."""
    web = status["web"]
    return {
        "sentBytes": sum(each.out_bytes for each in traffic.by_process(status).values()),
        "cachePackets": sum(each["counters"]["sync_packets"] for each in status["identities"]),
        "gatewayBytes": web["counters"]["to_pages_bytes"] if web else None,
        "bypassBytes": web["counters"]["bypass_out_bytes"] if web else None,
    }


def text(answer: dict[str, Any]) -> Group:
    """The peers, the linked servers, and the totals."""
    parts: list[RenderableType] = []
    if answer["peers"]:
        parts += _list_peers(">relayed", "bytes", answer["peers"]), ""
    if answer["cacheReaders"]:
        parts += _list_peers(">from cache", "cacheBytes", answer["cacheReaders"]), ""
    parts.append(ADVICE if parts else NOBODY)
    # The identities of this server only pass on the packets of the peers above.
    if linked := [row for row in answer["servers"] if row["server"] != "this one"]:
        parts += "", _list_servers(linked), SERVERS
    heading = "Sent since the start, also to peers that have left:"
    return Group(*parts, "", heading, _list_totals(answer["totals"]))


def _list_peers(title: str, figure: str, peers: list[Row]) -> RenderableType:
    rows = [
        (*_cells(row, figure), "gateway" if row["gateway"] else "UDP", row["subject"] or "-")
        for row in peers
    ]
    return table(title, "address", "peer", "via", "subject", rows=rows)


def _list_servers(servers: list[Row]) -> RenderableType:
    rows = []
    for row in servers:
        cached = amount(row["cacheBytes"], "B")
        rows.append((*_cells(row, "bytes"), row["server"], cached))
    return table(">relayed", "address", "peer", "server", ">from cache", rows=rows)


def _cells(row: Row, figure: str) -> tuple[str, str, str]:
    return amount(row[figure], "B"), row["address"], (row["peerId"] or "-")[:16]


def _list_totals(totals: Row) -> RenderableType:
    lines = {
        "total": amount(totals["sentBytes"], "B"),
        "cache": f"{count(totals['cachePackets'], 'packet')} to peers and other identities",
    }
    if totals["gatewayBytes"] is not None:
        lines["gateway"] = f"{amount(totals['gatewayBytes'], 'B')} to pages and TCP clients"
    if totals["bypassBytes"] is not None:
        lines["bypass"] = f"{amount(totals['bypassBytes'], 'B')} through the gateway, past the node"
    return fields(lines)
