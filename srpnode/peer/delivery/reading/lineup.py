"""Puts the packets of a catch-up into the order in which the node has got them.

lineup.js is its twin, and tests/policy/visits.json holds both to the same rules. Without it, a live
event would overtake the missed ones, and a packet that the line has lost would follow later ones.

    PASSING --wait()--> WAITING --the last page, release(), or the last tick--> PASSING

Invariants:
  - A packet waits until a finished page lists it. The rest leave at the end, in order of arrival.
  - At most WAITING_MAX packets wait. Beyond that, the oldest one leaves early, and none is dropped.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable
from typing import Generic, TypeVar

WAITING_MAX = 8192

T = TypeVar("T")


class Lineup(Generic[T]):
    """Each call returns the packets to deliver now. No I/O.

    count_early    is called for each packet that leaves at the limit
    """

    def __init__(self, count_early: Callable[[], None]) -> None:
        self._count_early = count_early
        self._ticks_left = 0
        self._count = 0
        self._waiting: OrderedDict[bytes, list[T]] = OrderedDict()  # anybody can send a twin

    @property
    def is_waiting(self) -> bool:
        return self._ticks_left > 0

    def wait(self, ticks: int) -> None:
        self._ticks_left = max(self._ticks_left, ticks)

    def add(self, short_id: bytes, packet: T) -> list[T]:
        if not self.is_waiting:
            return [packet]
        self._waiting.setdefault(short_id, []).append(packet)
        self._count += 1
        if self._count <= WAITING_MAX:
            return []
        self._count_early()
        return self._take([next(iter(self._waiting))])

    def finish_page(self, short_ids: Iterable[bytes], has_more: bool) -> list[T]:
        listed = self._take(short_ids)
        return listed if has_more else listed + self.release()

    def tick(self) -> list[T]:
        self._ticks_left -= 1
        return [] if self.is_waiting else self.release()

    def release(self) -> list[T]:
        self._ticks_left = 0
        return self._take(list(self._waiting))

    def _take(self, short_ids: Iterable[bytes]) -> list[T]:
        packets = [packet for each in short_ids for packet in self._waiting.pop(each, ())]
        self._count -= len(packets)
        return packets
