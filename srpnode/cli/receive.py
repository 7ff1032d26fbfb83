"""The command `srpnode receive`: fetches what `srpnode send` offers, or the rest of it."""

from __future__ import annotations

import argparse
import os

from srpnode.cli import stdio
from srpnode.cli.client import command
from srpnode.cli.display import Display, say
from srpnode.terminal import one_line
from srpnode.transfer import receiver
from srpnode.transfer.progress import Progress


class Reception(Display):
    """Also announces the offer, and asks before it accepts a hidden name."""

    def __init__(self, allows_hidden: bool) -> None:
        super().__init__("waiting for the sender")
        self._allows_hidden = allows_hidden
        self._accepted: list[str] = []

    def start(self, progress: Progress) -> None:
        say(f"receiving {progress.describe()}")
        super().start(progress)

    async def allow_hidden(self, names: list[str]) -> bool:
        if not self._allows_hidden and names != self._accepted and os.isatty(stdio.STDIN):
            self.pause()
            say(f"Programs may read hidden files as settings. Accept {', '.join(names)}? [y/N]")
            if (await stdio.Worker().call(stdio.read_input)).strip().lower() in (b"y", b"yes"):
                self._accepted = names
            self.resume()
        return self._allows_hidden or names == self._accepted


@command
async def receive(options: argparse.Namespace) -> int:
    """Raises OperatorError."""
    with Reception(options.hidden) as display:
        result = await receiver.receive(
            options.ticket, options.into, timeout_s=options.timeout, observer=display
        )
    display.report_left_out(result)
    print(one_line(f"received {options.into / result.title}: {result.summarize()}"))
    return 0 if result.is_whole else 1
