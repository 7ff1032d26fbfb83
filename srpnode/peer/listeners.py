"""Hands events to the application's callbacks and iterators, each through a bounded queue."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from hashlib import sha256
from typing import Any
from weakref import WeakSet

from srpnode.peer.clock import monotonic
from srpnode.peer.errors import Undelivered
from srpnode.peer.jobs import Job, Jobs, Receipt, current_job, is_deliberate_exit
from srpnode.peer.message import Message

EVENTS_MAX = 1024  # waiting events of one iterator
RESERVE = 16_384  # more of them, rather than dropping a message that was acknowledged
BYTES_MAX = 64_000_000  # waiting for one iterator or callback; an iterator's reserve doubles it
ABANDONED_S = 10.0  # a full iterator that is not read for so long stops slowing senders down
TASKS_MAX = 256  # running coroutines of one callback for messages
CALLS_MAX = 16_384  # messages that wait for one callback, before senders are slowed down
STUCK_S = 10.0
RETRY_S, RETRY_MAX_S = 1.0, 30.0  # of a failed callback in an ordered room
NAMES_MIN = 64  # event names before those of discarded iterators are removed
OWN_EVENTS = (
    *("#ready", "#offline", "#error", "#undelivered", "#join", "#leave", "#path", "#message"),
    *("#stream", "#history", "#synced", "#unsynced", "#gap", "#warning"),
)

Callback = Callable[[Any], Awaitable[Any] | object]

log = logging.getLogger("srpnode")


class Runner:
    """Calls the application for all listeners of one Network, and reports its exceptions."""

    def __init__(self) -> None:
        self.tasks: set[asyncio.Task[Any]] = set()
        self.dropped = 0  # events that slow iterators lost
        self.waiting = 0  # messages whose callback has not started
        self.jobs = Jobs()
        self.closing = asyncio.Event()
        self.is_stopped = False

    def call(
        self, callback: Callback, value: Any, job: Job | None = None
    ) -> asyncio.Task[Any] | None:
        """Returns the task if the callback is a coroutine."""
        try:
            result = callback(value)
        except (Exception, asyncio.CancelledError) as error:  # it may read a cancelled future
            _report(error)
            return None
        except SystemExit as error:
            if job and is_deliberate_exit(error):
                job.finish()
            raise
        if result is None or not inspect.iscoroutine(result):
            return None
        context = contextvars.copy_context()
        context.run(current_job.set, job)
        work = self._sign_after(result, job) if job and job.receipt else result
        task = asyncio.get_running_loop().create_task(work, context=context)
        if work is not result:  # it may be cancelled before it has started
            task.add_done_callback(lambda _: result.close())
        self.tasks.add(task)
        task.add_done_callback(self._on_done)
        return task

    def count_dropped(self, event: str, count: int) -> None:
        if count and not self.dropped:
            log.warning("an iterator over %r is full and drops events: read it faster", event)
        self.dropped += count

    def postpones(self, receipt: Receipt | None) -> bool:
        """Whether an event is left for the next start."""
        return receipt is not None and receipt.is_durable and self.closing.is_set()

    def stop(self) -> None:
        """Starts no more waiting calls."""
        if not self.is_stopped:
            if count := self.waiting + len(self.jobs.running()):
                log.warning("closed with %d unfinished message(s): give close() more time", count)
            self.jobs.settle()
        self.is_stopped = True

    async def _sign_after(self, call: Coroutine[Any, Any, Any], job: Job) -> None:
        """A done callback would run only after other calls, one of which may crash the process."""
        try:
            await call
        except Exception:
            if not self.closing.is_set():  # else its database may just have closed first
                job.finish()
            raise
        except SystemExit as error:
            if is_deliberate_exit(error):
                job.finish()
            raise
        job.finish()

    def _on_done(self, task: asyncio.Task[Any]) -> None:
        self.tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            _report(error)


class Queue:
    """Waiting events with their receipts."""

    def __init__(self) -> None:
        self.items: deque[tuple[Any, Receipt | None]] = deque()
        self.bytes = 0

    def push(self, value: Any, receipt: Receipt | None) -> None:
        self.items.append((value, receipt))
        self.bytes += _size(value)

    def pop(self) -> tuple[Any, Receipt | None]:
        self.bytes -= _size(self.items[0][0])
        return self.items.popleft()

    def has_reached(self, count: int, size: int) -> bool:
        return len(self.items) >= count or self.bytes >= size


class CallQueue(Queue):
    """The calls of one callback. While it is busy they wait here, so other events can pass."""

    def __init__(self, event: str, callback: Callback, runner: Runner) -> None:
        super().__init__()
        self.callback = callback
        self._event, self._runner = event, runner
        self._running = 0
        self._watchdog: asyncio.TimerHandle | None = None

    @property
    def is_full(self) -> bool:
        return self.has_reached(CALLS_MAX, BYTES_MAX)

    def put(self, value: Any, receipt: Receipt | None) -> None:
        if not isinstance(value, Message):  # a callback for #join may run as long as its peer stays
            self._runner.call(self.callback, value)
        elif self.items or self._running >= TASKS_MAX or self._runner.is_stopped:
            self.push(value, receipt)
            self._runner.waiting += 1
            self._start_calls()
        else:
            self._start_call(value, receipt)

    def _start_call(self, message: Message, receipt: Receipt | None) -> None:
        if self._runner.postpones(receipt):
            return
        job = Job(None, receipt)
        callback = self._insist if receipt and receipt.is_ordered else self.callback
        job.task = self._runner.call(callback, message, job)
        if job.task:
            self._running += 1
            self._runner.jobs.add(job)
            job.task.add_done_callback(partial(self._on_done, job))
        else:
            job.finish()

    async def _insist(self, message: Message) -> None:
        """Calls until the callback succeeds, because skipping the event would break the order."""
        pause_s, closing = RETRY_S, self._runner.closing
        while True:
            try:
                if inspect.isawaitable(result := self.callback(message)):
                    await result
                return
            except Exception:
                log.exception("the callback for %r failed, and is called again", self._event)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await closing.wait()
            if closing.is_set():
                raise asyncio.CancelledError
            pause_s = min(2 * pause_s, RETRY_MAX_S)

    def _start_calls(self) -> None:
        while self.items and self._running < TASKS_MAX and not self._runner.is_stopped:
            self._runner.waiting -= 1
            self._start_call(*self.pop())
        if self.items and not self._watchdog and not self._runner.is_stopped:
            self._watchdog = asyncio.get_running_loop().call_later(STUCK_S, self._warn)

    def _on_done(self, job: Job, _: object) -> None:
        self._runner.jobs.end(job, is_finished=False)
        self._running -= 1
        if self._watchdog:
            self._watchdog.cancel()
            self._watchdog = None
        self._start_calls()

    def _warn(self) -> None:
        text = "none of %d callbacks for %r has ended for %g s, and more wait: give them a timeout"
        log.warning(text, self._running, self._event, STUCK_S)


class ReadQueue(Queue):
    """The events of one iterator."""

    def __init__(self, runner: Runner, is_closed: bool) -> None:
        super().__init__()
        self._runner = runner
        self._changed = asyncio.Event()
        self._is_closed = is_closed
        self._active_s = monotonic()  # when it was last read or empty

    @property
    def is_full(self) -> bool:
        return self.has_reached(EVENTS_MAX, BYTES_MAX)

    @property
    def is_behind(self) -> bool:
        """Whether it is full and still being read."""
        return self.is_full and monotonic() - self._active_s < ABANDONED_S

    def read(self) -> Coroutine[Any, Any, Any]:
        """Raises StopAsyncIteration after the last event.

        It is no coroutine function, so it sees the loop's task even under wait_for().
        """
        return self._read(self._runner.jobs.ask(self))

    async def read_last(self) -> Any:
        """Like read(), but the event is finished at once."""
        return await self._read(None)

    async def _read(self, job: Job | None) -> Any:
        runner = self._runner
        while True:
            while not self.items:
                if self._is_closed:
                    raise StopAsyncIteration
                self._changed.clear()
                await self._changed.wait()
            self._active_s = monotonic()
            value, receipt = self.pop()
            if not runner.postpones(receipt) or not job or runner.jobs.is_closer(job.task):
                break
        if receipt and job:
            job.receipt = receipt
            runner.jobs.add(job)
        elif receipt:
            receipt.sign()
        return value

    def put(self, value: Any, receipt: Receipt | None, is_lossless: bool) -> int:
        """Returns how many events were dropped. is_lossless: no waiting message may be one."""
        keeps_all = is_lossless and isinstance(value, Message)
        if keeps_all and value.peer_id and self._is_used_up():
            return 1
        if not self.items:
            self._active_s = monotonic()
        dropped = 0
        while self.is_full and not keeps_all and not self._may_use_reserve():
            self.pop()
            dropped += 1
        self.push(value, receipt)
        self._changed.set()
        return dropped

    def close(self) -> None:
        self._is_closed = True
        self._changed.set()

    def _may_use_reserve(self) -> bool:
        oldest = self.items[0][0]
        is_acknowledged = isinstance(oldest, Message) and bool(oldest.peer_id and oldest.author)
        return is_acknowledged and self.is_behind and not self._is_used_up()

    def _is_used_up(self) -> bool:
        return self.has_reached(EVENTS_MAX + RESERVE, 2 * BYTES_MAX)


class Listeners:
    """The callbacks and iterators of a network, room or peer, by event name."""

    def __init__(self, runner: Runner) -> None:
        self.is_closed = False
        self.is_lossless = False  # publishes wait while is_full(), so iterators drop none
        self.retained: dict[str, Any] = {}  # events that a new callback gets at once
        self._runner = runner
        self._callbacks: dict[str, list[CallQueue]] = {}
        self._iterators: dict[str, WeakSet[ReadQueue]] = {}
        self._names: dict[bytes, str] = {}  # by the hash that travels
        self._sweep_at = NAMES_MIN

    def add_callback(self, event: str, callback: Callback) -> None:
        self._learn_name(event)
        self._callbacks.setdefault(event, []).append(CallQueue(event, callback, self._runner))
        if event in self.retained:
            self._runner.call(callback, self.retained[event])

    def remove_callback(self, event: str, callback: Callback) -> None:
        queues = self._callbacks.get(event, [])
        if found := next((each for each in queues if each.callback == callback), None):
            queues.remove(found)
            self._forget_if_unused(event)

    def add_iterator(self, event: str) -> ReadQueue:
        """The queue collects events while it is referenced."""
        if len(self._iterators) >= self._sweep_at:
            for name in tuple(self._iterators):
                self._forget_if_unused(name)
            self._sweep_at = NAMES_MIN + 2 * len(self._iterators)
        self._learn_name(event)
        queue = ReadQueue(self._runner, self.is_closed)
        self._iterators.setdefault(event, WeakSet()).add(queue)
        return queue

    def has_listener(self, event: str) -> bool:
        return bool(self._callbacks.get(event) or self._iterators.get(event))

    def has_message_listener(self) -> bool:
        return any(map(self.has_listener, ("#message", *self._names.values())))

    def is_busy(self, event_id: bytes) -> bool:
        """Whether a callback has no room for one more such message."""
        names = self._names_for(event_id)
        return any(queue.is_full for name in names for queue in self._callbacks.get(name, ()))

    def is_behind(self, event_id: bytes) -> bool:
        """Like is_busy(), but also for iterators that are still being read."""
        if self._runner.waiting and self.is_busy(event_id):
            return True
        return bool(self._iterators) and any(each.is_behind for each in self._readers(event_id))

    def is_full(self, event_id: bytes) -> bool:
        """Like is_behind(), but in a lossless room no iterator counts as abandoned."""
        if not self.is_lossless or not self._iterators:
            return self.is_behind(event_id)
        return self.is_busy(event_id) or any(each.is_full for each in self._readers(event_id))

    def name_of(self, event_id: bytes) -> str:
        return self._names.get(event_id, "")

    def hand_out_message(self, message: Message, receipt: Receipt | None = None) -> None:
        """Hands a message to the listeners of its name."""
        name = self._names.get(message.event_id)
        if name is not None:
            message.event = name
            self.hand_out(name, message, receipt)

    def hand_out(self, event: str, value: Any, receipt: Receipt | None = None) -> None:
        if event in self._iterators:
            for iterator in tuple(self._iterators[event]):
                if receipt:
                    receipt.listeners += 1
                self._runner.count_dropped(event, iterator.put(value, receipt, self.is_lossless))
        if event in self._callbacks:
            for calls in tuple(self._callbacks[event]):
                if receipt:
                    receipt.listeners += 1
                calls.put(value, receipt)

    def close(self) -> None:
        """Ends all iterators after their waiting events."""
        self.is_closed = True
        for iterators in self._iterators.values():
            for iterator in tuple(iterators):
                iterator.close()

    def _learn_name(self, event: str) -> None:
        if not event.startswith("#"):  # nobody else can emit these
            self._names[sha256(event.encode()).digest()] = event
        elif event not in OWN_EVENTS:
            log.warning("there is no event %r: use %s", event, ", ".join(OWN_EVENTS))

    def _forget_if_unused(self, event: str) -> None:
        if not self.has_listener(event):
            self._callbacks.pop(event, None)
            self._iterators.pop(event, None)
            self._names.pop(sha256(event.encode()).digest(), None)

    def _names_for(self, event_id: bytes) -> tuple[str, str]:
        return self.name_of(event_id), "#message"

    def _readers(self, event_id: bytes) -> list[ReadQueue]:
        names = self._names_for(event_id)
        return [queue for name in names for queue in self._iterators.get(name, ())]


def _size(value: Any) -> int:
    payload = value.value if isinstance(value, Undelivered) else value
    return len(payload) if isinstance(payload, bytes) else 0


def _report(error: BaseException) -> None:
    context = {"message": "an event's callback failed", "exception": error}
    asyncio.get_running_loop().call_exception_handler(context)
