"""Runs the real command, as an operator would."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from srpnode.config.load import load
from srpnode.daemon.commands import control
from srpnode.errors import OperatorError
from tests.support.base.waiting import DEADLINE_S, eventually

EXECUTABLE = str(Path(sys.executable).with_name("srpnode"))
SERVICE_VARIABLES = (
    "JOURNAL_STREAM",
    "NOTIFY_SOCKET",
    "WATCHDOG_USEC",
    "WATCHDOG_PID",
    "LISTEN_PID",
    "LISTEN_FDS",
)


def clean_environment() -> dict[str, str]:
    """Our environment without what a service manager may have put there."""
    return {name: value for name, value in os.environ.items() if name not in SERVICE_VARIABLES}


def srpnode(
    *arguments: str, cwd: Path | None = None, check: bool = False
) -> subprocess.CompletedProcess[str]:
    """Runs srpnode to its end."""
    return subprocess.run(
        [EXECUTABLE, *arguments],
        cwd=cwd,
        check=check,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        env=clean_environment(),
    )


def query(config: Path, command: str, **arguments: Any) -> Any:
    """The running node's response on its control socket, without the cost of starting Python."""
    return control.ask(load(str(config)).config, command, DEADLINE_S, **arguments)


def await_entries(config: Path) -> list[dict[str, Any]]:
    """The bootstrap entries of a node that is starting, as soon as its control socket is open."""

    def entries() -> list[dict[str, Any]]:
        try:
            return query(config, "info")
        except OperatorError:
            return []

    return eventually(entries, f"the control socket of {config}")


def refused(config: Path, *arguments: str) -> list[str]:
    """The lines with which `srpnode check` refuses a file: exit status 1 and no traceback."""
    done = srpnode("check", "-c", str(config), *arguments)
    assert done.returncode == 1, (done.returncode, done.stdout, done.stderr)
    assert "Traceback" not in done.stderr
    return done.stderr.splitlines()
