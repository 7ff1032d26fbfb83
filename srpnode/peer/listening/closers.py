"""The listeners that have succeeded by calling close(), while they can still fail.

    SAVED --its listener raises, or exits with a failure--> RETRACTED: the event comes again
      '-----its listener returns, or asks again-----------> FINAL

Invariants: close() saves the success and releases the state without waiting for this, so a kill or
a failure elsewhere in the application repeats nothing. Only the listener that has failed counts a
crash. The closers that close() has cancelled never got to tell, and merely come again with it.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable
from types import CodeType
from typing import Protocol

Place = tuple[CodeType, int]  # a function, and a line in it


class Change(Protocol):
    def save(self) -> None: ...


Retract = Callable[[bool], Change]  # takes whether to count a crash


class Closers:
    def __init__(self) -> None:
        self.saved: dict[object, Retract] = {}  # by job

    def confirm(self, job: object) -> None:
        self.saved.pop(job, None)

    def retract(self, failed: object) -> None:
        if failed not in self.saved:
            return
        changes = {retract(job is failed) for job, retract in self.saved.items()}
        self.saved.clear()
        for change in changes:
            change.save()


def is_from_loop(error: BaseException, left_at: Place) -> bool:
    """Whether an exception, or one behind it, comes from a loop's body, not from later code."""
    code, last_line = left_at
    chain = [error]
    while (earlier := chain[-1].__context__) and earlier not in chain:
        chain.append(earlier)
    return any(
        frame.f_code is code and line <= last_line
        for each in chain
        for frame, line in traceback.walk_tb(each.__traceback__)
    )
