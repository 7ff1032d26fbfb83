"""Summarizes several runs of one scenario: means with confidence intervals, as numbers and as text.

Definitions (docs/internals/simulation.md explains them):
  reach        share of a packet's subscribers that got it. It counts subscribers that were ready at
               the publication and did not leave before they got the packet
  strict       the same share, of all subscribers that were on or away, ready or not
  redundancy   copies received less first copies, per first copy (relative message redundancy)
  packet bytes UDP payload of publish datagrams sent by all hosts, per packet and per subscriber
"""

from __future__ import annotations

import statistics
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from srpnode.sim.outcome import GRID_MS

Result = dict[str, Any]

# figures that are means over the packets, and their names there
MEANS = {
    "reach_720_ms": "in_720_ms",
    "reach_720_ms_new": "in_720_ms_new",
    "reach_720_ms_strict": "in_720_ms_strict",
    "reach_end": "in_watch",
    "reach_end_new": "in_watch_new",
    "reach_end_strict": "in_watch_strict",
    "median_ms": "median_ms",
}


def interval(values: Iterable[float]) -> tuple[float, float]:
    """Mean and half width of its 95 % confidence interval (normal approximation, over runs)."""
    given = list(values)
    if not given:
        return float("nan"), 0.0
    mean = statistics.fmean(given)
    if len(given) < 2:
        return mean, 0.0
    return mean, 1.96 * statistics.stdev(given) / len(given) ** 0.5


def per_run(result: Result) -> dict[str, float]:
    """The figures of one run that are averaged over runs."""
    packets = result["packets_published"]
    traffic = result["traffic"]
    online = sum(traffic[name]["online_s"] for name in ("peers", "silent", "flooders")) or 1.0
    sent = sum(group["sent_bytes"] for group in traffic.values())
    packet_bytes = sum(group["packets_sent_bytes"] for group in traffic.values())
    first = sum(packet["delivered"] + packet["late"] for packet in packets)
    sizes = [size for size, _, _ in result["sizes"]]
    figures = {
        "size": statistics.fmean(sizes) if sizes else 0.0,
        "change_percent": 100 * (result["joins"] + result["leaves"]) / result["initial"],
        "bytes_per_peer_s": sent / online,
        "packet_bytes_per_peer_s": packet_bytes / online,
        "introducer_bytes_per_s": traffic["introducers"]["sent_bytes"]
        / (traffic["introducers"]["online_s"] or 1),
    }
    for row in result["away"]:
        name = f"{row['for_s']:g}"
        if row["wanted"]:
            figures[f"away_{name}_s"] = row["got"] / row["wanted"]
        if row["got"]:
            figures[f"away_{name}_s_half_after_s"] = row["half_after_s"]
            figures[f"away_{name}_s_last_after_s"] = row["last_after_s"]
    if packets:
        wanted = sum(packet["wanted"] for packet in packets) or 1
        hops = [sum(column) for column in zip(*(packet["hops"] for packet in packets), strict=True)]
        early = sum(packet["copies_sent_early"] * packet["bytes"] for packet in packets)
        copies = {
            key: sum(packet["copies_" + key] for packet in packets)
            for key in ("sent", "sent_early", "received")
        }
        figures |= {
            **{
                name: statistics.fmean(packet[key] or 0.0 for packet in packets)
                for name, key in MEANS.items()
            },
            "redundancy": copies["received"] / first - 1 if first else 0.0,
            "copies_2s_per_subscriber": copies["sent_early"] / wanted,
            "bytes_2s_per_subscriber": early / wanted,
            "hops": sum(i * n for i, n in enumerate(hops)) / (sum(hops) or 1),
            "hops_most": max(i for i, n in enumerate(hops) if n or i == 0),
            "copies_per_delivery": copies["sent"] / first if first else 0.0,
        }
    return figures


def summarize(results: list[Result]) -> dict[str, tuple[float, float]]:
    """Each figure over the runs: mean and half width of the 95 % interval."""
    rows = [per_run(result) for result in results]
    names = list(dict.fromkeys(name for row in rows for name in row))
    return {name: interval(row[name] for row in rows if name in row) for name in names}


def curve(results: list[Result], kind: str = "ready") -> list[tuple[float, float, float]]:
    """Reach over time: (milliseconds, mean, half width) over the means of all runs."""
    runs = [result["packets_published"] for result in results if result["packets_published"]]
    points = []
    for i, at_ms in enumerate(GRID_MS):
        values = [statistics.fmean(packet[kind][i] for packet in packets) for packets in runs]
        if values:
            points.append((at_ms, *interval(values)))
    return points


# figure: label, factor, unit
ROWS = {
    "reach_720_ms": ("reach in 0.72 s", 100, "%"),
    "reach_720_ms_strict": ("… of all, ready or not", 100, "%"),
    "reach_720_ms_new": ("… of those ready for less than 30 s", 100, "%"),
    "reach_end": ("reach at the end of the watch", 100, "%"),
    "reach_end_new": ("… of those ready for less than 30 s", 100, "%"),
    "reach_end_strict": ("… of all, ready or not", 100, "%"),
    "median_ms": ("median delay", 1, "ms"),
    "hops": ("hops of a packet, mean", 1, ""),
    "hops_most": ("… most", 1, ""),
    "redundancy": ("redundant copies per delivery", 1, ""),
    "copies_2s_per_subscriber": ("copies sent in 2 s per subscriber", 1, ""),
    "bytes_2s_per_subscriber": ("… in bytes", 1, "B"),
    "copies_per_delivery": ("all copies sent per delivery", 1, ""),
    "packet_bytes_per_peer_s": ("published packets, per peer", 1, "B/s"),
    "bytes_per_peer_s": ("everything sent, per peer", 1, "B/s"),
    "introducer_bytes_per_s": ("everything sent, per introducer", 1, "B/s"),
    "size": ("mean size", 1, "peers"),
    "change_percent": ("total change", 1, "% of the initial size"),
}


def rows(figures: dict[str, tuple[float, float]]) -> Iterator[tuple[str, ...]]:
    """The figures for people: label, mean, half width and unit."""
    after = {name: (name.replace("_", " "), 1, "s") for name in figures if "after" in name}
    away = {name: (name.replace("_", " "), 100, "%") for name in figures if "away" in name}
    for name, (label, factor, unit) in {**ROWS, **away, **after}.items():
        if name in figures:
            mean, half = figures[name]
            yield label, f"{factor * mean:.3f}", f"{factor * half:.3f}", unit


def recoveries(results: list[Result]) -> Iterator[tuple[str, str]]:
    """Each fault, and how the runs recovered from it."""
    for same in zip(*(result["recovery"] for result in results), strict=True):
        yield (
            same[0]["kind"],
            f"at worst {_spread(same, 'lowest_720_ms', 100)} % in 0.72 s, 95 % for good after "
            f"{_spread(same, 'usual_after_s')} s; what was published meanwhile: after "
            f"{_spread(same, 'caught_up_after_s')} s",
        )


def _spread(runs: Sequence[dict[str, float | None]], name: str, factor: float = 1) -> str:
    """The values of all runs, in order; "never" where a run did not reach it."""
    values = sorted((run[name] for run in runs), key=lambda value: (value is None, value or 0.0))
    return " ".join("never" if value is None else f"{factor * value:.1f}" for value in values)
