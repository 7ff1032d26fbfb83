"""Recognises an event that the log repeats, at any age. No I/O.

It keeps the IDs of the newest records. For older ones it keeps each author's newest time and clock:
the floor. Only the log's order raises a floor, because gossip runs ahead of a reader's cursor.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable

from srpnode.peer.wire.history import Trace

RECENT_MAX = 32_768
FLOORS_MAX = 4096


class Ledger:
    def __init__(self, recent: Iterable[Trace] = (), floors: Iterable[Trace] = ()) -> None:
        self._recent = OrderedDict((trace.key, trace) for trace in recent)
        self._restored = set(self._recent)
        self._floors = OrderedDict((trace.author, trace) for trace in floors)

    def has(self, trace: Trace) -> bool:
        return trace.key in self._recent

    def has_since_start(self, trace: Trace) -> bool:
        return trace.key in self._recent and trace.key not in self._restored

    def is_below_floor(self, trace: Trace) -> bool:
        floor = self._floors.get(trace.author)
        return floor is not None and trace.sent_ms <= floor.sent_ms and trace.clock <= floor.clock

    def add(self, trace: Trace) -> Trace | None:
        """Returns the new floor of an author, if one was raised."""
        self._recent[trace.key] = trace
        if len(self._recent) <= RECENT_MAX:
            return None
        key, oldest = self._recent.popitem(last=False)
        self._restored.discard(key)
        if not oldest.author or self.is_below_floor(oldest):
            return None
        self._floors[oldest.author] = oldest
        self._floors.move_to_end(oldest.author)
        if len(self._floors) > FLOORS_MAX:
            self._floors.popitem(last=False)
        return oldest
