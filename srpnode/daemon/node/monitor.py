"""Logs what happens in the cores: events, dropped packets, full receive buffers."""

import time
from collections import Counter
from typing import Any

from srpnode.daemon.node import info
from srpnode.daemon.node.notes import log_note
from srpnode.daemon.node.refusals import Refusals, Refused
from srpnode.daemon.node.worker import Worker
from srpnode.daemon.status import drops_of
from srpnode.errors import OperatorError
from srpnode.process import journal
from srpnode.process.journal import Journal, Kind, Level
from srpnode.process.units import plain_count

DROPS_S = 60.0  # between two summaries of drops
REASONS = 6  # in one summary
# Clients that come and go always cause some drops, so only a flood is worth more than `debug`.
FLOOD_PACKETS = 10_000  # in one summary
FLOOD_ONE_IN = 4  # of the datagrams received
RULES = ("denied_prefix", "denied_cluster", "application_peers")  # refusals without an event
# Anybody can share a peer ID, so those warnings have the limits of the core's notes.
SHARED_IDS_PER_MINUTE = 4
REPEAT_SHARED_ID_S = 600.0

# event of the core: kind of log entry, text
EVENTS: dict[str, tuple[Kind, str]] = {
    "validated": (journal.PEER, "validated its address"),
    "connected": (journal.PEER, "connected"),
    "gone": (journal.PEER, "timed out"),
    "name_moved": (journal.PEER, "moved to a new address"),
    "name_taken": (journal.CLAIM, "claims the peerId of another live peer"),
    "refused": (journal.REFUSAL, "refused"),
}


class Monitor:
    """Compares the counters of all workers with those of the last look."""

    def __init__(self, log: Journal, refusals: Refusals) -> None:
        self._log = log
        self._refusals = refusals
        self._summarized: dict[str, Counter[str]] = {}  # the counters of each identity
        self._denied: Counter[str] = Counter()  # by RULES
        self._warned_s: dict[str, float] = {}  # by shared peer ID
        self._next_summary_s = time.monotonic() + DROPS_S

    def look(self, workers: list[Worker]) -> None:
        """Writes events and losses since the last look."""
        for worker in workers:
            self._write_overrun(worker)
            try:
                for event in worker.events():
                    self._write_event(worker.name, event)
            except OperatorError:  # the watchdog reports it
                continue
        self._note_rules(workers)
        self._refusals.flush(time.monotonic())
        if time.monotonic() >= self._next_summary_s:
            self._next_summary_s = time.monotonic() + DROPS_S
            for worker in workers:
                self._summarize_drops(worker)

    def close(self) -> None:
        self._refusals.flush()

    def _write_event(self, name: str, event: dict[str, Any]) -> None:
        if event["event"] == "nat":
            kind_of_nat = info.NAT_NAMES.get(event["natType"], "of no known kind")
            text = f"{name}: NAT type {event['natType']}, {kind_of_nat}"
            self._log.write(journal.ADDRESS, text, level=Level.NOTICE)
            return
        if "value" in event:
            log_note(self._log, name, event)
            return
        client = event["address"], event["port"]
        if event["event"] == "validated":
            self._refusals.cancel(client)
        if event["event"] in ("refused", "misaddressed"):
            is_reference = bool(event["peerId"].strip("0"))  # see count_refusal() of the core
            is_misaddressed = event["event"] == "misaddressed"
            refused = Refused(
                event["reason"], event["address"], event["claims"], is_reference, is_misaddressed
            )
            self._refusals.note(refused, client)
            if refused.is_about_token:
                return
        if event["event"] == "name_taken" and not self._allow_warning(event["peerId"]):
            return  # the summary of drops counts it
        kind, text = EVENTS[event["event"]]
        where = self._log.addresses.show(event["address"], event["port"])
        peer = event["peerId"] if event["peerId"].strip("0") else ""
        who = f"peer {peer[:16]} at {where}" if peer else where
        reason = event["reason"] or ""
        self._log.write(
            kind,
            f"{name}: {who} {text}" + (f": {reason}" if reason else ""),
            source=peer if kind is journal.CLAIM else event["address"],
            fields={"peer": peer, "address": where, "reason": reason},
        )

    def _note_rules(self, workers: list[Worker]) -> None:
        denied: Counter[str] = Counter()
        for worker in workers:
            counters = worker.node.counters()
            denied.update({reason: counters.get(f"drop_{reason}", 0) for reason in RULES})
        for reason in denied - self._denied:
            self._refusals.note(Refused(reason))
        self._denied = denied

    def _allow_warning(self, shared_id: str) -> bool:
        now_s = time.monotonic()
        self._warned_s = {
            peer: at_s for peer, at_s in self._warned_s.items() if now_s - at_s < REPEAT_SHARED_ID_S
        }
        in_last_minute = sum(now_s - at_s < 60 for at_s in self._warned_s.values())
        if shared_id in self._warned_s or in_last_minute >= SHARED_IDS_PER_MINUTE:
            return False
        self._warned_s[shared_id] = now_s
        return True

    def _write_overrun(self, worker: Worker) -> None:
        if new := worker.losses.update():
            text = (
                f"{worker.name}: the kernel dropped {new} datagrams, the receive buffer was full; "
                "raise net.core.rmem_max (sysctl) and restart, or move to a faster machine"
            )
            self._log.write(journal.OVERRUN, text, source=worker.name)

    def _summarize_drops(self, worker: Worker) -> None:
        now = Counter(worker.node.counters())
        grown = now - self._summarized.get(worker.name, Counter())
        self._summarized[worker.name] = now
        new = Counter(drops_of(grown))
        del new["duplicate"]  # copies from other servers and members are normal
        if skipped := new.pop("events_full", 0):  # the core counts these like packets
            text = f"skipped {skipped} log entries in a minute, because they came too fast"
            self._log.write(journal.DROPS, f"{worker.name}: {text}")
        if new:
            reasons = new.most_common(REASONS)
            most = ", ".join(f"{why} ({plain_count(number, 'packet')})" for why, number in reasons)
            total = plain_count(new.total(), "packet")
            text = f"{worker.name}: dropped {total} in a minute: {most}"
            is_flood = new.total() >= max(FLOOD_PACKETS, grown["in_datagrams"] / FLOOD_ONE_IN)
            self._log.write(journal.DROPS, text, level=Level.INFO if is_flood else Level.DEBUG)
