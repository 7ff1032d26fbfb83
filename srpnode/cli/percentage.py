"""Shows on a terminal how far a long step has come."""

import sys
from typing import Self


class Percentage:
    """Call it with the part that is done. Leaving the context erases its line."""

    def __init__(self, label: str) -> None:
        self._label = label
        self._is_terminal = sys.stderr.isatty()
        self._shown: int | None = None

    def __call__(self, part: float) -> None:
        percent = int(100 * part)
        if self._is_terminal and percent != self._shown:
            self._shown = percent
            print(f"\r{self._label}: {percent} %", end="", file=sys.stderr, flush=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._shown is not None:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)
