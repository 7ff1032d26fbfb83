"""What a failed test reports, so that it can be understood and repeated: seed and node logs.

A seed repeats the random choices of the links and of the test. It cannot repeat real time.
"""

import os
import random
from collections import deque
from pathlib import Path
from typing import BinaryIO

# The gates use one seed, so that they fail only for a fault that a change added.
FIXED_SEED = 1
SEED = int(os.environ.get("SRPNODE_SEED") or FIXED_SEED)
LINES_MAX = 100

dice = random.Random(SEED)
lines: deque[str] = deque(maxlen=LINES_MAX)  # from the nodes that write to a pipe
_files: list[BinaryIO] = []


def follow(log: Path) -> None:
    """Adds a node's log file to the reports. The open file outlasts its temporary folder."""
    _files.append(log.open("a+b"))


def start_test(name: str) -> None:
    """The test's choices do not depend on the tests before it."""
    dice.seed(f"{SEED} {name}")
    lines.clear()
    for file in list(_files):
        file.seek(0, os.SEEK_END)
        if not os.fstat(file.fileno()).st_nlink:
            _files.remove(file)
            file.close()


def describe_failure() -> list[tuple[str, str]]:
    """Returns the sections of the report, as title and text."""
    loss = os.environ.get("SRPNODE_LOSS")
    settings = f"SRPNODE_SEED={SEED}" + (f" SRPNODE_LOSS={loss}" if loss else "")
    logs = [[*lines], *(file.read().decode(errors="replace").splitlines() for file in _files)]
    return [
        *(("Node log", "\n".join(log[-LINES_MAX:])) for log in logs if log),
        ("Repeat with", settings),
    ]
