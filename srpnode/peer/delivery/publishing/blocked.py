"""The events whose emit() waits for space in the outbox.

They are accepted first in, first out, except that later events pass those with `may_be_passed`.
So at most two can be next. Only those are checked, which keeps the cost of a burst linear.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable

from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.peer.delivery.room import Room
from srpnode.peer.waiting import Waiters


class Blocked:
    def __init__(self, has_space: Callable[[Entry], bool], progress: Callable[[], int]) -> None:
        self._has_space = has_space
        self._progress = progress
        self._all: OrderedDict[Entry, Waiters] = OrderedDict()
        self._unpassable: OrderedDict[Entry, Waiters] = OrderedDict()
        self._by_room: dict[Room, set[Waiters]] = {}

    async def wait(self, room: Room, entry: Entry, timeout_s: float | None) -> bool:
        """Also ends with the room. Returns False after a whole timeout without progress."""
        if not self._all and self._has_space(entry):
            return True
        caller = Waiters()
        self._all[entry] = caller
        if not entry.may_be_passed:
            self._unpassable[entry] = caller
        of_room = self._by_room.setdefault(room, set())
        of_room.add(caller)

        def is_over() -> bool:
            return room.is_closed or (entry in self._next() and self._has_space(entry))

        try:
            return await caller.wait(is_over, timeout_s, self._progress)
        finally:
            del self._all[entry]
            self._unpassable.pop(entry, None)
            of_room.remove(caller)
            if not of_room:
                self._by_room.pop(room, None)
            self._check_next()

    def check(self) -> None:
        """There may be space now, or a room may have ended."""
        if not self._all:
            return
        self._check_next()
        for room in [each for each in self._by_room if each.is_closed]:
            for caller in self._by_room.pop(room):
                caller.check()

    def _check_next(self) -> None:
        for entry in self._next():
            self._all[entry].check()

    def _next(self) -> list[Entry]:
        return [next(iter(queue)) for queue in (self._all, self._unpassable) if queue]
