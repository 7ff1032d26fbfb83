"""The node's view of the gateway and the HTTP service: whether they run, and with which settings.

process/follower.py is their side.
"""

import os
import time
from collections.abc import Iterator

from srpnode.config.locations import SUPERVISED
from srpnode.config.schema import Config
from srpnode.config.settings import fixed_at_start
from srpnode.daemon.status import Note, Part, PartState
from srpnode.net.fatal import FATAL_SIGNALS
from srpnode.process import exchange, journal
from srpnode.process.follower import TITLES
from srpnode.process.journal import Journal
from srpnode.process.status_files import Configuration, Status
from srpnode.process.units import duration

ENABLED = "/etc/systemd/system/srpnode.service.wants/srpnode-{}.service"
UNITS = {"node": "srpnode", "web": "srpnode-web", "http": "srpnode-http"}
FAILURES = "/run/srpnode-retry"  # systemd/retry writes the last failure of each unit here
FAILURE_S = 15.0  # a part that cannot start fails again sooner
START_S = 15.0  # the parts take longer than the node
NOTE_S = 86_400.0  # how long the status mentions a restart


class Parts:
    """Reads the files of both parts."""

    def __init__(self, config: Config, source: list[str], log: Journal) -> None:
        self._source = source
        self._log = log
        self._files = {"web": config.web.status_file, "http": config.http.status_file}
        self._has_http = bool(config.http.listen)
        self._settings = {name: fixed_at_start(config, name) for name in ("node", *TITLES)}
        self.is_service = os.environ.get("RUNTIME_DIRECTORY") == "/run/srpnode"
        self._logged_s = dict.fromkeys(TITLES, time.time() - FAILURE_S)

    def describe(
        self, is_reporting: dict[str, bool], uptime_s: float, configured_s: float
    ) -> dict[str, Part]:
        """All three processes. `configured_s` is the time of the node's last reload."""
        processes = {}
        for name, settings in self._settings.items():
            part = Part(state="running", failure="", settings=settings, reloading=False, refusal="")
            if name != "node" and not is_reporting[name]:
                failed_s, failure = self._read_failure(name)
                if time.time() - failed_s < FAILURE_S and self._is_enabled(name):
                    part["failure"] = failure
                part["state"] = "down" if part["failure"] else self._judge(name, uptime_s)
            elif name != "node" and (report := _read_report(self._files[name])):
                self._add_report(part, report, configured_s)
            processes[name] = part
        return processes

    def _add_report(self, part: Part, report: Configuration, configured_s: float) -> None:
        if report["source"] != self._source:
            if report["settings"].get("control.socket") != part["settings"]["control.socket"]:
                return  # it follows another node, with the same status file
            part["pending"] = report["pending"]
        part["settings"] = report["settings"]
        part["refusal"] = report["error"]
        part["reloading"] = report["loaded"] != configured_s

    def log_failures(self) -> None:
        """Copies to the node's journal why a part has ended, even if it already runs again."""
        for name, title in TITLES.items():
            failed_s, failure = self._read_failure(name)
            if failed_s > self._logged_s[name]:
                self._logged_s[name] = failed_s
                text = f"{title} failed: {failure}"
                self._log.write(journal.TROUBLE, text, source=text)

    def list_restarts(self, processes: dict[str, Part]) -> Iterator[Note]:
        """A note for each process that runs again. A condition would raise alerts for a day."""
        for name, unit in UNITS.items():
            failed_s, failure = self._read_failure(name)
            age_s = max(time.time() - failed_s, 0)
            if age_s < NOTE_S and processes[name]["state"] == "running":
                title = TITLES.get(name, "the node")
                text = f"systemd restarted {title} after a failure {duration(age_s)} ago: {failure}"
                found = "the crash report" if _has_report(failure) else "the details"
                remedy = f"`journalctl -u {unit}` has {found}"
                yield {"name": "restarted", "text": text, "remedy": remedy}

    def _is_enabled(self, name: str) -> bool:
        return self.is_service and os.path.exists(ENABLED.format(name))

    def _judge(self, name: str, uptime_s: float) -> PartState:
        """The state of a part that reports nothing."""
        if name == "http" and not self._has_http:
            return "off"
        if self._is_enabled(name):
            return "starting" if uptime_s < START_S else "down"
        if os.path.lexists(self._files[name]):  # an orderly stop removes it
            return "down"
        return "not_started" if SUPERVISED in os.environ else "off"

    def _read_failure(self, name: str) -> tuple[float, str]:
        """Time and reason."""
        if not self.is_service:
            return 0.0, ""
        try:
            text, failed_s = exchange.read_bytes(f"{FAILURES}/{UNITS[name]}")
        except OSError:
            return 0.0, ""
        return failed_s, exchange.one_line(text.decode(errors="replace"))


def _has_report(failure: str) -> bool:
    """Whether the crash handler has run. A failure reads like "signal, status SEGV"."""
    result, _, status = failure.partition(", status ")
    return result == "watchdog" or any(f"SIG{status}" == each.name for each in FATAL_SIGNALS)


def _read_report(path: str) -> Configuration | None:
    status = exchange.read(path, Status)
    return status["configuration"] if status else None


def conditions(processes: dict[str, Part]) -> Iterator[tuple[str, str]]:
    """Name and text of each active condition."""
    for name, condition in (("web", "gateway_down"), ("http", "http_down")):
        part = processes[name]
        title = TITLES[name]
        if part["state"] == "down":
            yield condition, f"{title} is not running: {part['failure']}".removesuffix(": ")
        elif part["state"] == "not_started":
            yield "not_started", f"{title} has not started"
        elif part["refusal"]:
            yield "reload_failed", f"{title} keeps its previous configuration: {part['refusal']}"
