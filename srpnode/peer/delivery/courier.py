"""Connects the roster of a subcluster to asyncio, the core and the application."""

from __future__ import annotations

import asyncio
import errno
import math
import os
import time
from collections import deque
from typing import TYPE_CHECKING

from srpnode.core import codec
from srpnode.peer.delivery.handshake import Handshake, Identity
from srpnode.peer.delivery.roster import Joined, Left, Received, Roster
from srpnode.peer.errors import Undelivered
from srpnode.peer.events import Message
from srpnode.peer.waiting import Alarm

if TYPE_CHECKING:
    from srpnode.peer.subcluster import Subcluster

BATCH = 128  # messages delivered before other tasks get a turn
RETRY_S = 0.02  # while the application has no room for messages
BURST = 16  # emits in quick succession, after which further ones share datagrams
BURST_GAP_S = 0.005
LINGER_S = 30.0
BACKLOG_MAX = 8192
BACKLOG_BYTES = 16_000_000


class Courier:
    """The task that delivers the events of one subcluster and sends its session frames.

    It never waits for the application, whose callbacks may themselves wait for acknowledgements.
    """

    def __init__(self, room: Subcluster, shared_key: bytes) -> None:
        network = self._network = room._network
        peer_id = bytes.fromhex(network.peer_id)
        me = Identity(network.cluster_id, peer_id, network._signing_keys, network.capabilities)
        self.roster = Roster(Handshake(me, shared_key), network.max_peers)
        self.alarm = Alarm()
        self.room = room
        self._backlog: deque[Message] = deque()  # received outside sessions
        self._backlog_bytes = 0
        self._is_blocked = False
        self._burst = 0
        self._emitted_s = 0.0
        self.tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        if previous := self._network._couriers.get(self.roster.label):
            previous.stop()
        self._network._couriers[self.roster.label] = self
        self.tasks.append(asyncio.create_task(self._run()))

    def queued_bytes(self) -> int:
        return sum(session.sender.queued_bytes for session in self.roster.sessions())

    async def put(self, message: Message) -> None:
        """Queues a message for the application. While this waits, packets queue in the core."""
        self._backlog.append(message)
        self._backlog_bytes += len(message)
        self.alarm.ring()
        await self._network._waiters.wait(self._has_room, None)

    async def give_turn(self) -> None:
        """Sends what was just emitted. Within a long burst it does so only now and then."""
        is_burst = time.monotonic() - self._emitted_s < BURST_GAP_S
        self._burst = self._burst + 1 if is_burst else 0
        if self._burst < BURST or self._burst % BURST == 0:
            await asyncio.sleep(0)
        self._emitted_s = time.monotonic()

    def wind_down(self) -> None:
        """Closes each session as soon as its messages are acknowledged."""
        self.roster.is_leaving = True
        self.alarm.ring()

    def leave(self) -> None:
        """Stops in the background, after a bounded wait for acknowledgements."""
        self.wind_down()
        self._transmit()
        self.tasks.append(asyncio.create_task(self._linger()))

    def stop(self) -> None:
        """Ends all sessions now, and reports their unacknowledged messages."""
        del self._network._couriers[self.roster.label]
        for task in self.tasks:
            task.cancel()
        self.roster.close()
        self._transmit()
        while event := self.roster.next_event(lambda *_: False):
            if isinstance(event, Left):
                self._handle(event)
        self._network._waiters.check()

    async def _linger(self) -> None:
        await self._network._waiters.drain(self.queued_bytes, LINGER_S)
        self.stop()

    async def _run(self) -> None:
        while True:
            self._is_blocked = False
            has_more = self._deliver()
            self._transmit()
            self._network._waiters.check()
            pause_s = 0 if has_more else RETRY_S if self._is_blocked else math.inf
            await self.alarm.sleep_until(min(self.roster.due_s, time.monotonic() + pause_s))

    def _transmit(self) -> None:
        for datagram in self.roster.transmit(time.monotonic()):
            if self._network._core.offer(datagram) == -errno.EMSGSIZE:
                self.roster.note_too_large(codec.decode(datagram)["usr3"], time.monotonic())

    def _deliver(self) -> bool:
        """Returns whether there may be more."""
        for _ in range(BATCH):
            if event := self.roster.next_event(self._accepts):
                self._handle(event)
                if isinstance(event, Joined):
                    return True  # a coroutine for #join gets to add its listeners first
            elif self._backlog and not self.roster.is_leaving and self._is_free():
                self._backlog_bytes -= len(self._backlog[0])
                self.room._deliver(self._backlog.popleft())
            else:
                return False
        return True

    def _has_room(self) -> bool:
        is_full = len(self._backlog) >= BACKLOG_MAX or self._backlog_bytes >= BACKLOG_BYTES
        return self.roster.is_leaving or not is_full

    def _is_free(self) -> bool:
        self._is_blocked |= self._network._is_busy()
        return not self._network._is_busy()

    def _accepts(self, peer_id: bytes, event_id: bytes) -> bool:
        room = self.room
        if room._closed or not self._is_free():
            return False
        is_behind = room._is_behind(event_id) or room.peers[peer_id.hex()]._is_behind(event_id)
        self._is_blocked |= is_behind
        return not is_behind

    def _handle(self, event: Joined | Left | Received) -> None:
        room, peer_id = self.room, event.peer_id.hex()
        if isinstance(event, Joined):
            room._add(event)
        elif isinstance(event, Left):
            gone = room.peers.get(peer_id)
            handles = (gone, *gone._predecessors) if gone else ()
            for record in event.undelivered:
                failure = Undelivered(record.event, record.payload, peer_id, event.reason)
                self._network._failures.report(failure, *handles, room, self._network)
            room._remove(peer_id)
        elif not room._closed:
            peer = room.peers[peer_id]
            message = Message(event.record.payload)
            message.event_id = event.record.event_id
            message.packet_id = os.urandom(32)
            message.author = message.public_key = peer.public_key or b""
            message.verified = message.signed = True
            message.sent_s = event.record.sent_ms / 1000
            message.peer_id = peer_id
            message.source = event.source.address, event.source.port
            message.hops = 1 if event.source.direct else 2
            room._deliver(message)
