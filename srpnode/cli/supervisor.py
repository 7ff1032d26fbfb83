"""Runs the gateway and the HTTP service beside a node in the foreground: srpnode run --web."""

import contextlib
import ctypes
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator

from srpnode.config.locations import SUPERVISED
from srpnode.config.schema import Config
from srpnode.process import gateway, journal, service
from srpnode.process.journal import Journal

START_S = 10.0
STOP_S = 5.0
FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.5, 60.0  # before a restart
PR_SET_PDEATHSIG = 1


class Child:
    """One `srpnode` command, which a thread restarts whenever it ends."""

    def __init__(
        self,
        name: str,
        words: list[str],
        read_status: Callable[[], gateway.GatewayFigures | service.HttpFigures | None],
    ) -> None:
        self._name = name
        # Without -P, Python would import a folder srpnode/ from the working directory.
        self._command = [sys.executable, "-P", "-m", "srpnode", *words]
        self._read_status = read_status
        self._process: subprocess.Popen[bytes] | None = None
        self._has_failed = False
        self._stopping = threading.Event()
        self._lock = threading.Lock()  # no process starts after stop()
        self._thread = threading.Thread(target=self._supervise, name=words[0], daemon=True)
        self._thread.start()

    def _supervise(self) -> None:
        log, pause_s = Journal(), FIRST_PAUSE_S
        while not self._stopping.is_set():
            started_s = time.monotonic()
            outcome = self._run()
            self._has_failed = True
            if time.monotonic() - started_s > LONGEST_PAUSE_S:
                pause_s = FIRST_PAUSE_S
            if not self._stopping.is_set():
                text = f"the node runs without {self._name}, which {outcome}"
                log.write(journal.FAILED, f"{text}; restarting it in {pause_s:g} s")
            self._stopping.wait(pause_s)
            pause_s = min(4 * pause_s, LONGEST_PAUSE_S)

    def _run(self) -> str:
        """Runs the command once, and says how it ended."""
        environment = {name: text for name, text in os.environ.items() if name != "NOTIFY_SOCKET"}
        with self._lock:
            if self._stopping.is_set():
                return "was stopped"
            try:
                # In its own session, it does not get the terminal's Ctrl-C before the node does.
                self._process = subprocess.Popen(
                    self._command, env=environment, start_new_session=True
                )
            except OSError as error:
                return f"cannot be started ({error.strerror})"
        status = self._process.wait()
        return f"was killed by signal {-status}" if status < 0 else "ended for the reason above"

    def await_start(self) -> None:
        """Returns when the command serves or has failed."""
        end_s = time.monotonic() + START_S
        while not self._has_failed and time.monotonic() < end_s:
            status = self._read_status()
            if status and self._process and status["pid"] == self._process.pid:
                return
            time.sleep(0.02)

    def stop(self) -> None:
        """Ends the command."""
        with self._lock:
            self._stopping.set()
        if self._process:
            self._process.terminate()
            self._thread.join(STOP_S)
            self._process.kill()


@contextlib.contextmanager
def running(config: Config, path: str | None) -> Iterator[None]:
    """Runs both children with the node's configuration. The node does not depend on them."""
    file = ["-c", path] if path else []
    children = [Child("the gateway", ["web", *file], lambda: gateway.read_status(config.web))]
    if config.http.listen:
        children.append(
            Child("the HTTP service", ["http", *file], lambda: service.read_status(config.http))
        )
    try:
        for child in children:
            child.await_start()
        yield
    finally:
        for child in reversed(children):
            child.stop()


def end_with_parent() -> None:
    """Keeps a child from holding its ports after the node was killed."""
    if parent := os.environ.get(SUPERVISED):
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGTERM))
        if str(os.getppid()) != parent:
            sys.exit(1)
