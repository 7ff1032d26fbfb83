"""Counts the loop's allocations under load, with tests/net/count_malloc.c preloaded; prints them as
JSON.

The thread that asks is the process's first one, so all that the library counts is the loop's.
"""

from __future__ import annotations

import ctypes
import json
import threading

from tests.support.core.echo import Client, running


def main() -> None:
    so_far = ctypes.CDLL(None).count_malloc_so_far
    so_far.restype = ctypes.c_ulong
    before = so_far()
    control = threading.Thread(target=bytearray, args=(100_000,))  # shows that the counting works
    control.start()
    control.join()
    with running("0.0.0.0") as at, Client(at.to) as client:
        client.ask(range(100))
        started = so_far()
        client.ask(range(1000, 6000))
        for _ in range(20):
            assert at.loop.serves(30)
        ended = so_far()
        datagrams = at.count("in_datagrams") + at.count("out_datagrams")
    print(
        json.dumps(
            {"starting": started - before, "running": ended - started, "datagrams": datagrams}
        )
    )


main()
