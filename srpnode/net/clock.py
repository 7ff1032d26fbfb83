"""The monotonic clock of the I/O loop."""

import time


def now_ns() -> int:
    """Unlike time.monotonic_ns(), it counts a suspend, during which NAT mappings expire."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)
