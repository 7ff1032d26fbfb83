"""Hands each message of a room to its listeners once, and records when an event is finished.

jobs.py has the rule. A published event is in one of these states until it is finished:

    new --> OFFERED --it succeeds, or is passed outside an inbox--> finished, and saved
     |       ^   |
     |       |   '--otherwise--> KEPT: a restart brings it again; an ordered room offers it again
     '--> SET ASIDE: a suspect, until later events have had their turn (suspects.py)

Invariants: the ledger in memory has every delivered event, so no copy is delivered. The state
folder has only the finished ones, and the bookmark holds the record of each unfinished one.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from srpnode.core.logwire import position
from srpnode.peer.clock import wall_s
from srpnode.peer.delivery.reading.handed_over import HandedOver
from srpnode.peer.delivery.reading.hints import Hints
from srpnode.peer.delivery.reading.ledger import id_of, ids_of
from srpnode.peer.delivery.reading.suspects import Suspects
from srpnode.peer.delivery.room import Room
from srpnode.peer.delivery.state.retraction import Retraction
from srpnode.peer.delivery.state.state import State
from srpnode.peer.listening.closers import Retract
from srpnode.peer.listening.jobs import USE_CONSUME, Outcome, Receipt, is_own_exit
from srpnode.peer.listening.listeners import Listeners, describe_cursor
from srpnode.peer.message import Message
from srpnode.peer.waiting import Waiters
from srpnode.peer.wire.history import trace_of

BACKLOG_MAX = 32_768
BACKLOG_BYTES = 16_000_000
UNFINISHED_MAX = 131_072  # beyond it, the oldest event only comes again after a restart
WORKED_MAX = 256  # event names
RETRY_SUSPECTS_S = 10.0  # without later events; a supervisor gives up on faster crashes


@dataclass(eq=False, slots=True)
class Unfinished:
    id: bytes
    event_id: bytes  # the hash of its name
    name: str  # under which the listeners get it
    cursor: str | None
    taken: int = 0  # the number of messages that had left the backlog when it was admitted
    receipt: Receipt | None = None  # of its last delivery
    releases: list[Callable[[], None]] = field(default_factory=list)

    @property
    def is_offered(self) -> bool:
        return self.receipt is not None and self.receipt.unsettled > 0


class ListenerQueue:
    """Messages from outside sessions wait in its backlog, because they have no flow control.

    waiters       are checked when the listeners have ended their work on an event
    received      the number of messages that have entered the backlog
    missed        the messages up to this number arrived during the catch-up after an absence
    on_progress   is called when has_finished() may have changed
    """

    def __init__(self, room: Room, state: State | None) -> None:
        self.backlog: deque[Message] = deque()
        self.waiters = Waiters()
        self.received = 0
        self.missed = 0
        self.on_progress: Callable[[], None] = lambda: None
        self.hints = Hints(room)
        self.handed_over = HandedOver(room.listeners.runner)
        self._retraction: Retraction | None = None
        self._room = room
        self._state = state
        self._room_state = room.state if room.saves_reading else None
        self._bytes = 0
        self._unfinished: dict[bytes, Unfinished] = {}
        self._suspects = Suspects(
            self._room_state.suspects() if self._room_state else {}, self._save_marks
        )
        self._set_aside: list[tuple[Unfinished, Message]] = []
        self._has_succeeded: dict[str, bool] = {}  # by the name of each suspect
        self._worked = self._room_state.worked() if self._room_state and room.is_ordered else []
        self._has_synced = False
        self._retry_timer: asyncio.TimerHandle | None = None
        # Up to this position, the unfinished letters of an earlier run had a listener.
        self._heard = self._room_state.heard() if self._room_state and room.is_inbox else 0
        self._heard_earlier = self._heard

    @property
    def is_full(self) -> bool:
        return len(self.backlog) >= BACKLOG_MAX or self._bytes >= BACKLOG_BYTES

    def put(self, message: Message) -> None:
        self.backlog.append(message)
        self.received += 1
        self._bytes += len(message)

    def has_finished(self, received: int) -> bool:
        """Whether the first `received` messages have left the backlog, and are finished."""
        oldest = next(iter(self._unfinished.values()), None)
        return self._taken >= received and (oldest is None or oldest.taken > received)

    @property
    def _taken(self) -> int:
        return self.received - len(self.backlog)

    def deliver_next(self) -> bool:
        """Delivers the oldest message of the backlog, unless a listener has no room for it.

        A full backlog stops all receiving, so it no longer waits for iterators.
        """
        message = self.backlog[0]
        receivers = self._room, self._room.members.get(message.peer_id)
        must_wait = Listeners.is_busy if self.is_full else Listeners.is_behind
        if any(each and must_wait(each.listeners, message.event_id) for each in receivers):
            return False
        if self._would_drop_missed(message):
            return False
        self._bytes -= len(message)
        self.deliver(self.backlog.popleft())
        self.on_progress()
        return True

    def _would_drop_missed(self, message: Message) -> bool:
        """The events of days arrive within seconds, which would overflow a slow loop."""
        if self.is_full or self.has_finished(self.missed):
            return False
        return self._room.listeners.has_slow_loop(message.event_id)

    def deliver(self, message: Message) -> None:
        if message.peer_id:
            self.deliver_direct(message)
        else:
            self.deliver_published(message)

    def deliver_direct(self, message: Message) -> None:
        listeners = self._room.listeners
        listeners.hand_out_message(message)
        if member := self._room.members.get(message.peer_id):
            if member.public_key is None and message.signed:
                member.public_key = message.public_key
            if member.listeners.listened:
                member.listeners.hand_out_message(message)
        if "#message" in listeners.listened:
            listeners.hand_out("#message", message)

    def knows(self, message: Message) -> bool:
        """Whether a published event was delivered, in this run or an earlier one."""
        room = self._room
        if any(map(room.ledger.has, ids_of(message))):
            return True
        is_migrated = room.state and room.state.is_migrated and room.saves_reading
        state = self._state if is_migrated and not room.is_closed else None
        return state is not None and state.was_delivered_earlier(message)

    def deliver_published(self, message: Message) -> None:
        """Hands an event to its listeners, unless it is a duplicate."""
        room = self._room
        trace = trace_of(message)
        is_known = self.knows(message)
        if not is_known and room.ledger.is_below_floor(trace):
            message.verified = False
            message.author = None
            room.counters["history_unverified"] += 1
        room.history.add(message, wall_s())
        if not is_known:
            room.ledger.add(trace)
            self._admit(message, id_of(trace))

    def note_record(self, ids: tuple[bytes, ...], cursor: str, release: Callable[[], None]) -> None:
        """The log has brought the event with one of these IDs. Releases it once it is finished."""
        entry = next((self._unfinished[each] for each in ids if each in self._unfinished), None)
        if entry is None:
            release()
            return
        entry.cursor = entry.cursor or cursor
        entry.releases.append(release)
        if entry.receipt:
            entry.receipt.cursor = entry.cursor
            entry.receipt.is_durable |= self._room.state is not None

    def find(self, event_id: bytes) -> Unfinished | None:
        return self._unfinished.get(event_id)

    def offer(self, entry: Unfinished, message: Message) -> None:
        room = self._room
        has_position = room.state is not None or not room.saves_reading
        receipt = Receipt(
            on_settled=partial(self._on_settled, entry),
            on_crash=partial(self._on_crash, entry),
            prepare_retraction=partial(self._prepare_retraction, entry),
            cursor=entry.cursor,
            has_log=room.listeners.is_lossless,
            is_durable=has_position and entry.cursor is not None,
            is_ordered=room.is_ordered,
            is_backlog=room.listeners.vacancies.is_catching_up,
        )
        entry.receipt = receipt
        if room.is_inbox and room.listeners.listens_to(message.event_id):
            self._note_heard(entry)
        try:
            room.listeners.hand_out_message(message, receipt)
            room.listeners.hand_out("#message", message, receipt)
        except SystemExit as error:
            if is_own_exit(error):
                receipt.settle(Outcome.SUCCEEDED)
            raise
        self.hints.note_event(message.event_id, receipt.has_listener)
        receipt.settle(Outcome.SUCCEEDED)

    def _admit(self, message: Message, event_id: bytes) -> None:
        room = self._room
        if not (room.state or room.listeners.is_lossless or room.is_ordered):
            room.listeners.hand_out_message(message)
            room.listeners.hand_out("#message", message)
            return
        name = room.listeners.name_of(message.event_id) or "#message"
        entry = Unfinished(event_id, message.event_id, name, message.cursor, self._taken)
        self._unfinished[event_id] = entry
        if len(self._unfinished) > UNFINISHED_MAX:
            del self._unfinished[next(iter(self._unfinished))]
        is_suspect = self._suspects.is_suspect(event_id) and not room.is_ordered
        if self._suspects.is_passed(event_id):
            self._pass_suspect(entry)
        elif is_suspect and room.listeners.listens_to(message.event_id):
            self._set_aside.append((entry, message))
            self._has_succeeded.setdefault(entry.name, False)
            self._retry_suspects()
        else:
            self.offer(entry, message)

    def _on_settled(self, entry: Unfinished, receipt: Receipt) -> None:
        room = self._room
        if not room.is_inbox:
            if receipt.work and receipt.has_log:
                self.hints.note_future()
            is_needed_again = receipt.is_ordered or room.state is not None
            if receipt.outcome is not Outcome.INTERRUPTED or not is_needed_again:
                self._finish(entry)
        elif receipt.outcome is Outcome.DOUBTFUL:
            self._suspects.note_passed(entry.id)
        elif receipt.outcome is Outcome.SUCCEEDED and receipt.work:
            self.handed_over.add(receipt, partial(self._on_work_end, entry))
        elif receipt.outcome is Outcome.SUCCEEDED:
            was_left_earlier = position(entry.cursor) <= self._heard_earlier
            if receipt.has_listener or not was_left_earlier:
                self._finish(entry)
        is_success = receipt.outcome is Outcome.SUCCEEDED and receipt.has_listener
        if is_success and room.is_ordered and not room.listeners.runner.jobs.is_closing:
            self._note_worked(entry.name)
        if is_success and not receipt.is_retractable and entry.name in self._has_succeeded:
            self._has_succeeded[entry.name] = True
            self._retry_suspects()
        self.waiters.check()

    def _finish(self, entry: Unfinished) -> None:
        self._unfinished.pop(entry.id, None)
        if self._room_state:
            self._room_state.note_finished(entry.id, self._room.history.clock)
        self._suspects.forget(entry.id)
        for release in entry.releases:
            release()
        self.on_progress()

    # --- letters ---

    def first_unfinished(self) -> Unfinished | None:
        logged = (entry for entry in self._unfinished.values() if entry.cursor)
        return min(logged, key=lambda entry: position(entry.cursor), default=None)

    def note_erased(self, last: int) -> None:
        """The owner has passed the letters up to this position."""
        for entry in tuple(self._unfinished.values()):
            if entry.cursor and position(entry.cursor) <= last:
                if entry.receipt:
                    entry.receipt.is_erased = True
                self._finish(entry)

    def _on_work_end(self, entry: Unfinished, outcome: Outcome) -> None:
        if entry.id not in self._unfinished:  # the owner has given it up
            return
        if outcome is Outcome.SUCCEEDED:
            self._finish(entry)
        elif outcome is Outcome.DOUBTFUL:
            self._suspects.note_passed(entry.id)
        else:
            self._room.listeners.runner.passed += 1
            self._suspects.forget(entry.id)

    def _note_heard(self, entry: Unfinished) -> None:
        if self._room_state and position(entry.cursor) > self._heard:
            self._heard = position(entry.cursor)
            self._room_state.note_heard(self._heard)

    # --- suspects ---

    def note_synced(self) -> None:
        self._has_synced = True
        self._retry_suspects()

    def wind_down(self) -> None:
        """close() gives the suspects their turn, unless a crash would cut off running callbacks."""
        if self._has_synced and not self._room.listeners.runner.jobs.has_running_callback:
            self._offer_suspects(lambda _: True)

    def _has_worker(self, name: str) -> bool:
        return name in self._worked or len(self._worked) >= WORKED_MAX

    def _note_worked(self, name: str) -> None:
        if self._room_state and not self._has_worker(name):
            self._worked = [*self._worked, name]
            self._room_state.note_worked(self._worked)

    def _on_crash(self, entry: Unfinished, receipt: Receipt) -> None:
        if self._room_state and not receipt.is_ordered:
            self._suspects.note_crash(entry.id, self._has_succeeded.get(entry.name, False))

    def _prepare_retraction(self, entry: Unfinished) -> Retract | None:
        room = self._room
        if not (self._state and self._room_state and self._room_state.is_open):
            return None
        if self._retraction is None:
            self._retraction = Retraction(
                self._state, room.subcluster_id, self._room_state.position()
            )
        add = partial(self._retraction.add, entry.id)
        crashes = self._suspects.crashes(entry.id)
        has_succeeded = self._has_succeeded.get(entry.name, False)
        may_pass = not self._has_worker(entry.name) if room.is_ordered else has_succeeded
        after_crash = self._suspects.mark_after_crash(entry.id, may_pass)
        return lambda is_crash: add(after_crash if is_crash else crashes)

    def _retry_suspects(self) -> None:
        if not self._has_synced:
            return
        self._offer_suspects(lambda entry: self._has_succeeded[entry.name])
        if self._set_aside and not self._retry_timer:
            loop = asyncio.get_running_loop()
            self._retry_timer = loop.call_later(RETRY_SUSPECTS_S, self._retry_when_idle)

    def _retry_when_idle(self) -> None:
        """No later event has come. The crashes may have been an outage that is over by now."""
        self._retry_timer = None
        if self._room.is_closed:
            return
        if not any(entry.is_offered for entry in self._unfinished.values()):
            self._offer_suspects(lambda _: True)
        self._retry_suspects()

    def _offer_suspects(self, is_due: Callable[[Unfinished], bool]) -> None:
        """The suspect with the fewest crashes is first, so that they take turns."""
        listeners = self._room.listeners
        if listeners.is_closed:
            return
        due = [each for each in self._set_aside if is_due(each[0])]
        self._set_aside = [each for each in self._set_aside if not is_due(each[0])]
        for entry, message in sorted(due, key=lambda each: self._suspects.crashes(each[0].id)):
            if listeners.listens_to(entry.event_id):  # else it waits for the next start
                self.offer(entry, message)

    def _pass_suspect(self, entry: Unfinished) -> None:
        """A letter stays, and erase() reports it."""
        if self._room.is_inbox:
            return
        listeners = self._room.listeners
        listeners.runner.passed += 1
        when = "after close()" if self._room.is_ordered else "while later events succeeded"
        text = (
            f"the event at {describe_cursor(entry.cursor)} is passed: it kept crashing the "
            f"application {when}. Handle it by hand, and check its writer. {USE_CONSUME}"
        )
        listeners.warn(text, "keeps_crashing", [entry.cursor] if entry.cursor else [])
        self._finish(entry)

    def _save_marks(self, marks: dict[str, int]) -> None:
        if self._room_state:
            self._room_state.note_suspects(marks)
