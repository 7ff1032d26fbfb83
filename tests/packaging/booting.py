"""Boots the releases of Debian, and serves packages to them."""

import contextlib
import subprocess
import sys

import pytest

from tests.packaging import server
from tests.packaging.machine import Machine, MachineError

MAIN, OTHER = "bookworm", "trixie"


@contextlib.contextmanager
def booted(debian, *options, memory_bytes=0):
    """A machine without srpnode."""
    if reason := server.missing():
        pytest.skip(reason)
    try:
        machine = Machine(debian, *options, memory_bytes=memory_bytes)
    except MachineError as error:
        pytest.skip(f"no machine can be booted here: {error}")
    with contextlib.closing(machine):
        machine.path("/etc/apt/sources.list").write_text("")  # apt would wait for Debian's servers
        yield machine


@contextlib.contextmanager
def repository_of(machine, directory):
    """Serves a directory on port 8000 of the machine's network."""
    command = machine.network(sys.executable, "-m", "http.server", "8000", "-d", str(directory))
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as web:
        try:
            yield directory
        finally:
            web.kill()
