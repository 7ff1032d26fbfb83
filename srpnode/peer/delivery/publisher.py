"""Connects the outbox to asyncio, the core and the state folder."""

from __future__ import annotations

import logging
import time
from collections import deque
from weakref import WeakKeyDictionary

from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.outbox import Entry, Outbox
from srpnode.peer.delivery.room import Room
from srpnode.peer.errors import NetworkError, OutboxFullError, PathMtuError, Undelivered
from srpnode.peer.message import Message
from srpnode.peer.transport.connectivity import Connectivity
from srpnode.peer.transport.fallback import Fallback
from srpnode.peer.waiting import Alarm
from srpnode.peer.wire.packing import Packer, has_old_tag

TOO_LARGE_S = 15.0  # for the peer to find a path with a larger MTU

log = logging.getLogger("srpnode")
pace_log = log.getChild("pace")


class Publisher:
    """Sends the published events of one peer until they are confirmed."""

    def __init__(
        self, context: Context, outbox: Outbox, connectivity: Connectivity, fallback: Fallback
    ) -> None:
        self.outbox = outbox
        self._warns_of_throttling = True
        self._context, self._connectivity, self._fallback = context, connectivity, fallback
        self._alarm = Alarm()
        self._blocked: deque[Entry] = deque()  # not accepted yet
        self._rooms: WeakKeyDictionary[Entry, Room] = WeakKeyDictionary()  # also left ones

    def pending(self, subcluster_id: bytes | None = None) -> list[Entry]:
        return [each for each in self.outbox.entries if subcluster_id in (None, each.subcluster_id)]

    async def publish(self, room: Room, entry: Entry, timeout_s: float | None) -> None:
        """Accepts an event, then waits for its turn. An exception means that it is not accepted."""
        context, outbox = self._context, self.outbox
        if not await self._wait_for_space(room, entry, timeout_s):
            raise OutboxFullError(
                f"the outbox is full, and no peer confirmed a packet for {timeout_s:g} s: check "
                "the network and emit this event again. Earlier events are kept"
            )
        room.check_open()
        if not self._fallback.is_available:  # otherwise the outbox waits for TCP
            self._connectivity.check_size(max(map(len, entry.datagrams)))
        message = self._read(entry, room.packer)
        if context.state:
            context.state.add(entry, message, room.history.clock)
        room.history.add(message, time.time())
        outbox.add(entry)
        self._rooms[entry] = room
        self._alarm.ring()
        await context.waiters.wait(
            lambda: (
                context.listeners.is_closed
                or entry.sent == len(entry.ids)
                or entry not in outbox.entries
            ),
            None,
        )

    def restore_history(self, room: Room) -> None:
        for entry in self.pending(room.subcluster_id):
            self._rooms[entry] = room
            room.history.add(self._read(entry, room.packer), time.time())

    def confirm(self, packet_id: bytes) -> None:
        entry = self.outbox.confirm(packet_id)
        if entry and self._context.state:
            self._context.state.note_done(entry)
        self._alarm.ring()

    async def run(self) -> None:
        while True:
            for entry in self.outbox.expire(time.monotonic()):
                self._fail(entry, "its time to live ended before a peer confirmed it")
            for entry, index in self.outbox.transmit(time.monotonic()):
                self._send(entry, index)
            if self.outbox.was_throttled and self._warns_of_throttling:
                self._warns_of_throttling = False
                pace_log.warning(
                    "publishing is throttled to %g packets a second. Send frequent or large "
                    "messages with room.stream() or peer.emit()",
                    self.outbox.pace.per_second,
                )
            self._context.waiters.check()
            await self._alarm.sleep_until(self.outbox.due_s)

    def close(self) -> None:
        """Reports the events that are left, unless the state folder keeps them."""
        if not self._context.state:
            for entry in self.pending():
                self.outbox.remove(entry)
                self._fail(entry, "the peer was closed before another peer confirmed it")
        elif count := len(self.outbox.entries):
            log.warning("%d unconfirmed event(s) will be sent after the next start", count)

    async def _wait_for_space(self, room: Room, entry: Entry, timeout_s: float | None) -> bool:
        """First in, first out. Returns False after a whole timeout without a confirmation."""
        self._blocked.append(entry)
        try:
            return await self._context.waiters.wait(
                lambda: room.is_closed or (self._blocked[0] is entry and not self.outbox.is_full),
                timeout_s,
                lambda: self.outbox.confirmations,
            )
        finally:
            self._blocked.remove(entry)
            self._alarm.ring()

    def _send(self, entry: Entry, index: int) -> None:
        if entry not in self.outbox.entries:
            return
        try:
            self._connectivity.check_size(len(entry.datagrams[index]))
        except PathMtuError as error:
            entry.too_large_s = min(entry.too_large_s, time.monotonic())
            if time.monotonic() - entry.too_large_s > TOO_LARGE_S:
                self.outbox.remove(entry)
                self._fail(entry, str(error))
                return
        except NetworkError:
            return  # the core is busy; the outbox repeats the packet
        if index == 0 and has_old_tag(entry.datagrams[0]):
            entry.datagrams[0] = self._packer(entry).renew_tag(entry.datagrams[0])
        self._context.core.hand_over(entry.datagrams[index])

    def _fail(self, entry: Entry, reason: str) -> None:
        context = self._context
        value = bytes(self._read(entry, self._packer(entry)))
        room = self._rooms.get(entry)
        failure = Undelivered(entry.event, value, "", reason)
        context.failures.report(failure, room.listeners if room else None, context.listeners)
        if context.state:
            context.state.note_done(entry)

    def _packer(self, entry: Entry) -> Packer:
        return Packer(self._context.me.cluster_id, entry.shared_key, self._context.me.signing_keys)

    def _read(self, entry: Entry, packer: Packer) -> Message:
        message = packer.open_own(entry.datagrams)
        message.event = entry.event
        return message
