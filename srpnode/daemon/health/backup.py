"""What the node knows about backups: the last good one, and how the packages' timer fares."""

import json
import os
import time
from collections.abc import Iterator
from typing import Any, Literal, TypedDict

from srpnode.process import exchange, state_dir
from srpnode.process.exchange import Text
from srpnode.process.units import duration

ENABLED = "/etc/systemd/system/timers.target.wants/srpnode-backup.timer"
FAILED = "/run/srpnode-backup/failed"  # systemd writes it, because a killed backup could not
OVERDUE_HOURS = 36
REMEDY = "see journalctl -u srpnode-backup, then systemctl start srpnode-backup"
TURN_ON = "`systemctl enable --now srpnode-backup.timer` makes one every night"
METRICS = {"srpnode_backup_age_seconds": ("", "Age of the last good backup, or infinity.")}


class Note(TypedDict):
    """What `srpnode backup` leaves in state_dir after a success."""

    time: float
    file: Text
    has_history: bool


class Figures(TypedDict):
    """As under "backup" in `srpnode status --json`."""

    last: Note | None
    age_s: int | None
    timer: Literal["on", "failed", "overdue", "off", "absent"]


def write_note(directory: str, note: Note) -> None:
    """Raises OSError."""
    state_dir.write_over(os.path.join(directory, "backup.json"), json.dumps(note).encode())


def describe(directory: str, is_service: bool) -> Figures:
    """`is_service`: the node is that of the packages, which the timer backs up."""
    last = exchange.read(os.path.join(directory, "backup.json"), Note)
    last_s = last["time"] if last else 0.0
    age_s = max(int(time.time() - last_s), 0) if last else None
    figures = Figures(last=last, age_s=age_s, timer="on")
    if not is_service:
        figures["timer"] = "absent"
    elif not (enabled_s := _find_time(ENABLED)):
        figures["timer"] = "off"
    elif _find_time(FAILED) > last_s:
        figures["timer"] = "failed"
    elif time.time() - max(last_s, enabled_s) > 3_600 * OVERDUE_HOURS:
        figures["timer"] = "overdue"
    return figures


def conditions(status: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Name and text of each active condition."""
    timer = status.get("backup", {}).get("timer")
    if timer == "failed":
        yield "backup_failed", "the last nightly backup has failed"
    elif timer == "overdue":
        yield "backup_failed", f"no nightly backup has succeeded for {OVERDUE_HOURS} hours"


def summarize(status: dict[str, Any]) -> str:
    """For people. Empty if there is neither a backup nor a timer that is on."""
    figures = status.get("backup")  # an older node may still be running
    if not figures:
        return ""
    if not (last := figures["last"]):
        return "" if figures["timer"] in ("off", "absent") else "none yet; the timer is on"
    lack = ", without history" if status["access"]["history"] and not last["has_history"] else ""
    return f"{duration(figures['age_s'])} ago{lack}, in {last['file']}"


def _find_time(path: str) -> float:
    try:
        return os.lstat(path).st_mtime
    except OSError:
        return 0.0
