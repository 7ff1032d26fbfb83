"""The command `srpnode traffic`: the bytes of each day and month, and a forecast."""

import argparse
import time

from rich.console import Group, RenderableType

from srpnode.cli import answers
from srpnode.cli.formatting import Rows, show, table
from srpnode.daemon.state.traffic_record import Period, Report
from srpnode.process.units import amount


def traffic(options: argparse.Namespace) -> int:
    """Raises OperatorError."""
    _, report = answers.query(options.config, "traffic_record", {})
    show(options, report, text(report))
    return 0


def text(report: Report) -> Group:
    """The forecast comes last, so that it stays on the screen."""
    months = report["months"]
    since = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(report["since"]))
    remarks: list[RenderableType] = [f"The record began on {since}."]
    if any(each["total_bytes"] > each["in_bytes"] + each["out_bytes"] for each in months):
        remarks.append("That month's earlier traffic counts only in its total.")
    if forecast := report["forecast"]:
        months = [*months, {**forecast, "date": "forecast"}]
        remarks.append(f"The forecast for {forecast['date']} uses the rate of up to a week.")
    else:
        remarks.append("A forecast needs a minute of traffic.")
    return Group(_list("day (UTC)", report["days"]), "", _list("month", months), "", *remarks)


def _list(head: str, periods: list[Period]) -> Rows:
    return table(head, ">in", ">out", ">total", rows=map(_describe, periods))


def _describe(period: Period) -> tuple[str, ...]:
    sizes = period["in_bytes"], period["out_bytes"], period["total_bytes"]
    return period["date"], *(amount(size, "B") for size in sizes)
