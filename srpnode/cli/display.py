"""What send, receive, expose and connect show. Loading rich would slow their start."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections import deque
from typing import Self

from srpnode.process.units import duration
from srpnode.terminal import amount, one_line
from srpnode.transfer.progress import Observer, Progress
from srpnode.transfer.ticket import Ticket

REFRESH_S = 0.25
SPEED_SAMPLES = 20
STALLED_S = 3.0
PUNCH_S = 2.0  # a transfer starts on the relay; by now it would have moved to a direct path
TITLE_COLUMNS = 20
CLEAR_LINE, NO_WRAP, WRAP = "\r\x1b[K", "\x1b[?7l", "\x1b[?7h"
RELAYED = (
    "There is no direct path, so the transfer is relayed. The node's rate limit caps its speed."
)
STATES = {"waiting": "waiting for the other end", "checking": "checking", "saving": "saving"}


def say(text: str) -> None:
    """Prints a remark to standard error. Standard output is for the ticket or the data."""
    _write(CLEAR_LINE * _has_terminal() + one_line(text) + "\n")


def show_ticket(ticket: Ticket) -> None:
    """Prints a command to copy. A script reads the bare ticket from standard output.

    The command passes the ticket in the environment, because `ps` shows arguments to all users.
    """
    command = f"srpnode {ticket.kind.name.lower()}"
    if sys.stdout.isatty():
        print(f"On the other machine, run:\n\nSRPNODE_TICKET={ticket} {command}\n", flush=True)
    else:
        say(f"On the other machine, run `{command}` with this ticket in SRPNODE_TICKET:")
        print(ticket, flush=True)
    if ticket.link:
        say(f"Or open in a browser: {ticket.link}")


def _has_terminal() -> bool:
    return sys.stderr.isatty() and os.environ.get("TERM") != "dumb"


def _write(text: str) -> None:
    try:
        print(text, end="", file=sys.stderr, flush=True)
    except BrokenPipeError:  # main() would end the command with status 0
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())


class Meter:
    """Measures the recent speed of one attempt."""

    def __init__(self, progress: Progress) -> None:
        self.progress = progress
        self.direct_s = self.moved_s = progress.moved_s
        self._samples = deque([(progress.moved_s, 0)], SPEED_SAMPLES)

    def sample(self, now_s: float) -> None:
        delivered = max(self.progress.delivered, self._samples[-1][1])
        if delivered > self._samples[-1][1] or self.progress.state != "moving":
            self.moved_s = now_s
        if self.progress.state != "moving":  # a prompt or a check must not lower the speed
            self._samples.clear()
        self._samples.append((now_s, delivered))
        if self.progress.is_direct or self.progress.state != "moving":
            self.direct_s = now_s

    def describe(self) -> str:
        progress, title = self.progress, self.progress.title
        (then_s, before), (now_s, moved) = self._samples[0], self._samples[-1]
        done = min(progress.resumed + moved, progress.total)
        if progress.state in STATES:
            state = STATES[progress.state]
        elif done == progress.total:
            state = STATES["saving"]
        elif now_s - self.moved_s > STALLED_S:
            state = f"stalled for {duration(now_s - self.moved_s)}"
        elif moved == before:
            state = STATES["waiting"]
        else:
            speed = (moved - before) / (now_s - then_s)
            path = "direct" if progress.is_direct else "relayed"
            left = duration((progress.total - done) / speed)
            state = f"{amount(speed, 'B')}/s, {path}, {left} left"
        title = title if len(title) <= TITLE_COLUMNS else title[: TITLE_COLUMNS - 3] + "..."
        return f"{title}: {amount(done, 'B')} of {amount(progress.total, 'B')}, {state}"


class Display(Observer):
    """Keeps a status line on the terminal during its block. `idle` is shown between attempts."""

    def __init__(self, idle: str) -> None:
        self.idle = idle
        self._meters: list[Meter] = []
        self._has_warned = False
        self._reported: set[str] = set()

    def __enter__(self) -> Self:
        self.resume()
        return self

    def __exit__(self, *_: object) -> None:
        self.pause()

    def resume(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(REFRESH_S, self._refresh)

    def pause(self) -> None:
        self._timer.cancel()
        _write(CLEAR_LINE * _has_terminal())

    def note(self, text: str) -> None:
        say(text)

    def start(self, progress: Progress) -> None:
        self._meters.append(Meter(progress))
        self.report_left_out(progress)

    def report_left_out(self, progress: Progress) -> None:
        for path, reason in progress.left_out.items():
            if path not in self._reported:
                self._reported.add(path)
                say(f"skipping {path}: {reason}")

    def _refresh(self) -> None:
        self._meters = [meter for meter in self._meters if meter.progress.state != "ended"]
        for meter in self._meters:
            meter.sample(time.monotonic())
            if meter.moved_s - meter.direct_s > PUNCH_S and not self._has_warned:
                self._has_warned = True
                say(RELAYED)
        if _has_terminal():
            count = f"[{len(self._meters)} receivers] " if len(self._meters) > 1 else ""
            line = count + self._meters[-1].describe() if self._meters else self.idle
            _write(CLEAR_LINE + NO_WRAP + one_line(line) + WRAP)
        self.resume()
