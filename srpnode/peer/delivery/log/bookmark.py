"""How far a room's log has been read, and how far the application has received it."""

from __future__ import annotations

import asyncio
import weakref
from collections import OrderedDict, deque
from collections.abc import Callable
from typing import NamedTuple

from srpnode.peer.delivery.log.ledger import Ledger
from srpnode.peer.delivery.state import State
from srpnode.peer.wire.history import Trace

LEAD_MAX = 32_768  # records read beyond the saved cursor; the state folder must know their IDs
SAVE_S = 0.05

Release = Callable[[], None]


class Hold(NamedTuple):
    cursor: str | None
    noted: int
    release: weakref.ref[Release]


class Bookmark:
    """Saves the cursor up to which the application has every event, with the ledger up to there.

    cursor      of the last record read
    horizon_s   `latest` has left out the events up to this time
    """

    def __init__(self, subcluster_id: bytes, state: State | None) -> None:
        self.cursor, self.horizon_s = state.bookmark(subcluster_id) if state else (None, 0.0)
        self.ledger = Ledger(*state.ledger(subcluster_id)) if state else Ledger()
        self._subcluster_id, self._state = subcluster_id, state
        self._holds: OrderedDict[object, Hold] = OrderedDict()
        self._unsaved: deque[tuple[Trace, Trace | None]] = deque()  # each with the floor it raised
        self._noted = 0
        self._timer: asyncio.TimerHandle | None = None

    def hold(self) -> Release:
        """Keeps the saved cursor from passing the present one until the result is called."""
        key = object()

        def release() -> None:
            if self._holds.pop(key, None):
                self._save_soon()

        if self._state:
            self._holds[key] = Hold(self.cursor, self._noted, weakref.ref(release))
        return release

    def allow_more(self) -> bool:
        """At the limit, the events of discarded iterators count as read."""
        if max(len(self._unsaved), len(self._holds)) < LEAD_MAX:
            return True
        while self._holds and not next(iter(self._holds.values())).release():
            self._holds.popitem(last=False)
            self._save_soon()
        return False

    def note(self, trace: Trace) -> None:
        floor = self.ledger.add(trace)
        if self._state:
            self._unsaved.append((trace, floor))
            self._noted += 1

    def advance(self, cursor: str) -> None:
        self.cursor = cursor
        self._save_soon()

    def close(self) -> None:
        if self._timer:
            self._timer.cancel()
            self._save()
        self._state = None

    def _save_soon(self) -> None:
        """A crash meanwhile repeats nothing, because each delivery is saved at once."""
        if self._state and not self._timer:
            self._timer = asyncio.get_running_loop().call_later(SAVE_S, self._save)

    def _save(self) -> None:
        assert self._state is not None
        self._timer = None
        oldest = next(iter(self._holds.values()), None)
        cursor, held = (oldest.cursor, self._noted - oldest.noted) if oldest else (self.cursor, 0)
        notes = [self._unsaved.popleft() for _ in range(len(self._unsaved) - held)]
        recent, floors = [trace for trace, _ in notes], [floor for _, floor in notes if floor]
        self._state.note_bookmark(self._subcluster_id, (cursor, self.horizon_s), recent, floors)
