"""Waiting in tests: generous deadlines, short naps, and a message that says what was still missing."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from typing import Final, TypeVar

DEADLINE_S: Final = float(
    os.environ.get("SRPNODE_DEADLINE_S", "240")
)  # for anything that must happen; a busy machine may take long, a broken one takes for ever
# For a timeout that a test waits out. What must happen before it expires fits on a busy machine.
EXPIRING_S: Final = 30
NAP_S: Final = 0.05
# After a probe that runs a command, the nap lasts this many times the command's CPU time.
NAP_PER_COMMAND: Final = 5
LONGEST_NAP_S: Final = 1.0
IS_LONG: Final = "SRPNODE_LONG" in os.environ  # some tests then run as long as docs/ promise

T = TypeVar("T")


def children_cpu_s() -> float:
    times = os.times()
    return times.children_user + times.children_system


def eventually(
    probe: Callable[[], T], what: str, deadline_s: float = DEADLINE_S, nap_s: float = NAP_S
) -> T:
    """Calls `probe` until it returns something true and returns that; AssertionError after `deadline_s`."""
    end = time.monotonic() + deadline_s
    while True:
        before_s = children_cpu_s()
        value = probe()
        if value:
            return value
        if time.monotonic() > end:
            raise AssertionError(f"not within {deadline_s:g} s: {what} (last: {value!r})")
        command_nap_s = min(NAP_PER_COMMAND * (children_cpu_s() - before_s), LONGEST_NAP_S)
        time.sleep(max(nap_s, command_nap_s))


async def eventually_async(
    probe: Callable[[], T], what: str | Callable[[], object] = "", deadline_s: float = DEADLINE_S
) -> T:
    """eventually() inside an event loop. If `what` is a function, it is called on failure."""
    end = time.monotonic() + deadline_s
    while not (value := probe()):
        if time.monotonic() > end:
            what = str(what() if callable(what) else what)
            raise AssertionError(f"not within {deadline_s:g} s: {what} (last: {value!r})")
        await asyncio.sleep(0.02)
    return value


def settled(probe: Callable[[], T], quiet_s: float, deadline_s: float = DEADLINE_S) -> T:
    """Waits until `probe` has returned the same value for `quiet_s` and returns it."""
    end = time.monotonic() + deadline_s
    value = probe()
    since = time.monotonic()
    while time.monotonic() - since < quiet_s:
        if time.monotonic() > end:
            raise AssertionError(f"still changing after {deadline_s:g} s: {value!r}")
        time.sleep(NAP_S)
        fresh = probe()
        if fresh != value:
            value, since = fresh, time.monotonic()
    return value
