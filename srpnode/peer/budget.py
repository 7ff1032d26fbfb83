"""Limits the memory in which all rooms of one client remember past events. No I/O."""

from __future__ import annotations

from abc import ABC, abstractmethod
from operator import attrgetter


class Table(ABC):
    """Something that a room remembers, and that can forget its oldest entries."""

    size_bytes = 0
    pool: Pool | None = None

    @abstractmethod
    def shrink(self) -> None:
        """Forgets the oldest entries, and reports that with resize()."""

    def resize(self, change_bytes: int) -> None:
        self.size_bytes += change_bytes
        if self.pool:
            self.pool.charge(change_bytes)


class Pool:
    """The tables of one kind. When they exceed the limit together, the largest one shrinks."""

    def __init__(self, limit_bytes: int) -> None:
        self.used_bytes = 0
        self.evictions = 0
        self._limit_bytes = limit_bytes
        self._tables: set[Table] = set()

    def add(self, table: Table) -> None:
        self._tables.add(table)
        table.pool = self
        self.charge(table.size_bytes)

    def remove(self, table: Table) -> None:
        self._tables.remove(table)
        table.pool = None
        self.charge(-table.size_bytes)

    def charge(self, change_bytes: int) -> None:
        self.used_bytes += change_bytes
        while change_bytes > 0 and self.used_bytes > self._limit_bytes:
            self.evictions += 1
            max(self._tables, key=attrgetter("size_bytes")).shrink()


class Budget:
    """Separate pools keep large events from pushing out the IDs that prevent duplicates."""

    def __init__(self, memory_bytes: int) -> None:
        self.messages = Pool(memory_bytes // 2)
        self.ids = Pool(memory_bytes // 4)
        self.digests = Pool(memory_bytes // 4)

    def counters(self) -> dict[str, int]:
        pools = self.messages, self.ids, self.digests
        return {
            "memory_bytes": sum(pool.used_bytes for pool in pools),
            "memory_evictions": sum(pool.evictions for pool in pools),
        }
