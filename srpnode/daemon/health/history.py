"""Conditions and metrics of the room log, from the status that the HTTP service reports."""

import shlex
import time
from collections.abc import Iterator, Mapping

from srpnode.daemon.status import Facts
from srpnode.process.service import history_of
from srpnode.process.status_files import ApplicationHistory
from srpnode.process.units import amount, duration

LOW_PERCENT = 80
FULL_MARGIN_BYTES = 2_000  # too little for another event
# Labels and help.
METRICS = {
    "srpnode_history_up": ("", "1 while the history engine works."),
    "srpnode_history_connections": ("", "Clients that are connected to the history."),
    "srpnode_history_open_rooms": ("", "Rooms that these clients have open."),
    "srpnode_history_clients": ("application", "Connected clients that history has admitted."),
    "srpnode_history_received_bytes_total": ("application", "Messages from these clients."),
    "srpnode_history_sent_bytes_total": ("application", "Messages to these clients."),
    "srpnode_history_bytes": ("application", "Size of the stored history."),
    "srpnode_history_max_bytes": ("application", "Limit of the stored history; 0 is unlimited."),
    "srpnode_history_events_total": ("event", "Records stored and read, gaps, and full quotas."),
    "srpnode_history_refused_total": ("reason", "Requests that failed, by error code."),
}

# A purge frees the space of an application or a room, but returns nothing to an address.
PURGE = "srpnode history purge --application {application}"
QUOTA_REMEDIES = {
    "history_bytes": f"raise it and reload, or remove old events with `{PURGE} --older-than TIME`",
    "history_room_bytes": (
        f"raise it and reload, or remove old events with `{PURGE} --room ID --older-than TIME`; "
        "a Yjs document needs history_snapshots instead"
    ),
    "history_source_bytes": (
        "raise it and reload, or wait, because the limit refills within a day; "
        "`srpnode peers` shows the clients at that address"
    ),
}
WRONG_CLOCK_REMEDY = "if the clock is wrong, correct it before then; otherwise wait"

Cause = tuple[str, str] | tuple[str, str, str]  # name, text, and any remedy of its own
Found = Iterator[Cause]


def conditions(status: Facts) -> Found:
    """The active conditions."""
    if not (figures := history_of(status["http"])):
        return
    if figures["error"]:
        yield "history_down", f"history is unavailable: {figures['error']}"
    elif figures["warning"]:
        yield "history_at_risk", figures["warning"]
    if loss := figures["loss"]:
        yield "history_lost", loss
    if defect := figures["defect"]:
        yield "history_unsound", defect
    for name, usage in figures["applications"].items():
        yield from _limits(name, usage)
        if room := usage["bypassed_room"]:
            yield "history_bypassed", f"members of {name} got events that room {room} did not store"
        if room := usage["uncached_room"]:
            text = f"clients without history cannot load the large document {room} of {name}"
            yield "history_uncached", text
        yield from _losses(name, usage)
    for problem in figures["crowded"]:
        yield "history_busy", problem


def _limits(name: str, usage: ApplicationHistory) -> Found:
    used = usage["bytes"]
    limit = usage["max_bytes"]
    remedy = _quota_remedy("history_bytes", name)
    if limit and used + FULL_MARGIN_BYTES > limit:
        yield "history_full", f"the history of {name} is full: it has reached history_bytes", remedy
    elif limit and 100 * used >= LOW_PERCENT * limit:
        yield "history_low", f"{name} uses more than {LOW_PERCENT} % of history_bytes", remedy
    for setting, who, is_full in usage["crowded"]:
        remedy = _quota_remedy(setting, name)
        if is_full:
            yield "history_full", f"{who} of {name} has reached {setting}", remedy
        else:
            text = f"{who} of {name} uses more than {LOW_PERCENT} % of {setting}"
            yield "history_low", text, remedy


def _quota_remedy(setting: str, application: str) -> str:
    remedy = QUOTA_REMEDIES.get(setting, "raise it and reload")
    return remedy.format(application=shlex.quote(application))


def _losses(name: str, usage: ApplicationHistory) -> Found:
    if held := usage["held"]:
        until = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(held["until"]))
        effect = f"about {amount(held['bytes'], 'B')} of {name} will be removed at once on {until}"
        if lead_s := held["clock_lead_s"]:
            cause = f"the clock has jumped, or the service was down, by {duration(lead_s)}"
            yield "history_expiring", f"{cause}, so {effect}", WRONG_CLOCK_REMEDY
        else:
            yield "history_expiring", f"history is now {duration(held['retention_s'])}, so {effect}"
    if lag_s := usage["clock_lag_s"]:
        yield "history_clock", f"the clock went back by {duration(lag_s)}; {name} expires late"
    if room := usage["damaged_room"]:
        yield "history_damaged", f"room {room} of {name} has a damaged record"


def metrics(status: Facts) -> Iterator[tuple[str, list[tuple[str, float]]]]:
    """Each metric with its labels and values."""
    if not (figures := history_of(status["http"])):
        return
    usages = figures["applications"].items()
    values: dict[str, Mapping[str, int | None]] = {
        "up": {"": int(figures["ready"] and not figures["error"])},
        "connections": {"": figures["connections"]},
        "open_rooms": {"": figures["open_rooms"]},
        "clients": {name: usage["clients"] for name, usage in usages},
        "received_bytes_total": {name: usage["in_bytes"] for name, usage in usages},
        "sent_bytes_total": {name: usage["out_bytes"] for name, usage in usages},
        "bytes": {name: usage["bytes"] for name, usage in usages},
        "max_bytes": {name: usage["max_bytes"] for name, usage in usages},
        "events_total": figures["events"],
        "refused_total": figures["refusals"],
    }
    for metric, (label, _) in METRICS.items():
        samples = values[metric.removeprefix("srpnode_history_")].items()
        known = [(name, value) for name, value in samples if value is not None]
        yield metric, [(label and f'{{{label}="{name}"}}', value) for name, value in known]
