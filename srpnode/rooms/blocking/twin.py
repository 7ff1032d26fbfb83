"""The asyncio object behind a blocking one, which each forked child makes anew."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

from srpnode.peer.errors import ClosedError
from srpnode.rooms.blocking import background

T = TypeVar("T")


class Twin(Generic[T]):
    """`made` is None until get() has succeeded in this process."""

    def __init__(self, make: Callable[[], Awaitable[T]]) -> None:
        self.made: T | None = None
        self.is_closed = False
        self._make = make
        self._making = asyncio.Lock()

    async def get(self) -> T:
        async with self._making:
            if self.made is None:
                if self.is_closed:
                    raise ClosedError("this room or client is closed: join it again")
                self.made = await self._make()
            return self.made

    async def retire(self) -> T | None:
        """Returns the object to close, if this process has one. No further one is made."""
        self.is_closed = True
        async with self._making:
            return self.made

    def leave_to_parent(self) -> None:
        background.keep_forever((self.made, self._making))
        self.made = None
        self._making = asyncio.Lock()
