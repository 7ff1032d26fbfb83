"""Lets the unfinished work of a closing peer end: callbacks, byte streams, and then events."""

import asyncio
import contextlib

from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.publisher import Publisher
from srpnode.peer.delivery.rooms import Rooms
from srpnode.peer.streams import Streams


class Closing:
    """Only waits. The Network then stops its parts, which report what is left."""

    def __init__(
        self, context: Context, rooms: Rooms, publisher: Publisher, streams: Streams
    ) -> None:
        self._context, self._rooms = context, rooms
        self._publisher, self._streams = publisher, streams

    def remaining(self) -> tuple[int, ...]:
        """Changes with each confirmation, and is empty when nothing is left to send."""
        count = self._rooms.queued_bytes() + self._publisher.unsent
        return (count, *self._publisher.progress) if count else ()

    async def wind_down(self, timeout_s: float | None) -> None:
        """The time that byte streams take is not deducted from the timeout."""
        loop, runner = asyncio.get_running_loop(), self._context.runner

        def left_s() -> float | None:
            return None if timeout_s is None else max(0.0, started_s + timeout_s - loop.time())

        started_s = loop.time()
        runner.closing.set()
        self._rooms.stop_reading()
        await runner.jobs.wait(timeout_s)  # they may still need their members
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(left_s()):
                await self._publisher.wait_for_members()
        streams_s = loop.time()
        await self._streams.close(left_s())  # our goodbye would end the members' streams
        started_s += loop.time() - streams_s
        self._publisher.wind_down(left_s())
        self._rooms.wind_down()
        while runner.jobs.running() and left_s() != 0:  # calls that were still waiting
            await runner.jobs.wait(left_s())
        await self._context.waiters.drain(self.remaining, left_s())
