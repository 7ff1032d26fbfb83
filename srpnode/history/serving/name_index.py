"""Finds the records of a name, so that the listeners of many names need one scan of their room.

Readers build the index from the pages that they read. It covers consecutive records, and holds
as long as the log has the cursor `end`.
"""

import asyncio
import time
from array import array
from bisect import bisect
from collections.abc import Callable

from srpnode.core.logwire import START, position
from srpnode.history.engine import Room
from srpnode.history.serving.pages import Names, Page

INDEXES_MAX = 4  # of the rooms that were read last; a reader without an index scans by itself
LIFETIME_S = 600.0  # so that the names of erased or purged records leave the memory too
INDEX_BYTES = 2_000_000
NAME_BYTES = 200  # of Python objects
FOUND_MAX = 32  # more records are cheaper to read as a whole page


class NameIndex:
    def __init__(self) -> None:
        self.lock = asyncio.Lock()  # simultaneous readers must not scan the same page
        self.end = START
        self.created_s = time.monotonic()
        self._covered = range(0)
        self._positions: dict[bytes | None, array[int]] = {}  # None: large or damaged records

    @property
    def is_full(self) -> bool:
        return 8 * len(self._covered) + NAME_BYTES * len(self._positions) >= INDEX_BYTES

    def add(self, after: str | None, page: Page) -> None:
        """Takes the page that was read after a cursor. It starts anew unless that is its end."""
        last = position(page.header["cursor"])
        added = range(last + 1 - len(page.names), last + 1)
        if after != self.end or page.header["gap"] or self.is_full or not self._covered:
            self._covered = added
            self._positions = {}
        for at, name in zip(added, page.names, strict=True):
            self._positions.setdefault(name, array("Q")).append(at)
        self._covered = range(self._covered.start, added.stop)
        self.end = page.header["cursor"]

    def find(self, names: Names, first: int) -> list[int]:
        """The position `first`, and the next ones that a filter keeps. Empty if it is unknown."""
        if first not in self._covered:
            return []
        found = {first}
        for name in None, *names:
            positions = self._positions.get(name, ())
            start = bisect(positions, first)
            found.update(positions[start : start + FOUND_MAX])
        return sorted(found)[:FOUND_MAX]


def is_dense(found: list[int], page_records: int) -> bool:
    """Whether these results of find() are cheaper to read as a whole page."""
    return len(found) == FOUND_MAX and found[-1] - found[0] < page_records


class NameIndexes:
    """The indexes of one service. A reader may go on using one that was removed."""

    def __init__(self, on_eviction: Callable[[], None]) -> None:
        self._on_eviction = on_eviction
        self._by_room: dict[Room, NameIndex] = {}  # the one that was read last is last

    def of(self, room: Room) -> NameIndex:
        index = self._by_room.pop(room, None) or NameIndex()
        self._by_room[room] = index
        if len(self._by_room) > INDEXES_MAX:
            del self._by_room[next(iter(self._by_room))]
            self._on_eviction()
        return index

    def expire(self) -> None:
        for room, index in tuple(self._by_room.items()):
            if time.monotonic() - index.created_s >= LIFETIME_S:
                del self._by_room[room]
