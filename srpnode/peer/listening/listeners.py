"""Hands events to the callbacks and iterators of a network, room or peer."""

from __future__ import annotations

import logging
from collections.abc import Callable
from hashlib import sha256
from typing import Any

from srpnode.peer.errors import HistoryError
from srpnode.peer.listening.backlog import Backlog
from srpnode.peer.listening.callback import Callback, CallQueue, Runner
from srpnode.peer.listening.iterator import ReadQueue
from srpnode.peer.listening.jobs import USE_CONSUME, Job, Outcome, Receipt
from srpnode.peer.listening.vacancies import PAUSE_S, RETURN_S, Vacancies
from srpnode.peer.message import Message

BLOCKING_S = 1.0  # for the event of a left loop, if other listeners of an ordered room wait for it
OWN_EVENTS = (
    "#ready",
    "#offline",
    "#error",
    "#undelivered",
    "#join",
    "#leave",
    "#path",
    "#message",
    "#stream",
    "#history",
    "#synced",
    "#unsynced",
    "#gap",
    "#warning",
)

logger = logging.getLogger("srpnode")


class Listeners:
    """The listeners by event name.

    is_lossless    the room has history. Publishes wait while is_full(), so iterators drop none
    retained       events that a new callback gets at once
    listened       the events that have a listener, so that a busy caller can skip the others
    on_added       gets the event of each new listener, and whether that is once()
    """

    def __init__(self, runner: Runner) -> None:
        self.runner = runner
        self.is_closed = False
        self.is_lossless = False
        self.is_ordered = False
        self.retained: dict[str, Any] = {}
        self.listened: set[str] = set()
        self.on_added: Callable[[str, bool], None] = lambda event, is_once: None
        self.vacancies = Vacancies(self._report_unclaimed, self._may_pass, self._forget_if_unused)
        self._callbacks: dict[str, list[CallQueue]] = {}
        self._iterators: dict[str, list[ReadQueue]] = {}
        self._names: dict[bytes, str] = {}  # by the hash that travels
        self._left: list[tuple[str, Job]] = []  # loops that were left with an event in hand
        self._has_logged_live_doubt = False

    # --- listeners come and go ---

    def add_callback(self, event: str, callback: Callback) -> None:
        calls = CallQueue(event, callback, self.runner)
        self._admit(event, calls)
        self._callbacks.setdefault(event, []).append(calls)
        self.listened.add(event)
        self.on_added(event, False)
        if event in self.retained:
            self.runner.call(callback, self.retained[event])

    def remove_callback(self, event: str, callback: Callback) -> None:
        """The events that already wait for the callback are still delivered."""
        queues = self._callbacks.get(event, [])
        found = next((each for each in queues if each.callback == callback), None)
        if found is None:
            return
        queues.remove(found)
        if self._has_vacancies_for(event) and self.vacancies.is_catching_up and not self.is_ordered:
            self.vacancies.add(event, Backlog(), is_dismissed=True)
        self._forget_if_unused(event)

    def add_iterator(self, event: str, is_once: bool = False) -> ReadQueue:
        """The queue collects events until remove_iterator()."""
        queue = ReadQueue(event, self.runner, self._report_doubt)
        queue.is_once = is_once
        self._admit(event, queue)
        self._iterators.setdefault(event, []).append(queue)
        self.listened.add(event)
        self.on_added(event, is_once)
        if self.is_closed:
            queue.close()
        return queue

    def remove_iterator(self, queue: ReadQueue) -> None:
        queues = self._iterators[queue.event]
        younger = queues[queues.index(queue) + 1 :]
        queues.remove(queue)
        # `events = room.events(…)` makes the new iterator before it discards the old one.
        heir = next((each for each in younger if not each.taken and not each.size), None)
        self._vacate(queue, heir)
        self._forget_if_unused(queue.event)

    def leave_loop(self, event: str, job: Job, is_cancelled: bool) -> None:
        """Takes the last job of a loop, or of a discarded iterator."""
        jobs = self.runner.jobs
        if is_cancelled:
            jobs.end(job, Outcome.INTERRUPTED)
        elif job.receipt and not job.is_left:
            is_blocking = self.is_ordered and any(name != event for name in self.listened_names())
            jobs.leave(job, BLOCKING_S if is_blocking else RETURN_S)
            self._left = [each for each in self._left if each[1].receipt]
            self._left.append((event, job))

    def _admit(self, event: str, queue: CallQueue | ReadQueue) -> None:
        """A new listener shows that the application has outlived the loop that it replaces."""
        self.runner.run_deferred()
        for name, job in tuple(self._left):
            if name == event or (self.is_ordered and _carries_messages(event)):
                self.runner.jobs.pass_left(job)
        vacancy = self.vacancies.claim(event)
        self._learn_name(event)  # after the claim, which forgets a name that has no listener
        if vacancy:
            queue.inherit(vacancy)

    def _vacate(self, queue: ReadQueue, heir: ReadQueue | None) -> None:
        jobs = self.runner.jobs
        if jobs.is_closing and not jobs.is_cut_off and not queue.is_once:
            self.runner.abandoned += sum(1 for _, receipt in queue.items if receipt)
        # An ordered room offers the waiting event of once() again, to whoever listens next.
        if not self._has_vacancies_for(queue.event) or (self.is_ordered and queue.is_once):
            queue.settle_all(Outcome.INTERRUPTED)
            return
        is_working_through = queue.size > 0 and (queue.has_backlog or queue.taken > 1)
        if not (is_working_through or self.is_ordered or self.vacancies.is_catching_up):
            if queue.taken and not queue.is_once and self._is_unattended(queue.event):
                self.vacancies.add(queue.event, queue, is_live=True)
            elif queue.size:
                self.vacancies.add("", queue)
        elif heir:
            heir.inherit(queue)
        else:
            self.vacancies.add(queue.event, queue, pause_s=0 if queue.is_once else PAUSE_S)

    def _has_vacancies_for(self, event: str) -> bool:
        is_open = not self.is_closed and not self.runner.jobs.is_closing
        return self.is_lossless and is_open and _carries_messages(event)

    def _is_unattended(self, event: str) -> bool:
        has_listener = self._callbacks.get(event) or self._iterators.get(event)
        return not has_listener and not self.vacancies.has(event)

    def _may_pass(self) -> bool:
        return not self.is_ordered or self.has_message_listener()

    # --- queries ---

    def has_listener(self, event: str) -> bool:
        self.runner.run_deferred()
        return bool(self._callbacks.get(event) or self._iterators.get(event))

    def has_message_listener(self) -> bool:
        self.runner.run_deferred()
        return bool(self.listened_names())

    def listens_to(self, event_id: bytes) -> bool:
        return any(map(self.has_listener, self._names_for(event_id)))

    def is_busy(self, event_id: bytes) -> bool:
        """Whether a callback has no room for one more such message."""
        names = self._names_for(event_id)
        return any(queue.is_full for name in names for queue in self._callbacks.get(name, ()))

    def is_behind(self, event_id: bytes) -> bool:
        """Like is_busy(), but also for iterators that are still being read."""
        if self.runner.waiting and self.is_busy(event_id):
            return True
        return bool(self._iterators) and any(each.is_behind for each in self._readers(event_id))

    def has_slow_loop(self, event_id: bytes) -> bool:
        """Whether a loop has no room for one more such message, but may still be at work."""
        return any(each.is_slow for each in self._readers(event_id))

    def is_full(self, event_id: bytes) -> bool:
        """Like is_behind(), but in a lossless room no iterator counts as abandoned."""
        self.runner.run_deferred()
        if self.vacancies.open and self.vacancies.is_waiting(self._names_for(event_id)):
            return True
        if not self.is_lossless or not self._iterators:
            return self.is_behind(event_id)
        return self.is_busy(event_id) or any(each.is_full for each in self._readers(event_id))

    def name_of(self, event_id: bytes) -> str:
        return self._names.get(event_id, "")

    # --- events ---

    def hand_out_message(self, message: Message, receipt: Receipt | None = None) -> None:
        """Hands a message to the listeners of its name."""
        name = self._names.get(message.event_id)
        if name is not None:
            message.event = name
            self.hand_out(name, message, receipt)

    def hand_out(self, event: str, value: Any, receipt: Receipt | None = None) -> None:
        if self.runner.deferred:
            self.runner.run_deferred()
        if receipt and self.vacancies.open:
            self.vacancies.put(event, value, receipt)
        if event in self._iterators:
            for iterator in tuple(self._iterators[event]):
                if receipt:
                    receipt.share()
                self.runner.count_dropped(event, iterator.put(value, receipt, self.is_lossless))
        if event in self._callbacks:
            for calls in tuple(self._callbacks[event]):
                if receipt:
                    receipt.share()
                calls.put(value, receipt)

    def close(self) -> None:
        """Ends all iterators after their waiting events."""
        self.is_closed = True
        for iterators in self._iterators.values():
            for iterator in iterators:
                iterator.close()

    # --- reports ---

    def warn(self, text: str, code: str, cursors: list[str], is_logged: bool = True) -> None:
        """Causes #warning, or else logs it. Each one names other events, so none is left out."""
        if self.has_listener("#warning") and not self.is_closed:
            self.hand_out("#warning", HistoryError(text, code, cursors))
        elif is_logged:
            logger.warning("%s", text)

    def _report_doubt(self, queue: ReadQueue, receipt: Receipt) -> None:
        """An application that waits for each live event with a new loop gets one log line."""
        if not receipt.has_log:
            return
        self.runner.passed += 1
        is_live = queue.taken == 1 and not (receipt.is_backlog or receipt.is_ordered)
        is_logged = not (is_live and self._has_logged_live_doubt)
        self._has_logged_live_doubt |= is_live
        text = (
            f"{queue.label} was left at {describe_cursor(receipt.cursor)}, and that event is "
            "passed. Live events before the next loop may be too. Catch errors inside the loop, "
            f"or use a callback or once(). {USE_CONSUME}"
        )
        self.warn(text, "loop_left", _cursors_of([receipt]), is_logged)

    def _report_unclaimed(self, receipts: list[Receipt]) -> None:
        self.runner.passed += len(receipts)
        text = (
            f"{len(receipts)} event(s) are passed because their listener has not returned, from "
            f"{describe_cursor(receipts[0].cursor)} to {describe_cursor(receipts[-1].cursor)}. "
            f"Keep a listener to get every event. {USE_CONSUME}"
        )
        self.warn(text, "no_listener", _cursors_of(receipts))

    # --- names ---

    def _learn_name(self, event: str) -> None:
        if not event.startswith("#"):  # nobody else can emit these
            self._names[sha256(event.encode()).digest()] = event
        elif event not in OWN_EVENTS:
            logger.warning("there is no event %r: use %s", event, ", ".join(OWN_EVENTS))

    def _forget_if_unused(self, event: str) -> None:
        """A name outlasts its listeners while a vacancy needs it."""
        if not self._callbacks.get(event) and not self._iterators.get(event):
            self._callbacks.pop(event, None)
            self._iterators.pop(event, None)
            self.listened.discard(event)
            if not self.vacancies.has(event):
                self._names.pop(sha256(event.encode()).digest(), None)

    def listened_names(self) -> list[str]:
        return list(filter(_carries_messages, (*self._callbacks, *self._iterators)))

    def _names_for(self, event_id: bytes) -> tuple[str, str]:
        return self.name_of(event_id), "#message"

    def _readers(self, event_id: bytes) -> list[ReadQueue]:
        names = self._names_for(event_id)
        return [queue for name in names for queue in self._iterators.get(name, ())]


def describe_cursor(cursor: str | None) -> str:
    return f"the cursor {cursor}" if cursor else "an event that is not yet in history"


def _cursors_of(receipts: list[Receipt]) -> list[str]:
    return [receipt.cursor for receipt in receipts if receipt.cursor]


def _carries_messages(event: str) -> bool:
    return event == "#message" or not event.startswith("#")
