"""What the node knows about backups: the last good one, and how the packages' timer fares."""

import json
import os
import time
from collections.abc import Iterator

from srpnode.daemon.status import Backup, BackupNote, Facts
from srpnode.process import exchange, state_dir
from srpnode.process.units import duration

ENABLED = "/etc/systemd/system/timers.target.wants/srpnode-backup.timer"
FAILED = "/run/srpnode-backup/failed"  # systemd writes it, because a killed backup could not
OVERDUE_HOURS = 36
REMEDY = "see journalctl -u srpnode-backup, then systemctl start srpnode-backup"
TURN_ON = "`systemctl enable --now srpnode-backup.timer` makes one every night"
METRICS = {"srpnode_backup_age_seconds": ("", "Age of the last good backup, or infinity.")}


def write_note(directory: str, note: BackupNote) -> None:
    """Raises OSError."""
    state_dir.write_over(os.path.join(directory, "backup.json"), json.dumps(note).encode())


def describe(directory: str, is_service: bool) -> Backup:
    """`is_service`: the node is that of the packages, which the timer backs up."""
    last = exchange.read(os.path.join(directory, "backup.json"), BackupNote)
    last_s = last["time"] if last else 0.0
    age_s = max(int(time.time() - last_s), 0) if last else None
    figures = Backup(last=last, age_s=age_s, timer="on")
    if not is_service:
        figures["timer"] = "absent"
    elif not (enabled_s := _find_time(ENABLED)):
        figures["timer"] = "off"
    elif _find_time(FAILED) > last_s:
        figures["timer"] = "failed"
    elif time.time() - max(last_s, enabled_s) > 3_600 * OVERDUE_HOURS:
        figures["timer"] = "overdue"
    return figures


def conditions(status: Facts) -> Iterator[tuple[str, str]]:
    """Name and text of each active condition."""
    timer = status["backup"] and status["backup"]["timer"]
    if timer == "failed":
        yield "backup_failed", "the last nightly backup has failed"
    elif timer == "overdue":
        yield "backup_failed", f"no nightly backup has succeeded for {OVERDUE_HOURS} hours"


def summarize(status: Facts) -> str:
    """For people. Empty if there is neither a backup nor a timer that is on."""
    figures = status["backup"]
    if not figures:
        return ""
    if not (last := figures["last"]) or figures["age_s"] is None:
        return "" if figures["timer"] in ("off", "absent") else "none yet; the timer is on"
    needs_history = status["access"] and status["access"]["history"]
    lack = ", without history" if needs_history and not last["has_history"] else ""
    return f"{duration(figures['age_s'])} ago{lack}, in {last['file']}"


def _find_time(path: str) -> float:
    try:
        return os.lstat(path).st_mtime
    except OSError:
        return 0.0
