"""Repeats one step of the archive in a thread, and keeps going when a step fails.

The archive itself handles the errors of its disk. What arrives here is a bug or a lack of memory.
The thread tries again. If it has had no success for a minute, it asks for a restart.
"""

import threading
import time
import traceback
from collections.abc import Callable
from typing import NamedTuple

from srpnode.daemon.node.worker import StuckLoopError

RETRY_S = 0.1  # short, so that one bad request does not hold up the others
GIVE_UP_S = 60.0
SHOWN_S = 60.0  # the status still shows a failure for so long, because a retry may end it at once


class Failure(NamedTuple):
    text: str
    place: str  # in the source
    time_s: float


class ArchiveThread(threading.Thread):
    """Calls `step` until `stopped` is set. Any thread may read its attributes."""

    def __init__(self, role: str, step: Callable[[], None], stopped: threading.Event) -> None:
        super().__init__(name=f"archive {role}", daemon=True)
        self.has_given_up = False
        self.last_failure: Failure | None = None
        self.stepped_s = time.monotonic()  # when the last step ended
        self._role = role
        self._step = step
        self._stopped = stopped
        self._failing_since_s: float | None = None

    def run(self) -> None:
        while not self._stopped.is_set():
            try:
                self._step()
            except StuckLoopError:  # the watchdog reports it
                self._stopped.wait(RETRY_S)
            except Exception as error:
                self._note_failure(error)
                self._stopped.wait(RETRY_S)
            else:
                self._failing_since_s = None
            self.stepped_s = time.monotonic()

    def _note_failure(self, error: Exception) -> None:
        now_s = time.monotonic()
        if self._failing_since_s is None:
            self._failing_since_s = now_s
        frames = reversed(traceback.extract_tb(error.__traceback__, limit=-4))
        place = ", from ".join(f"{frame.filename}:{frame.lineno}" for frame in frames)
        # The error's own text could quote a packet, or differ at each attempt.
        text = f"the archive's {self._role} has failed with {type(error).__name__}"
        self.last_failure = Failure(text, place, now_s)
        self.has_given_up = now_s - self._failing_since_s >= GIVE_UP_S

    def describe_failure(self) -> str:
        """Empty unless a step has failed lately."""
        failure = self.last_failure
        return failure.text if failure and time.monotonic() - failure.time_s < SHOWN_S else ""
