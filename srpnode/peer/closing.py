"""Closes a peer: lets its listeners and its unconfirmed events end, and then stops them.

    OPEN --close()--> LISTENING --> FLUSHING --> STOPPED

    LISTENING  Rooms stop reading history, and the state is saved. Listeners work through the events
               that wait for them, and can still emit and reach their members.
    FLUSHING   Byte streams end. Members get a goodbye once they have all our messages. Listeners
               for messages that came meanwhile end, and the outbox drains.
    STOPPED    No callback starts, and the state closes. Running callbacks are cancelled and
               awaited, except the task that is in close(). A loop's task is never cancelled.

With a state folder, unfinished events of the log come again at the next start, and unconfirmed
events are sent then. Without one, each unconfirmed event causes #undelivered; if nobody listens,
Network.close() raises.

Invariants:
  - The outbox sends in every state before STOPPED, and each finished event is saved at once. A kill
    while close() waits for a listener therefore only repeats the unfinished events.
  - close() never waits for its caller, whose event is finished at STOPPED. If a listener calls it,
    or it is called while an exception is handled, no further event starts that would come again
    after a restart. See jobs.py.
  - One timeout covers listeners and events, so a listener that never ends uses all of it. The time
    that byte streams take is not deducted. Draining ends earlier after 5 s without progress.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Awaitable, Callable

from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.publishing.publisher import Publisher
from srpnode.peer.delivery.rooms import Rooms
from srpnode.peer.listening.jobs import Job
from srpnode.peer.streams import Streams

SLOW_S = 5.0  # for one event, before a warning names its listener

logger = logging.getLogger("srpnode")


class Closing:
    """Waits, and stops the listeners. The Wiring stops the other parts, which report the rest."""

    def __init__(
        self, context: Context, rooms: Rooms, publisher: Publisher, streams: Streams
    ) -> None:
        self._context = context
        self._runner = context.runner
        self._rooms = rooms
        self._publisher = publisher
        self._streams = streams
        self._timeout_s: float | None = None
        self._end_s = math.inf
        self._ignored: set[Job] = set()
        self._has_warned = False

    def remaining(self) -> tuple[int, ...]:
        """Changes with each confirmation, and is empty when nothing is left to send."""
        count = self._rooms.queued_bytes() + self._publisher.unsent
        return (count, *self._publisher.progress) if count else ()

    def note_caller(self, error: BaseException | None) -> None:
        """For each call of close(). error: the exception that the caller is handling"""
        self._runner.run_deferred()
        self._runner.jobs.note_closer(error)

    async def wind_down(self, timeout_s: float | None) -> None:
        loop = asyncio.get_running_loop()
        self._timeout_s = timeout_s
        if timeout_s is not None:
            self._end_s = loop.time() + timeout_s
        self._runner.closing.set()
        self._rooms.stop_reading()
        await asyncio.sleep(0)  # a loop whose task was just created asks for its first event
        running = set(self._runner.jobs.all())
        await self._wait_for_jobs(lambda job: job in running or _is_from_log(job))

        streams_s = loop.time()
        await self._streams.close(self._left_s())  # our goodbye would end the members' streams
        self._end_s += loop.time() - streams_s
        await self._wait_in_time(self._publisher.wait_for_members)
        self._publisher.wind_down(self._left_s())
        self._rooms.wind_down()
        await self._wait_for_jobs(lambda _: True)
        await self._context.waiters.drain(self.remaining, self._left_s())

    def stop_listeners(self) -> None:
        """Starts no further callback, and reports what the timeout has cut off."""
        runner = self._runner
        if runner.is_stopped:
            return
        runner.run_deferred()
        runner.is_stopped = True
        jobs = [job for job in runner.jobs.working() if job not in self._ignored]
        count = runner.abandoned + sum(1 for job in jobs if job.receipt or not job.is_loop)
        count += sum(source.size for source in {job.source for job in jobs})
        if count:
            text = "closed with %d unfinished event(s): give close() more time. %s"
            logger.warning(text, count, "Those from history come again at the next start")
        if jobs:
            runner.jobs.is_cut_off = True
        runner.jobs.stop()

    def _left_s(self) -> float | None:
        if self._timeout_s is None:
            return None
        return max(0.0, self._end_s - asyncio.get_running_loop().time())

    async def _wait_in_time(self, wait: Callable[[], Awaitable[None]]) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._left_s()):
                await wait()

    async def _wait_for_jobs(self, is_awaited: Callable[[Job], bool]) -> None:
        jobs = self._runner.jobs

        def is_pending(job: Job) -> bool:
            return job.is_working and job not in self._ignored and is_awaited(job)

        while (left_s := self._left_s()) != 0:
            before = [job for job in jobs.all() if is_pending(job)]
            wait_s = min(SLOW_S, left_s or SLOW_S)
            if await jobs.waiters.wait(lambda: not any(map(is_pending, jobs.each())), wait_s):
                return
            if wait_s == SLOW_S:
                still_there = set(jobs.each())
                self._note_slow([job for job in before if job in still_there and is_pending(job)])

    def _note_slow(self, jobs: list[Job]) -> None:
        for job in jobs:
            is_durable = job.receipt is not None and job.receipt.is_durable
            if job.is_bare and not is_durable:  # its caller may never ask again
                self._ignored.add(job)
            elif not self._has_warned:
                self._has_warned = True
                limit = "no" if self._timeout_s is None else f"a {self._timeout_s:g} s"
                text = "close() has waited %g s for %s, and has %s timeout: %s"
                logger.warning(text, SLOW_S, job.source.label, limit, "end it, or pass timeout_s")


def _is_from_log(job: Job) -> bool:
    """These jobs end, because reading has stopped. Gossip and direct messages may go on."""
    return job.receipt.has_log if job.receipt else job.is_loop
