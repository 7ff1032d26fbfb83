"""A loop that cannot keep up has the core answer fewer strangers."""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from srpnode.core import node as core
from tests.support.base.waiting import DEADLINE_S
from tests.support.core.echo import Client, Running, calls_of, ping, running, until

pytestmark = pytest.mark.full


def test_kernel_drops_are_counted() -> None:
    at = Running(start=False)
    try:
        at.main.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        with Client(at.to) as client:
            for i in range(200):
                client.sock.sendto(ping(i), at.to)
            dropped = at.count("in_kernel_drops")
            assert 0 < dropped < 200
            at.loop.start()
            until(lambda: at.count("in_datagrams") == 200 - dropped, "not all received")
            client.waiting.clear()
            client.send([5000])
            deadline = set(range(200)) | {5000}
            client.waiting = deadline
            client.listen(at_most=dropped)
            assert 5000 in client.answered
            assert at.count("in_kernel_drops") == dropped
            client.waiting.clear()

    finally:
        at.close()


def test_drops_of_an_earlier_process_are_not_counted():
    with contextlib.closing(Running(start=False)) as first, Client(first.to) as client:
        first.main.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        for i in range(200):
            client.sock.sendto(ping(i), first.to)
        with contextlib.closing(Running(start=False, main=first.main.dup())) as second:
            assert first.count("in_kernel_drops") > 0
            assert second.count("in_kernel_drops") == 0


def strangers(at: Running) -> int:
    """How many the core answers in a second now."""
    result, answer = at.loop.command(core.GAUGES, size=core.GAUGES_BYTES, timeout_s=DEADLINE_S)
    assert result == 0
    return int(core.unpack_gauges(answer)["unvalidated_per_second"])


@contextlib.contextmanager
def overrun(node: dict[str, Any], data: bytes) -> Iterator[tuple[Running, threading.Event]]:
    """A loop that finds its small receive buffer full of such datagrams, again and again, until the
    event is set.
    """
    at = Running(start=False, node=node)
    try:
        at.main.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        over = threading.Event()

        def send() -> None:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
                while not over.is_set():
                    for _ in range(100):
                        sock.sendto(data, at.to)

        thread = threading.Thread(target=send)
        thread.start()
        try:
            until(lambda: at.count("in_kernel_drops") > 100, "the buffer took all")
            at.loop.start()
            yield at, over
        finally:
            over.set()
            thread.join()
    finally:
        at.close()


def test_strangers_get_less_when_the_receive_buffer_runs_over() -> None:
    with overrun({"unvalidated_per_second": 6400}, ping(1)) as (at, _):
        until(lambda: at.node.counters()["admission_cuts"] > 2, "nothing was taken from them")
        assert strangers(at) < 1600
        assert at.count("in_kernel_drops") > 0


def test_strangers_get_less_when_the_loop_never_rests(inject: ctypes.CDLL) -> None:
    """Nothing is lost and the buffer is nearly empty, but never quite."""
    with running(calls=calls_of(inject), node={"unvalidated_per_second": 6400}) as at:
        inject.inject_feed(ping(1), len(ping(1)))
        with Client(at.to) as client:
            client.send([2])
            until(lambda: at.node.counters()["admission_cuts"] > 2, "nothing was taken from them")
            assert strangers(at) < 1600
        assert at.count("in_kernel_drops") == 0


@contextlib.contextmanager
def crowded(name: str) -> Iterator[None]:
    """Another program takes precedence on the core that the thread of this name uses."""
    core_number = min(os.sched_getaffinity(0))
    threads = {
        (task / "comm").read_text().strip(): int(task.name)
        for task in Path("/proc/self/task").iterdir()
    }
    thread = threads[name]
    os.sched_setaffinity(thread, {core_number})
    os.setpriority(os.PRIO_PROCESS, thread, 10)
    spin = f"import os\nos.sched_setaffinity(0, {{{core_number}}})\nwhile True: pass"
    with subprocess.Popen([sys.executable, "-c", spin]) as other:
        try:
            yield
        finally:
            other.kill()


def test_strangers_get_less_when_others_have_the_core() -> None:
    """The loop oversleeps between the batches of a flood.

    It has little to do, and no queue grows.
    """
    with running(node={"unvalidated_per_second": 6400}) as at, Client(at.to) as client:

        def asked() -> bool:
            for _ in range(500):
                client.send([1])
                for _ in range(10):
                    client.sock.sendto(b"no packet at all", at.to)
                time.sleep(0.0002)
            return at.node.counters()["admission_cuts"] > 2

        until(
            lambda: asked() or at.count("idle_backoffs") > 0,
            "it never backed off though hardly anything is answered",
        )
        with crowded("srp-test"):
            until(asked, "nothing was taken from them")


def test_and_more_again_when_it_does_not() -> None:
    with overrun({"unvalidated_per_second": 6400}, ping(1)) as (at, over):
        until(lambda: at.node.counters()["admission_cuts"] > 2, "nothing was taken from them")
        over.set()
        at.finish_turn()
        least = strangers(at)
        with Client(at.to, "127.0.2.1") as client:

            def more() -> bool:
                client.send([1])
                return strangers(at) > least

            until(more, "it never came back")


def test_garbage_that_fills_the_buffer_takes_nothing_from_strangers() -> None:
    with (
        overrun({"unvalidated_per_second": 6400}, b"no packet" * 20) as (at, _),
        Client(at.to, "127.0.2.1") as client,
    ):
        before = at.count("in_kernel_drops")
        until(lambda: at.count("in_kernel_drops") > before + 1000, "nothing was lost")

        def served() -> bool:
            client.send([1])
            return at.node.counters()["in_ping"] > 10

        until(served, "newcomers were locked out")
        assert strangers(at) == 6400
        assert at.node.counters()["admission_cuts"] == 0
