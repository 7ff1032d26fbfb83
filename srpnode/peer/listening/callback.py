"""Runs the callbacks of the application. Messages wait while a callback is busy."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import inspect
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

from srpnode.peer.listening.backlog import Backlog
from srpnode.peer.listening.jobs import (
    USE_CONSUME,
    Job,
    Jobs,
    Outcome,
    Receipt,
    Task,
    current_job,
    report_error,
)
from srpnode.peer.message import Message
from srpnode.peer.tasks import forget_cancellations

TASKS_MAX = 256  # running coroutines of one callback for messages, as long as some of them end
STALL_S = 1.0  # without any end, the limit doubles; so does this time
STALLED_TASKS_MAX = 65_536
STALLED_BYTES_MAX = 256_000_000  # of running messages, beyond which the limit stops growing
CALLS_MAX = 16_384  # messages that wait for one callback, before senders are slowed down
BYTES_MAX = 64_000_000  # of those messages
RETRY_S = 1.0  # before a failed callback of an ordered room is called again
RETRY_MAX_S = 30.0
FAILED = "an event's callback failed"

Callback = Callable[[Any], Awaitable[Any] | object]

logger = logging.getLogger("srpnode")


class Runner:
    """What all listeners of one Network share.

    dropped    events that slow iterators lost
    passed     events that were passed, see jobs.py
    abandoned  events that waited for a loop which was left while close() waited
    waiting    messages whose callback has not started
    """

    def __init__(self) -> None:
        self.tasks: set[Task] = set()
        self.dropped = 0
        self.passed = 0
        self.abandoned = 0
        self.waiting = 0
        self.jobs = Jobs()
        self.closing = asyncio.Event()
        self.is_stopped = False
        self.loop: asyncio.AbstractEventLoop | None = None
        self.deferred: deque[Callable[[], None]] = deque()

    def call(self, callback: Callback, value: Any) -> None:
        """Calls back for a built-in event, which is no job."""
        try:
            result = callback(value)
        except (Exception, asyncio.CancelledError) as error:  # it may read a cancelled future
            report_error(FAILED, error)
            return
        if inspect.iscoroutine(result):
            self.start_task(result, None)

    def start_task(self, work: Coroutine[Any, Any, Any], job: Job | None) -> Task:
        context = contextvars.copy_context()
        context.run(current_job.set, job)
        task = asyncio.get_running_loop().create_task(work, context=context)
        self.tasks.add(task)
        task.add_done_callback(self._on_done)
        return task

    def defer(self, action: Callable[[], None]) -> None:
        """For finalizers, which can run in any thread and between any two statements."""
        self.deferred.append(action)
        if self.loop:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self.loop.call_soon_threadsafe(self.run_deferred)

    def run_deferred(self) -> None:
        """Called before any step that must see which loops have been left."""
        while self.deferred and self._is_in_loop():
            self.deferred.popleft()()

    def _is_in_loop(self) -> bool:
        try:
            return asyncio.get_running_loop() is self.loop
        except RuntimeError:
            return False

    def count_dropped(self, event: str, count: int) -> None:
        if count and not self.dropped:
            logger.warning("an iterator over %r is full and drops events: read it faster", event)
        self.dropped += count

    def _on_done(self, task: Task) -> None:
        self.tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            report_error(FAILED, error)


class CallQueue(Backlog):
    """The calls of one callback. While it is busy they wait here, so other events can pass.

    The running calls may wait for a later event, as in a batch. The limit on them therefore grows
    while none of them ends, and returns to TASKS_MAX when the callback is idle.
    """

    def __init__(self, event: str, callback: Callback, runner: Runner) -> None:
        super().__init__()
        self.callback = callback
        self._event = event
        self._runner = runner
        self._running = 0
        self._running_bytes = 0
        self._limit = TASKS_MAX
        self._watchdog: asyncio.TimerHandle | None = None

    @property
    def label(self) -> str:
        name = getattr(self.callback, "__qualname__", None) or repr(self.callback)
        return f"the callback {name} for {self._event!r}"

    @property
    def is_full(self) -> bool:
        return self.has_reached(CALLS_MAX, BYTES_MAX)

    def put(self, value: Any, receipt: Receipt | None) -> None:
        if not isinstance(value, Message):  # a callback for #join may run as long as its peer stays
            self._runner.call(self.callback, value)
        elif self.items or self._running >= self._limit or self._runner.is_stopped:
            self.push(value, receipt)
            self._runner.waiting += 1
            self._start_calls()
        else:
            self._start_call(value, receipt)

    def inherit(self, backlog: Backlog) -> None:
        """Takes the events that an earlier listener has left."""
        self._runner.waiting += backlog.size
        self.take_over(backlog)
        asyncio.get_running_loop().call_soon(self._start_calls)

    def report_doubt(self, receipt: Receipt) -> None:
        """The outcome of a callback is never in doubt."""

    def _start_calls(self) -> None:
        while self.items and self._running < self._limit and not self._runner.is_stopped:
            self._runner.waiting -= 1
            self._start_call(*self.pop())
        if self.items and not self._watchdog and not self._runner.is_stopped:
            stall_s = STALL_S * self._limit / TASKS_MAX
            self._watchdog = asyncio.get_running_loop().call_later(stall_s, self._raise_limit)

    def _start_call(self, message: Message, receipt: Receipt | None) -> None:
        if receipt and self._runner.jobs.withholds(receipt):
            receipt.settle(Outcome.INTERRUPTED)
            return
        try:
            if receipt and receipt.is_ordered:
                result: object = self._insist(message, receipt)
            else:
                result = self.callback(message)
        except (Exception, asyncio.CancelledError) as error:  # it may read a cancelled future
            self._fail(Job(self, receipt), error)
            return
        except BaseException as error:
            self._runner.jobs.end_by_error(Job(self, receipt), error)
            raise
        if result is not None and inspect.iscoroutine(result):
            self._start_task(result, Job(self, receipt), len(message))
        elif receipt:
            _note_result(receipt, result)
            receipt.settle(Outcome.SUCCEEDED)

    def _start_task(self, call: Coroutine[Any, Any, Any], job: Job, size_bytes: int) -> None:
        self._running += 1
        self._running_bytes += size_bytes
        self._runner.jobs.add_callback(job)
        job.task = self._runner.start_task(self._run(call, job), job)
        job.task.add_done_callback(partial(self._on_done, call, job, size_bytes))

    async def _run(self, call: Coroutine[Any, Any, Any], job: Job) -> None:
        """A done callback would end the job only after other calls, which may crash the process."""
        try:
            result = await call
        except Exception as error:
            self._fail(job, error)
        except BaseException as error:
            self._runner.jobs.end_by_error(job, error)
            raise
        else:
            _note_result(job.receipt, result)
            self._runner.jobs.closers.confirm(job)
            self._runner.jobs.end(job, Outcome.SUCCEEDED)

    def _fail(self, job: Job, error: BaseException) -> None:
        jobs = self._runner.jobs
        is_passed = job.receipt and job.receipt.has_log and not jobs.is_closing
        advice = f", and the event is passed. {USE_CONSUME}" if is_passed else ""
        report_error(FAILED, error, job.receipt, advice)
        if jobs.is_closing:
            jobs.end_by_error(job, error)
            return
        if job.receipt:
            self._runner.passed += 1
        jobs.end(job, Outcome.PASSED)

    def _on_done(self, call: Coroutine[Any, Any, Any], job: Job, size_bytes: int, _: Task) -> None:
        call.close()  # its task may have been cancelled before it started
        self._running -= 1
        self._running_bytes -= size_bytes
        if self._watchdog:
            self._watchdog.cancel()
            self._watchdog = None
        if not self._running and not self.items:
            self._limit = TASKS_MAX
        self._start_calls()
        self._runner.jobs.remove_callback(job)

    def _raise_limit(self) -> None:
        if self._limit >= STALLED_TASKS_MAX or self._running_bytes >= STALLED_BYTES_MAX:
            text = "none of %d callbacks for %r ends, and more wait: give them a timeout"
            logger.warning(text, self._running, self._event)
            return
        self._watchdog = None
        self._limit *= 2
        self._start_calls()

    async def _insist(self, message: Message, receipt: Receipt) -> None:
        """Calls until the callback succeeds, because skipping the event would break the order."""
        pause_s = RETRY_S
        closing = self._runner.closing
        while not receipt.is_erased:
            try:
                if inspect.isawaitable(result := self.callback(message)):
                    result = await result
                _note_result(receipt, result)
                return
            except Exception as error:
                if job := current_job.get():
                    self._runner.jobs.retract(job, error)
                logger.exception("the callback for %r failed, and is called again", self._event)
                receipt.has_failed = True
            await forget_cancellations()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await closing.wait()
            if closing.is_set():
                raise asyncio.CancelledError
            pause_s = min(2 * pause_s, RETRY_MAX_S)


def _note_result(receipt: Receipt | None, result: object) -> None:
    if result is None or not receipt or _has_started(result):
        return
    if inspect.isawaitable(result) or isinstance(result, concurrent.futures.Future):
        receipt.work += (result,)


def _has_started(result: object) -> bool:
    """A coroutine can be awaited only once. Other awaitables do not tell whether they were."""
    return inspect.iscoroutine(result) and inspect.getcoroutinestate(result) != inspect.CORO_CREATED
