"""Delivers the messages of one room to the application, and records that in the state folder."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from functools import partial

from srpnode.peer.delivery.room import Room
from srpnode.peer.delivery.state import State
from srpnode.peer.listeners import Listeners
from srpnode.peer.message import Message

BACKLOG_MAX = 32_768
BACKLOG_BYTES = 16_000_000


class Inbox:
    """Messages from outside sessions wait in its backlog, because they have no flow control."""

    def __init__(self, room: Room, state: State | None) -> None:
        self.backlog: deque[Message] = deque()
        self._room, self._state = room, state
        self._bytes = 0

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

    def deliver_published(
        self, message: Message, on_taken: Callable[[], None] = lambda: None
    ) -> None:
        """Calls on_taken once the application has the event, or does not listen to its name."""
        listeners = self._room.listeners
        self._room.history.add(message, time.time())
        if self._state and self._state.was_delivered(message):
            on_taken()
            return
        receipt = partial(self._note_delivered, message, on_taken)
        if not listeners.is_wanted(message.event_id):
            receipt()
        listeners.hand_out_message(message, receipt)
        listeners.hand_out("#message", message, receipt)

    def _note_delivered(self, message: Message, on_taken: Callable[[], None]) -> None:
        if self._state and not self._state.is_closed:
            self._state.note_delivered(self._room.subcluster_id, message, self._room.history.clock)
        on_taken()
