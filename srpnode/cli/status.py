"""The command `srpnode status`: whether the server is well, in about ten lines."""

import argparse
from collections import Counter
from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from srpnode.cli import answers
from srpnode.cli.formatting import fields, show
from srpnode.daemon.commands.info import endpoints
from srpnode.daemon.health.conditions import CRITICAL
from srpnode.daemon.shared.follower import TITLES
from srpnode.daemon.shared.units import amount

Figures = dict[str, Any]


def status(options: argparse.Namespace) -> int:
    """Raises OperatorError."""
    _, figures = answers.query(options.config, "status", {})
    is_older = "processes" not in figures  # the node was not restarted after an upgrade
    show(options, figures, answers.status(figures) if options.all or is_older else text(figures))
    return 0


def text(figures: Figures) -> Group:
    """The summary, then each condition with its remedy."""
    rows: dict[str, RenderableType] = {
        "health": _health(figures),
        "URL": _url(figures),
        "UDP": ", ".join(map(endpoints, figures["identities"])),
        "servers": _servers(figures["federation"]),
        "access": _access(figures["access"], figures["blocks"]),
        "clients": _clients(figures),
        "history": _history(figures),
        "traffic": _traffic(figures),
    }
    summary = fields({name: row for name, row in rows.items() if row})
    return Group(answers.headline(figures), summary, *answers.conditions(figures))


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _health(figures: Figures) -> Text:
    found = figures["conditions"]
    if critical := sum(item["severity"] == CRITICAL for item in found):
        return Text(f"failing: {_count(critical, 'critical condition')}", "bad")
    starting = [
        TITLES[at] for at, part in figures["processes"].items() if part["state"] == "starting"
    ]
    if starting:
        return Text(f"starting {' and '.join(starting)}", "warning")
    if found:
        return Text(f"serving, with {_count(len(found), 'warning')}", "warning")
    return Text("healthy", "fine")


def _url(figures: Figures) -> str:
    if not figures["http"]:
        return "none: the HTTP service is not running"
    hosts = figures["access"]["hosts"]
    return str(figures["http"]["url"]) + (f", for {', '.join(hosts)}" if hosts else "")


def _servers(remotes: list[Figures]) -> str:
    states = [at["state"] for at in remotes if at["state"] != "self"]
    return f"{states.count('up')} of {len(states)} remote identities are up" if states else ""


def _access(access: Figures, blocks: int) -> str:
    limits = [f"only listed {name}" for name in access["only"]]
    if access["tokens"] == "required":
        limits.insert(0, "tokens required")
    elif access["tokens"] == "optional":
        limits.append("tokens accepted" if limits else "open to everybody, tokens accepted")
    return ", ".join((limits or ["open to everybody"]) + [_count(blocks, "block")] * bool(blocks))


def _clients(figures: Figures) -> str:
    """A client knows every identity, so their numbers are not added."""
    gauges = [identity["gauges"] for identity in figures["identities"]]
    peers = max(at.get("peers", 0) - at.get("indexed", 0) for at in gauges)
    web = figures["web"]
    return _count(peers, "peer") + (
        f", {_count(web['sessions'], 'gateway session')}" if web else ""
    )


def _history(figures: Figures) -> str:
    wanted = figures["access"]["history"]
    if not (history := (figures["http"] or {}).get("history")):
        return f"unavailable for {', '.join(wanted)}" if wanted else "off"
    if history["error"] or not history["ready"]:
        return f"{history['engine']}, unavailable"
    stored = amount(sum(usage["bytes"] for usage in history["applications"].values()), "B")
    applications = _count(len(history["applications"]), "application")
    appended = _count(history["events"].get("appended", 0), "event")
    return f"{history['engine']}, {stored} in {applications}, {appended} since the start"


def _traffic(figures: Figures) -> str:
    total: Counter[str] = Counter()
    for identity in figures["identities"]:
        total.update(identity["udp"])
    volume = figures["volume"]
    month = amount(volume["used"], "B")
    month += f" of {amount(volume['quota'], 'B')}" if volume["quota"] else ""
    node = f"{amount(total['in_bytes'], 'B')} in, {amount(total['out_bytes'], 'B')} out"
    return f"{node} since the start; {month} this month"
