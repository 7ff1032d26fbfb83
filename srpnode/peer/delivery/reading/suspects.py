"""Counts how often an unfinished event has crashed the application, across restarts. No I/O.

    0, 1, 2 crashes --a crash--> SUSPECT (3 or more) --a crash after a success--> PASSED
           '------------------------'--it is finished--> forgotten

A suspect waits until the later events have had their turn, and is then offered again. It is passed
only if it crashes in a run in which another event of its name has succeeded. During an outage of
the application's database nothing succeeds, so nothing is passed. A kill is no crash.

An ordered room sets nothing aside, and keeps retrying. But a job that takes one event in each run
must advance, so a suspect is passed there if its listener fails after close() once more. That does
not apply to a worker, which has finished an event without closing: it closes because of an outage.

An inbox also marks as PASSED the letters that must neither come again nor be erased.
"""

from __future__ import annotations

from collections.abc import Callable

CRASHES_MAX = 3
PASSED = -1
MARKS_MAX = 1024  # the event of an evicted mark is delivered like any other


class Suspects:
    def __init__(self, marks: dict[str, int], save: Callable[[dict[str, int]], None]) -> None:
        """marks: the crashes or PASSED, by the event's ID in hex"""
        self._marks = marks
        self._save = save

    def crashes(self, event_id: bytes) -> int:
        return self._marks.get(event_id.hex(), 0) if self._marks else 0

    def is_suspect(self, event_id: bytes) -> bool:
        return self.crashes(event_id) >= CRASHES_MAX

    def is_passed(self, event_id: bytes) -> bool:
        return self.crashes(event_id) == PASSED

    def note_crash(self, event_id: bytes, have_others_succeeded: bool) -> None:
        self._mark(event_id, self.mark_after_crash(event_id, have_others_succeeded))

    def mark_after_crash(self, event_id: bytes, may_pass: bool) -> int:
        if may_pass and self.is_suspect(event_id):
            return PASSED
        return self.crashes(event_id) + 1

    def note_passed(self, event_id: bytes) -> None:
        self._mark(event_id, PASSED)

    def forget(self, event_id: bytes) -> None:
        if self.crashes(event_id):
            del self._marks[event_id.hex()]
            self._save(self._marks)

    def _mark(self, event_id: bytes, value: int) -> None:
        self._marks[event_id.hex()] = value
        if len(self._marks) > MARKS_MAX:
            del self._marks[next(iter(self._marks))]
        self._save(self._marks)
