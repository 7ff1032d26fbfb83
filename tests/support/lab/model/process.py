"""The processes that run main.mjs.

A new one spends seconds on optimising the peer and the module, so all runs share it.
"""

import atexit
import contextlib
import json
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tools.node import node, reference_dir

NODE_OPTIONS = "--min-semi-space-size=16", "--single-threaded"  # for less CPU time
MAIN = Path(__file__).with_name("main.mjs")
TASKS = MAIN.with_name("tasks.mjs")


class Process:
    def __init__(self, version: str, ciphers: str) -> None:
        reference_dir()
        ours, theirs = socket.socketpair()
        with ours, theirs:
            self._pipe = ours.makefile("rwb")
            self._process = subprocess.Popen(
                [node(), *NODE_OPTIONS, "--import", TASKS, MAIN, str(theirs.fileno())],
                pass_fds=[theirs.fileno()],
                env=os.environ | {"SRPNODE_REFERENCE": version, "SRPNODE_CIPHERS": ciphers},
            )
        atexit.register(self.close)
        self.read()

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        with contextlib.suppress(BrokenPipeError):
            self._pipe.close()

    def write(self, message: object) -> None:
        self._pipe.write(json.dumps(message).encode() + b"\n")
        self._pipe.flush()

    def read(self) -> Any:
        line = self._pipe.readline()
        if not line:
            raise RuntimeError(f"{MAIN.name} has ended; its error is on the standard error stream")
        return json.loads(line)


_idle: dict[tuple[str, str], Process] = {}


@contextlib.contextmanager
def borrow(version: str, ciphers: str) -> Iterator[Process]:
    """Lends a process for one run. An aborted run leaves it out of step, and so ends it."""
    process = _idle.pop((version, ciphers), None) or Process(version, ciphers)
    try:
        yield process
    except BaseException:
        process.close()
        raise
    _idle[version, ciphers] = process
