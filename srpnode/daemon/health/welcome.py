"""The start page of the HTTP server: status of the node, and its entries for applications."""

import html
from pathlib import Path
from string import Template
from typing import Any

from srpnode.daemon.health.assessment import clients
from srpnode.daemon.health.conditions import describe
from srpnode.daemon.node import info
from srpnode.daemon.status import Status
from srpnode.process.units import amount, duration


def page(status: Status, entries: list[dict[str, Any]]) -> str:
    """Fills in welcome.html."""
    rows = (
        (
            identity["name"],
            identity["gauges"].get("peers", "?"),
            identity["gauges"].get("connected", "?"),
            amount(identity["udp"]["in_bytes"], "B"),
            amount(identity["udp"]["out_bytes"], "B"),
        )
        for identity in status["identities"]
    )
    conditions = "\n".join(
        f"<li><b>{item['severity']}</b> {html.escape(describe(item))}"
        for item in status["conditions"]
    )
    return Template(Path(__file__).with_suffix(".html").read_text("utf-8")).substitute(
        version=status["version"],
        uptime=duration(status["uptime"]),
        clients=clients(status),
        identities="\n".join("<tr>" + "".join(f"<td>{cell}" for cell in row) for row in rows),
        conditions=conditions or "<li>No problems.",
        entries=info.text(entries),
    )
