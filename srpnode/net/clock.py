"""The monotonic clocks of the I/O loop and the client."""

import sys
import time

CLOCK_BOOTTIME = 7  # of Linux; the module `time` lacks it in older builds of conda

# Before Python 3.13, time.monotonic() has steps of 16 ms on Windows, longer than many round trips.
monotonic_s = time.perf_counter if sys.platform == "win32" else time.monotonic


def now_ns() -> int:
    """Unlike time.monotonic_ns(), it counts a suspend, during which NAT mappings expire."""
    if sys.platform == "linux":
        return time.clock_gettime_ns(CLOCK_BOOTTIME)
    if sys.platform == "win32":
        return time.perf_counter_ns()  # QueryPerformanceCounter
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC)  # on macOS, that one counts it
