"""What the writer tells the reader after each commit. It replaces the whole object at once."""

import random
from dataclasses import dataclass, replace
from typing import Self

TAGS = range(2, 1 << 16)  # a cursor of 0 is the start, and one of 1 is in the cache
SLOW_MS = 3000  # a writer that is so far behind counts as failing


@dataclass(frozen=True, slots=True)
class Progress:
    committed_ms: int  # on the uptime
    commits: int = 0  # also those that had nothing to write
    tag: int = 0  # of valid cursors
    saved_s: int = 0  # we have all packets that have entered this server before; 0: unknown
    is_importing: bool = False  # so older packets will come

    def begin(self, saved_s: int, *, is_importing: bool) -> Self:
        """For a file that has just been opened."""
        return replace(self.forget_cursors(), saved_s=saved_s, is_importing=is_importing)

    def advance(self, saved_s: int | None, now_ms: int, *, is_importing: bool) -> Self:
        saved_s = self.saved_s if saved_s is None else saved_s
        return type(self)(now_ms, self.commits + 1, self.tag, saved_s, is_importing)

    def forget_cursors(self) -> Self:
        """Readers then go by their times. The tag is random, so no earlier process has used it."""
        step = random.SystemRandom().randrange(1, len(TAGS))
        return replace(self, tag=TAGS[(self.tag - TAGS.start + step) % len(TAGS)])

    def is_slow(self, now_ms: int) -> bool:
        return now_ms - self.committed_ms > SLOW_MS
