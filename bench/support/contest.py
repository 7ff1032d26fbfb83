"""Runs the programs of a row under the same load, one after the other and again."""

from __future__ import annotations

import argparse
import os
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from bench.support import aged, servers
from bench.support.measure import Sample, run_load, strip
from bench.support.report import Result
from bench.support.rows import Contestant, Row
from bench.support.servers import Server

FIRST_PORT = 3500
CALIBRATION_COUNT = 2000
REFERENCE_CALIBRATION_COUNT = 100
FAILURES = (RuntimeError, OSError, subprocess.SubprocessError)


class Contest:
    """Measures rows with the settings of one run of the bench."""

    def __init__(self, arguments: argparse.Namespace, paths: dict[str, Path]) -> None:
        self.arguments, self.paths = arguments, paths
        self.tell: Callable[[str], object] = lambda _text: None  # hears what runs next
        self.server_core: int | None = None
        self.load_core: int | None = None
        cores = sorted(os.sched_getaffinity(0))
        if len(cores) > 1:
            self.server_core, self.load_core = cores[:2]
        if arguments.server_core is not None:
            self.server_core = arguments.server_core
        if arguments.load_core is not None:
            self.load_core = arguments.load_core

    def contestants(self, row: Row) -> list[Contestant]:
        """The programs of a row; with --against the node of two checkouts."""
        found = row.contestants(self.paths["bare"])
        if not self.arguments.against or not found:
            return [
                c for c in found if not self.arguments.program or c.label in self.arguments.program
            ]
        node = next(c for c in found if c.label == "srpnode")
        if self.arguments.aged:
            return aged.contestants(node, self.arguments.against)
        spec = servers.of_checkout(node.spec, self.arguments.against)
        return [replace(node, label="before", spec=spec), node]

    def measure(self, row: Row) -> Result:
        """All repetitions of one row. A contestant that fails is named in the errors."""
        result = Result(row)
        contestants = self.contestants(row)
        if not contestants:
            result.notes.append("nothing to measure: not installed, or not among --program")
            return result
        contestants = self.find_fanouts(row, contestants, result)
        rates = self.find_half_loads(row, contestants, result) if row.latency else {}
        failed: set[str] = set()
        for repetition in range(self.arguments.repetitions):
            for contestant in contestants:
                if contestant.label in failed:
                    continue
                times = f"{repetition + 1} of {self.arguments.repetitions}"
                self.tell(f"{row.name}: {contestant.label}, {times}")
                try:
                    self.repeat(contestant, rates, result)
                except FAILURES as error:
                    failed.add(contestant.label)
                    result.errors.append(str(error))
        return result

    def repeat(self, contestant: Contestant, rates: dict[str, int], result: Result) -> None:
        """Measures a fresh server at its capacity, and at half load."""
        seconds = self.arguments.seconds
        duration = ["--seconds", str(seconds), "--warm-seconds", str(seconds / 4)]
        with self.serve(contestant) as server:
            before_kb = server.resident_kb()
            sample = self.load(server, contestant, [*contestant.load_options(), *duration])
            result.capacity.setdefault(contestant.label, []).append(sample)
            result.extra[contestant.label] = {
                "start_s": server.start_s,
                "idle_rss_kb": before_kb,
                "rss_kb": server.resident_kb(),
            }
            if contestant.label in rates:
                filled = strip(contestant.options, "--fill")
                paced = replace(contestant, flood=False, options=filled)
                rate = ["--rate", str(rates[contestant.label])]
                sample = self.load(server, paced, [*paced.load_options(), *rate, *duration])
                result.half.setdefault(contestant.label, []).append(sample)

    def serve(self, contestant: Contestant) -> Server:
        return Server(contestant.spec, FIRST_PORT, self.server_core)

    def load(self, server: Server, contestant: Contestant, options: Sequence[str]) -> Sample:
        if contestant.prepare:
            contestant.prepare(server.ports[0])
        return run_load(
            self.paths["load"],
            self.load_core,
            server,
            contestant.workload,
            options,
            fanout=contestant.fanout,
            silent=contestant.silent,
        )

    # --- before the repetitions ---

    def find_fanouts(
        self, row: Row, contestants: list[Contestant], result: Result
    ) -> list[Contestant]:
        """Counts the answers of each program. Some bare programs then send as much as srpnode."""
        found: dict[str, Contestant] = {}
        answers: tuple[int, int] | None = None  # of srpnode: how many, and the bytes of one
        for contestant in sorted(contestants, key=lambda c: c.follow is not None):
            if contestant.follow is not None and answers is not None:
                spec = contestant.follow(*answers)
                contestant = replace(contestant, spec=spec, fanout=float(answers[0]))
            if contestant.spec.srp and contestant.fanout != 1:
                self.tell(f"{row.name}: {contestant.label}, counting answers")
                try:
                    contestant, answer_bytes = self.count_answers(contestant, result)
                except FAILURES as error:
                    result.errors.append(str(error))
                    continue
                if contestant.label == "srpnode":
                    answers = (round(contestant.fanout), answer_bytes)
            found[contestant.label] = contestant
        return [found[c.label] for c in contestants if c.label in found]

    def count_answers(self, contestant: Contestant, result: Result) -> tuple[Contestant, int]:
        """The contestant with its true fan-out, and the bytes of an answer."""
        slow = contestant.label == "reference"
        count = REFERENCE_CALIBRATION_COUNT if slow else CALIBRATION_COUNT
        with self.serve(contestant) as server:
            options = [*contestant.load_options(), "--count", str(count)]
            sample = self.load(server, contestant, options)
        if sample.fanout <= 0:
            raise RuntimeError(f"{contestant.label} answers nothing to {contestant.workload}")
        if abs(sample.fanout - contestant.fanout) > 0.02 * contestant.fanout:
            result.notes.append(
                f"{contestant.label} sends {sample.fanout:.2f} for each datagram, "
                f"{contestant.fanout:g} expected"
            )
        size = round(sample.raw["answer_bytes"] / max(sample.raw["answers"], 1))
        return replace(contestant, fanout=sample.fanout), size

    def find_half_loads(
        self, row: Row, contestants: list[Contestant], result: Result
    ) -> dict[str, int]:
        """Datagrams a second: half of what the slowest program can take, for the reference half of
        its own capacity.
        """
        capacity: dict[str, float] = {}
        for contestant in contestants:
            self.tell(f"{row.name}: {contestant.label}, finding half load")
            options = [*contestant.load_options(), "--seconds", "0.4"]
            try:
                with self.serve(contestant) as server:
                    sample = self.load(server, contestant, strip(options, "--fill"))
            except FAILURES as error:
                result.errors.append(str(error))
                continue
            waits = contestant.label == "reference"  # on its send timer, not on its core
            capacity[contestant.label] = sample.handled_per_s if waits else sample.handled_per_cpu_s
        slowest = min((c for label, c in capacity.items() if label != "reference"), default=0.0)
        rates = {
            label: max(int((own if label == "reference" else slowest) / 2), 1)
            for label, own in capacity.items()
        }
        shown = ", ".join(f"{label} {rate}/s" for label, rate in rates.items())
        result.notes.append(f"half load: {shown}")
        return rates
