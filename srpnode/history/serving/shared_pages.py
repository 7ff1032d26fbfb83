"""Lets readers share the pages that they filter, so that a room is read once for all its names.

A page is shared only among readers that have found the same bounds, so it is never stale.
"""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from srpnode.history.engine import Bounds, Room
from srpnode.history.serving.pages import Page

PAGES_MAX = 16  # of all rooms, about 4 MB; a reader that misses its page reads the engine

Key = tuple[Room, Bounds, str | None, int]  # with the cursor, and the most records in the page


class SharedPages:
    """The newest pages, until the owner calls clear()."""

    def __init__(self) -> None:
        self._reads: dict[Key, asyncio.Task[Page]] = {}  # oldest first

    async def get(self, key: Key, read: Callable[[], Coroutine[Any, Any, Page]]) -> Page:
        task = self._reads.get(key) or self._start(key, read())
        if not task.done():
            await asyncio.wait([task])  # a reader that is cancelled leaves the read to the others
        return task.result()

    def clear(self) -> None:
        self._reads.clear()

    def _start(self, key: Key, read: Coroutine[Any, Any, Page]) -> asyncio.Task[Page]:
        if len(self._reads) == PAGES_MAX:
            del self._reads[next(iter(self._reads))]
        task = self._reads[key] = asyncio.create_task(read)
        task.add_done_callback(partial(self._forget_unless_whole, key))
        return task

    def _forget_unless_whole(self, key: Key, task: asyncio.Task[Page]) -> None:
        """The next reader must see for itself whether an error or a loss still holds."""
        if task.cancelled() or task.exception() or task.result().shows_loss:
            self._reads.pop(key, None)
