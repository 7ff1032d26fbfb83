"""Knows which events the application is working on, and when it has finished with each.

A callback has finished when it returns or raises. A loop has finished when it asks for the next
event, or when its task closes the network or ends, unless an exception or a cancellation has
interrupted it.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
import traceback
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from srpnode.peer.waiting import Waiters

POLL_S = 0.02  # nothing reports that the task of a loop has ended
PARENT_S = 5.0  # for a job that has started close() in another task, and probably awaits it

Task = asyncio.Task[Any]


class Receipt:
    """Runs its actions when every listener has finished with one published event.

    is_durable    the event comes again after a restart unless it is finished
    is_ordered    the next event waits for this one, so a failed callback is called again
    """

    def __init__(self, is_durable: bool = False, is_ordered: bool = False) -> None:
        self.is_durable, self.is_ordered = is_durable, is_ordered
        self.actions: list[Callable[[], object]] = []
        self.listeners = 1  # the caller, until it has handed the event to all listeners

    def sign(self) -> None:
        self.listeners -= 1
        while self.actions and not self.listeners:
            self.actions.pop(0)()


@dataclass(eq=False, slots=True)
class Job:
    """One task's work on one event."""

    task: Task | None
    receipt: Receipt | None = None
    iterator: weakref.ref[Any] | None = None  # None for a callback
    cancellations: int = 0  # of the task, before this job

    def finish(self) -> None:
        receipt, self.receipt = self.receipt, None
        if receipt:
            receipt.sign()

    @property
    def is_running(self) -> bool:
        return self.task is not None and not self.task.done()

    @property
    def has_failed(self) -> bool:
        """A cancellation counts even if the task has caught it, as many do to shut down."""
        if not (task := self.task):
            return False
        # exception() would suppress asyncio's report of an exception that nobody retrieves.
        has_raised = task.done() and (task.cancelled() or task.get_stack(limit=1))
        return bool(has_raised) or task.cancelling() > self.cancellations


def is_deliberate_exit(error: BaseException | None) -> bool:
    """Whether this is sys.exit(0), except in a signal handler, which may interrupt any work."""
    if not isinstance(error, SystemExit) or error.code:
        return False
    handlers = {getattr(signal.getsignal(n), "__code__", None) for n in signal.valid_signals()}
    return handlers.isdisjoint(frame.f_code for frame, _ in traceback.walk_tb(error.__traceback__))


# Tasks inherit it, so close() can tell that a job has called it through gather() or wait_for().
current_job: ContextVar[Job | None] = ContextVar("srpnode job", default=None)


class Jobs:
    """The jobs of one Network."""

    def __init__(self) -> None:
        self._callbacks: set[Job] = set()
        self._loops: dict[tuple[weakref.ref[Any] | None, Task | None], Job] = {}
        self._closers: dict[Task | None, bool] = {}  # whether each closes without an exception
        self._parents: set[Job] = set()
        self._waiters = Waiters()

    def add(self, job: Job) -> None:
        if job.iterator:
            self._loops[job.iterator, job.task] = job
        else:
            self._callbacks.add(job)

    def end(self, job: Job, is_finished: bool) -> None:
        if job.iterator:
            del self._loops[job.iterator, job.task]
        else:
            self._callbacks.discard(job)
        if is_finished:
            job.finish()
        job.receipt = None
        self._waiters.check()

    def ask(self, iterator: object) -> Job:
        """The calling task wants an event, so it has finished the last one of this iterator."""
        task = asyncio.current_task()
        new = Job(task, None, weakref.ref(iterator), task.cancelling() if task else 0)
        current_job.set(new)
        if last := self._loops.get((new.iterator, new.task)):
            self.end(last, True)
            return new
        for job in tuple(self._loops.values()):
            is_replaced = job.iterator and job.iterator() in (None, iterator)
            if is_replaced and (job.task is new.task or not job.is_running):
                self.end(job, not job.has_failed)
        return new

    def note_closer(self, error: BaseException | None) -> None:
        """The calling task is in close(), perhaps because it handles this exception."""
        is_normal = error is None or is_deliberate_exit(error) or isinstance(error, GeneratorExit)
        self._closers[asyncio.current_task()] = is_normal
        if job := current_job.get():
            self._parents.add(job)

    def is_closer(self, task: Task | None) -> bool:
        return task in self._closers

    def running(self) -> list[Job]:
        """The jobs that close() can wait for."""
        loops = (job for job in self._loops.values() if job.is_running)
        return [job for job in (*self._callbacks, *loops) if job.task not in self._closers]

    async def wait(self, timeout_s: float | None) -> None:
        """Waits for the jobs that run now."""
        jobs, loop = self.running(), asyncio.get_running_loop()
        patience_s = loop.time() + PARENT_S

        def is_over() -> bool:
            if loop.time() > patience_s:
                for job in self._parents:
                    self._closers.setdefault(job.task, True)
            return set(jobs).isdisjoint(self.running())

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not await self._waiters.wait(is_over, POLL_S):
                    pass

    def settle(self) -> None:
        """Ends the jobs that wait for close(), and those of loops whose task has ended."""
        is_orderly = all(self._closers.values())
        for job in (*self._callbacks, *self._loops.values()):
            if job.task in self._closers or (job.iterator and not job.is_running):
                self.end(job, is_orderly and not job.has_failed)
