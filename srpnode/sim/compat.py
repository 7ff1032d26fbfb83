"""Keeps the results of `srpnode sim` as 0.1.0 reported them: grouped by relay selection."""

from collections.abc import Iterator
from typing import Any

from srpnode.compat import OLD_COUNTERS, read_aliases
from srpnode.sim import report
from srpnode.sim.report import Result


def add_old_keys(output: dict[str, Any], groups: dict[str, list[Result]]) -> dict[str, Any]:
    """Returns the JSON output with a summary for each selection, and the runs of all."""
    summaries = {name: report.summarize(runs) for name, runs in groups.items() if runs}
    runs = [_label(run, name) for name, runs in groups.items() for run in runs]
    return {**output, "summary": output["summary"] | summaries, "runs": runs}


def _label(run: Result, selection: str) -> Result:
    counters = {
        group: counts | {old: n for old, n in read_aliases(counts, OLD_COUNTERS).items() if n}
        for group, counts in run["counters"].items()
    }
    return {**run, "selection": selection, "counters": counters}


def difference_rows(ours: list[Result], others: list[Result]) -> Iterator[tuple[str, ...]]:
    """Yields table rows with the differences between runs of the same seed."""
    by_seed = {run["seed"]: report.per_run(run) for run in others}
    pairs = [(report.per_run(run), by_seed[run["seed"]]) for run in ours if run["seed"] in by_seed]
    for name in report.ROWS:
        if values := [a[name] - b[name] for a, b in pairs if name in a and name in b]:
            yield from report.rows({name: report.interval(values)})
