"""Tells a history store from an old copy of it, which has the same identity. No I/O.

Each run of a service has a random name. Its stamp in the store is the time at which it last changed
the store. A copy lacks the later stamps. New events never make up for that, because they come from
another run. The node remembers the stamps that it has seen (daemon/state/histories.py).

The stamp SETTLED is the time of the last restore or `accept`. It stands in for all earlier stamps.
"""

import re

Stamps = dict[str, int]  # milliseconds, by run

SETTLED = "settled"
RUNS_MAX = 32  # the newest stay
RUN_BYTES = 8
TIME_MAX_MS = 10**14


def parse(value: object) -> Stamps:
    """Leaves out what is damaged."""
    entries = value.items() if isinstance(value, dict) else ()
    return join({}, {run: time_ms for run, time_ms in entries if _is_stamp(run, time_ms)})


def join(old: Stamps, new: Stamps) -> Stamps:
    joined = {run: max(old.get(run, 0), new.get(run, 0)) for run in old | new}
    for _, run in _sort_runs(joined)[:-RUNS_MAX]:
        del joined[run]
    return joined


def next_ms(stamps: Stamps, now_s: float) -> int:
    """The time for a new stamp. It is later than these, also after the clock was set back."""
    return max(int(1000 * now_s), max(stamps.values(), default=0) + 1)


def find_absent(present: Stamps, wanted: Stamps) -> Stamps:
    settled_ms = present.get(SETTLED, 0)
    runs = _sort_runs(wanted)
    return {run: at_ms for at_ms, run in runs if at_ms > max(present.get(run, 0), settled_ms)}


def find_lacking(present: Stamps, seen: Stamps) -> Stamps:
    """Like find_absent(), but without the runs that may have given way to newer ones."""
    return find_absent(present, join(present, seen))


def _sort_runs(stamps: Stamps) -> list[tuple[int, str]]:
    return sorted((time_ms, run) for run, time_ms in stamps.items() if run != SETTLED)


def _is_stamp(run: str, time_ms: object) -> bool:
    has_name = run == SETTLED or bool(re.fullmatch(f"[0-9a-f]{{{2 * RUN_BYTES}}}", run))
    return has_name and type(time_ms) is int and 0 < time_ms < TIME_MAX_MS
