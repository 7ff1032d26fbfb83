"""Runs the commands of the client."""

from __future__ import annotations

import subprocess

from tests.support.base.waiting import DEADLINE_S
from tests.support.servers.sut import executable


def run(
    *words: str, data: bytes | None = None, timeout_s: float = DEADLINE_S
) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(
        [executable(), *words], input=data, capture_output=True, timeout=timeout_s, check=False
    )
