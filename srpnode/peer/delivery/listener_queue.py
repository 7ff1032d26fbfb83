"""Delivers the messages of one room to the application, and records that in the state folder."""

from __future__ import annotations

import weakref
from collections import deque
from collections.abc import Callable
from functools import partial

from srpnode.peer.clock import wall_s
from srpnode.peer.delivery.ledger import id_of, ids_of
from srpnode.peer.delivery.room import Room
from srpnode.peer.delivery.state import State
from srpnode.peer.jobs import Receipt, is_deliberate_exit
from srpnode.peer.listeners import Listeners
from srpnode.peer.message import Message
from srpnode.peer.wire.history import trace_of

BACKLOG_MAX = 32_768
BACKLOG_BYTES = 16_000_000
DISCARDED_MAX = 8192  # events of discarded iterators, for which the log may still need a hold


class ListenerQueue:
    """Messages from outside sessions wait in its backlog, because they have no flow control."""

    def __init__(self, room: Room, state: State | None) -> None:
        self.backlog: deque[Message] = deque()
        self._room, self._state = room, state
        self._bytes = 0
        self._unfinished: dict[bytes, weakref.ref[Receipt]] = {}  # by ID
        self._sweep_at = 2 * DISCARDED_MAX

    @property
    def is_full(self) -> bool:
        return len(self.backlog) >= BACKLOG_MAX or self._bytes >= BACKLOG_BYTES

    def put(self, message: Message) -> None:
        self.backlog.append(message)
        self._bytes += len(message)

    def deliver_next(self) -> bool:
        """Delivers the oldest message of the backlog, unless a listener has no room for it.

        A full backlog stops all receiving, so it no longer waits for iterators.
        """
        message = self.backlog[0]
        receivers = self._room, self._room.members.get(message.peer_id)
        must_wait = Listeners.is_busy if self.is_full else Listeners.is_behind
        if any(each and must_wait(each.listeners, message.event_id) for each in receivers):
            return False
        self._bytes -= len(message)
        self.deliver(self.backlog.popleft())
        return True

    def deliver(self, message: Message) -> None:
        if message.peer_id:
            self._deliver_direct(message)
        else:
            self.deliver_published(message)

    def _deliver_direct(self, message: Message) -> None:
        self._room.listeners.hand_out_message(message)
        if member := self._room.members.get(message.peer_id):
            if message.signed and member.public_key is None:
                member.public_key = message.public_key
            member.listeners.hand_out_message(message)
        self._room.listeners.hand_out("#message", message)

    def knows(self, message: Message) -> bool:
        """Whether a published event was delivered, in this run or an earlier one."""
        room = self._room
        if any(map(room.ledger.has, ids_of(message))):
            return True
        is_migrated = room.shelf and room.shelf.is_migrated and room.saves_reading
        state = self._state if is_migrated and not room.is_closed else None
        return state is not None and state.was_delivered_earlier(message)

    def deliver_published(self, message: Message) -> None:
        """Hands an event to its listeners, unless it is a duplicate."""
        room, trace, is_known = self._room, trace_of(message), self.knows(message)
        if not is_known and room.ledger.is_below_floor(trace):
            message.verified, message.author = False, None
            room.counters["history_unverified"] += 1
        room.history.add(message, wall_s())
        if not is_known:
            room.ledger.add(trace)
            self.offer(message, id_of(trace))

    def offer(self, message: Message, event_id: bytes) -> None:
        """Saves the event's ID when all listeners have finished with it."""
        room, receipt = self._room, None
        if room.shelf or room.is_ordered or room.is_inbox:
            has_position = room.shelf is not None or not room.saves_reading
            receipt = Receipt(has_position and message.cursor is not None, room.is_ordered)
            receipt.actions.append(partial(self._finish, event_id))
            self._watch(event_id, receipt)
        try:
            room.listeners.hand_out_message(message, receipt)
            room.listeners.hand_out("#message", message, receipt)
        except SystemExit as error:
            if receipt and is_deliberate_exit(error):
                receipt.sign()
            raise
        if receipt:
            receipt.sign()

    def is_unfinished(self, event_id: bytes) -> bool:
        return event_id in self._unfinished

    def is_in_progress(self, event_id: bytes) -> bool:
        """Whether a listener has the event, or will get it."""
        return self.is_unfinished(event_id) and self._unfinished[event_id]() is not None

    def when_finished(self, ids: tuple[bytes, ...], action: Callable[[], None]) -> None:
        """Calls back when the application has finished the event with one of these IDs.

        That never happens if the event waited in an iterator that was discarded.
        """
        found = next((self._unfinished[each] for each in ids if each in self._unfinished), None)
        if found is None:
            action()
        elif receipt := found():
            receipt.is_durable |= self._room.shelf is not None
            receipt.actions.append(action)

    def _watch(self, event_id: bytes, receipt: Receipt) -> None:
        self._unfinished[event_id] = weakref.ref(receipt)
        if len(self._unfinished) > self._sweep_at:
            discarded = [key for key, each in self._unfinished.items() if not each()]
            for key in discarded[:-DISCARDED_MAX]:
                del self._unfinished[key]
            self._sweep_at = len(self._unfinished) + DISCARDED_MAX

    def _finish(self, event_id: bytes) -> None:
        self._unfinished.pop(event_id, None)
        if self._room.shelf and self._room.saves_reading:
            self._room.shelf.note_finished(event_id, self._room.history.clock)
