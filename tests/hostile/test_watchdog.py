"""The watchdog is fed while the loops serve: a flood or a stalled disk does not starve it, a loop that stands still does."""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hostile import flood
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.command import EXECUTABLE
from tests.support.servers.node import Node
from tests.support.wire.reference import Entry

pytestmark = pytest.mark.full

WATCHDOG_S = 3.0
FLOOD_DATAGRAMS = 100_000
PTRACE_INTERRUPT, PTRACE_SEIZE, PTRACE_DETACH = 0x4207, 0x4206, 17
WALL = 0x40000000  # __WALL: also threads


class Manager:
    """Listens as a service manager does; counts how often the watchdog was fed."""

    def __init__(self, path: Path) -> None:
        self.environment = {"NOTIFY_SOCKET": str(path), "WATCHDOG_USEC": str(int(WATCHDOG_S * 1e6))}
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(str(path))
        self.socket.settimeout(0.1)
        self.fed: list[float] = []
        self._over = False
        self._thread = threading.Thread(target=self._listen, daemon=True)
        self._thread.start()

    def _listen(self) -> None:
        while not self._over:
            with contextlib.suppress(TimeoutError):
                if b"WATCHDOG=1" in self.socket.recv(65536):
                    self.fed.append(time.monotonic())

    def wait(self, more: int) -> None:
        """Until it was fed so many times more."""
        wanted = len(self.fed) + more
        deadline = time.monotonic() + DEADLINE_S
        while len(self.fed) < wanted:
            assert time.monotonic() < deadline, "the watchdog is not fed"
            time.sleep(0.05)

    def close(self) -> None:
        self._over = True
        self._thread.join()
        self.socket.close()


@pytest.fixture
def watched() -> Iterator[tuple[Node, Manager]]:
    node = Node()
    manager = Manager(node.directory / "notify")
    try:
        node.write()
        node.start(environment=manager.environment)
        yield node, manager
    finally:
        node.close()
        manager.close()


@contextlib.contextmanager
def thread_stopped(pid: int, name: str) -> Iterator[None]:
    """Holds one thread of a process, as a scheduler that never comes back to it would. ptrace wants one calling thread."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.ptrace.argtypes = [ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p]
    tid = next(
        int(task.name)
        for task in Path(f"/proc/{pid}/task").iterdir()
        if (task / "comm").read_text().strip() == name
    )
    if libc.ptrace(PTRACE_SEIZE, tid, None, None) != 0:
        pytest.skip(f"ptrace: {os.strerror(ctypes.get_errno())}")
    try:
        assert libc.ptrace(PTRACE_INTERRUPT, tid, None, None) == 0
        os.waitpid(tid, WALL)
        yield
    finally:
        libc.ptrace(PTRACE_DETACH, tid, None, None)


@contextlib.contextmanager
def small_disk(directory: Path) -> Iterator[None]:
    """A file system of its own in that directory, which can be frozen."""
    image = directory.with_name("disk")
    with image.open("wb") as file:
        file.truncate(16 << 20)
    run("mkfs.ext4", "-q", str(image))
    run("mount", "-o", "loop", str(image), str(directory))
    try:
        yield
    finally:
        run("umount", "--lazy", str(directory))


@contextlib.contextmanager
def stalled(directory: Path) -> Iterator[None]:
    """Whoever writes to that file system waits, and cannot even be killed."""
    run("fsfreeze", "--freeze", str(directory))
    try:
        yield
    finally:
        run("fsfreeze", "--unfreeze", str(directory))


def run(*words: str) -> None:
    subprocess.run(words, check=True, timeout=DEADLINE_S)


@needs.root("freezing a file system")
def test_a_stalled_disk_does_not_starve_it(watched: tuple[Node, Manager]) -> None:
    node, manager = watched
    node.end()
    state = node.directory / "state"
    with small_disk(state):
        node.start(environment=manager.environment)
        with stalled(state):
            block = subprocess.Popen(
                [EXECUTABLE, "block", "192.0.2.1", "-c", str(node.file)]
            )  # the node writes it down
            manager.wait(4)
            node.ping()
            assert block.poll() is None
        assert block.wait(DEADLINE_S) == 0
        assert node.end() == 0


def test_a_loop_that_stands_still_starves_it(watched: tuple[Node, Manager]) -> None:
    node, manager = watched
    manager.wait(2)
    assert node.process is not None
    with thread_stopped(node.process.pid, "srp-b"):
        node.wait_for("received neither its self-test nor any datagram")
        before = len(manager.fed)
        state, reason = node.http("/healthz")
        assert state == 503
        assert reason.startswith(f"b: port {node.ports[1]} received neither its self-test")
        assert "firewall" not in reason
        time.sleep(WATCHDOG_S)
        assert len(manager.fed) == before
    manager.wait(2)
    node.wait_for("all loops serve again")
    assert node.http("/healthz") == (200, "fine\n")


def test_a_process_that_stood_still_goes_on(watched: tuple[Node, Manager]) -> None:
    """SIGSTOP, as when a machine is suspended: nobody feeds it; after SIGCONT everything is as before."""
    node, manager = watched
    manager.wait(1)
    assert node.process is not None
    entries = node.ask("info")
    node.process.send_signal(signal.SIGSTOP)
    time.sleep(0.3)
    before = len(manager.fed)
    time.sleep(WATCHDOG_S)
    assert len(manager.fed) == before
    node.process.send_signal(signal.SIGCONT)
    manager.wait(2)
    assert node.ask("info") == entries
    node.ping()


@pytest.mark.alone
def test_a_flood_does_not_starve_it(watched: tuple[Node, Manager]) -> None:
    """As fast as the attacker can: where the node is slower, the receive buffers run over, and with them most heartbeats are lost."""
    node, manager = watched
    manager.wait(1)
    entries = [Entry("", "127.0.0.1", port, 0, "") for port in node.ports[:2]]

    def count_datagrams() -> int:
        udp = [identity["udp"] for identity in node.ask("status")["identities"]]
        return sum(figures["in_datagrams"] + figures["in_kernel_drops"] for figures in udp)

    attacker = flood.flood("pings", entries, 0, flood.FLOOD_MAX_S)
    try:
        eventually(lambda: count_datagrams() > FLOOD_DATAGRAMS, "a flood")
        manager.wait(6)  # two periods of the watchdog
    finally:
        flood.end(attacker)
    assert not [line for line in node.lines if "received neither" in line]
