"""Runs the gateway for browsers together with a node in the foreground: srpnode run --web."""

import contextlib
import subprocess
import sys
import time
from collections.abc import Iterator

from srpnode.config.schema import Config
from srpnode.daemon import gateway
from srpnode.errors import OperatorError

START_S = 10.0


@contextlib.contextmanager
def running(config: Config, path: str | None) -> Iterator[None]:
    """Runs `srpnode web` with the same configuration. Raises OperatorError."""
    # Without -P, Python would import a folder srpnode/ from the working directory.
    command = [sys.executable, "-P", "-m", "srpnode", "web", *(["-c", path] if path else [])]
    with subprocess.Popen(command) as process:
        try:
            _await(config, process)
            yield
        finally:
            process.terminate()


def _await(config: Config, process: subprocess.Popen[bytes]) -> None:
    end_s = time.monotonic() + START_S
    while process.poll() is None and time.monotonic() < end_s:
        status = gateway.read_status(config.web)
        if status and status["pid"] == process.pid:
            return
        time.sleep(0.02)
    raise OperatorError("the browser gateway failed to start; see its error above")
