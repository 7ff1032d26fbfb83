"""Lets the readers of a room share one certain read, which costs several replicated writes.

Invariants:
  - A caller gets only the result of a read that began after its call, so it is never stale.
  - A room has at most one read running, and one that waits for it.
"""

import asyncio
from collections.abc import Awaitable, Callable

from srpnode.history.engine import Bounds, Room


class SharedReads:
    def __init__(self, read: Callable[[Room], Awaitable[Bounds]]) -> None:
        self._read = read
        self._running: dict[Room, asyncio.Task[Bounds]] = {}
        self._waiting: dict[Room, asyncio.Task[Bounds]] = {}

    async def read(self, room: Room) -> Bounds:
        if room not in self._waiting:
            self._waiting[room] = asyncio.create_task(self._read_next(room))
            self._waiting[room].add_done_callback(_retrieve_error)
        task = self._waiting[room]
        await asyncio.wait([task])  # a caller that is cancelled leaves the read to the others
        return task.result()

    def close(self) -> None:
        for task in *self._waiting.values(), *self._running.values():
            task.cancel()

    async def _read_next(self, room: Room) -> Bounds:
        try:
            if room in self._running:
                await self._running[room]  # its failure is ours too, which saves a second timeout
        finally:
            task = self._waiting.pop(room)
        self._running[room] = task
        try:
            return await self._read(room)
        finally:
            del self._running[room]


def _retrieve_error(task: asyncio.Task[Bounds]) -> None:
    """Keeps asyncio from logging the error of a read whose callers have all gone."""
    if not task.cancelled():
        task.exception()
