"""Sends published events until they are confirmed.

If the application has or may have history, only the log's commit confirms an event, and gossip
carries a copy. If a member needs that copy, flush() waits for it too. Without history, the receipts
of another peer confirm an event.

The protocol's signature lets a server test guesses of a payload, so an event that needs no gossip
signs a constant instead. Python clients of 0.3.0 accept that only from the log.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import OrderedDict, deque
from typing import NamedTuple
from weakref import WeakKeyDictionary, WeakSet

from srpnode.peer.clock import monotonic, wall_s
from srpnode.peer.crypto import SIGNATURE_BYTES
from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.gossip import Gossip
from srpnode.peer.delivery.ledger import id_of
from srpnode.peer.delivery.log.appender import Appender
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.outbox import Entry, Outbox
from srpnode.peer.delivery.room import Member, Room
from srpnode.peer.errors import (
    ClosedError,
    HistoryError,
    NetworkError,
    OutboxFullError,
    PathMtuError,
    Undelivered,
)
from srpnode.peer.message import Message
from srpnode.peer.transport.connectivity import Connectivity
from srpnode.peer.transport.fallback import Fallback
from srpnode.peer.waiting import Alarm
from srpnode.peer.wire.history import trace_of
from srpnode.peer.wire.packing import Packer, has_constant_signature, has_old_tag

TOO_LARGE_S = 15.0  # for the peer to find a path with a larger MTU
BURST = 32  # unconfirmed events, after which further appends share a turn of the event loop
LOG_PATIENCE_S = 2.0  # without a commit, after which members get events by gossip
NEEDS_HISTORY = "a snapshot needs history: turn it on for this application"

log = logging.getLogger("srpnode")
pace_log = log.getChild("pace")


class Channels(NamedTuple):
    """How events leave."""

    log: LogClient
    gossip: Gossip
    connectivity: Connectivity
    fallback: Fallback


class Publisher:
    """Connects the outbox to asyncio, the log, the core and the state folder."""

    def __init__(self, context: Context, outbox: Outbox, channels: Channels) -> None:
        self.outbox = outbox
        self.copies = Outbox()  # committed, but still to be gossiped
        self.appender = Appender(channels.log, outbox, self._on_appended)
        self._context = context
        self._log, self._gossip, self._connectivity, self._fallback = channels
        self._warns_of_throttling = True
        self._alarm = Alarm()
        self._blocked: list[deque[Entry]] = [deque(), deque()]  # not accepted yet, by is_large
        self._ungossiped = self._gossipable(monotonic())  # since when
        self._withheld: dict[Entry, float] = {}  # from gossip, for their constant signature
        self._is_stalled = False  # an event has waited too long for the log
        self._terms_due_s = monotonic() + LOG_PATIENCE_S
        self._turn = asyncio.Lock()  # of the events that wait for the server's terms
        self._rooms: WeakKeyDictionary[Entry, Room] = WeakKeyDictionary()  # also left ones
        self._awaited: dict[Entry, NetworkError | None] = {}  # snapshots, and why they failed
        self._warned_of: WeakSet[Member] = WeakSet()
        self._log.watchers.append(self._follow_log)
        self._gossip.is_log_stalled = self._is_log_stalled

    @property
    def _uses_log(self) -> bool:
        return self._log.has_history is not False

    @property
    def allows_snapshots(self) -> bool:
        return self._uses_log and self._log.allows_snapshots

    @property
    def unsent(self) -> int:
        """The number of events that lack a confirmation, or whose copy does."""
        return len(self.outbox.entries) + len(self.copies.entries)

    @property
    def progress(self) -> tuple[int, ...]:
        """Changes with each confirmation, and while an upload may be crossing a slow link."""
        uploads = self._log.connection.upload_ticks if self._log.connection else 0
        return self.outbox.confirmations, self._gossip.receipts, uploads

    def explain_stall(self) -> str:
        if not self.outbox.entries and any(map(self._readers, self.copies.entries)):
            return "history has them, but a member without history gets them only at gossip's rate"
        needs_log = any(entry.is_log_only for entry in self.outbox.entries)
        if needs_log and not self._log.urls:
            return "they need history: pass the server's URL as peers, without history=False"
        if not (self._uses_log or needs_log) or not self.outbox.entries:
            return "check the network"
        return str(self._log.problem or self.appender.problem or "history has not committed them")

    def pending(self, subcluster_id: bytes | None = None) -> list[Entry]:
        return [each for each in self.outbox.entries if subcluster_id in (None, each.subcluster_id)]

    def unsettled(self, subcluster_id: bytes | None = None) -> list[Entry]:
        """The events that flush() may have to wait for, oldest first."""
        entries = *self.copies.entries, *self.outbox.entries
        return [each for each in entries if subcluster_id in (None, each.subcluster_id)]

    def is_settled(self, entry: Entry) -> bool:
        is_copy_due = entry in self.copies.entries and self._readers(entry)
        return entry not in self.outbox.entries and not is_copy_due

    async def choose_signature(self, room: Room, size: int) -> bool:
        """Whether the next event signs a constant. It may wait once, and keeps the calls' order."""
        log = self._log
        if room.is_log_only:
            return True

        def is_known() -> bool:
            return log.refuses_gossip is not None or bool(log.problem) or not self._uses_log

        async with self._turn:
            if size > SIGNATURE_BYTES and not is_known() and monotonic() < self._terms_due_s:
                await log.waiters.wait(is_known, self._terms_due_s - monotonic())
        is_gossip_needed = room.members and (log.problem or self._is_stalled)
        return self._uses_log and bool(log.refuses_gossip) and not is_gossip_needed

    async def wait_for_signatures(self) -> None:
        """Returns when the events emitted so far have passed choose_signature()."""
        async with self._turn:
            pass

    async def publish(
        self, room: Room, entry: Entry, plain: bytes, timeout_s: float | None
    ) -> None:
        """Accepts an event, then waits for its turn. An exception means that it is not accepted."""
        context, outbox = self._context, self.outbox
        if not await self._wait_for_space(room, entry, timeout_s):
            raise OutboxFullError(
                f"the outbox is full, and nothing was confirmed for {timeout_s:g} s: "
                f"{self.explain_stall()}. Emit this event again; earlier events are kept"
            )
        room.check_open()
        uses_log = self._uses_log or entry.is_log_only
        if entry.is_log_only and (obstacle := self._log.obstacle(entry.rule)):
            raise obstacle
        if not uses_log and not self._fallback.is_available:  # else it waits for TCP
            self._connectivity.check_size(max(map(len, entry.datagrams)))
        message = self._read(entry, room.packer, plain)
        trace = trace_of(message)
        if context.state:  # an ordered room delivers our own events too
            context.state.add(entry, b"" if room.is_ordered else id_of(trace), room.history.clock)
        if not room.is_ordered:
            room.ledger.add(trace)
        room.history.add(message, wall_s())
        entry.keeps_place = room.is_ordered
        outbox.add(entry)
        self._rooms[entry] = room
        if not entry.is_log_only:
            self._ungossiped[entry] = monotonic()
        self._start_gossip(monotonic())
        self.appender.add(entry)
        self._alarm.ring()
        if uses_log:
            if len(outbox.entries) < BURST or len(outbox.entries) % BURST == 0:
                await asyncio.sleep(0)
            return
        await context.waiters.wait(
            lambda: (
                context.listeners.is_closed
                or entry.sent == len(entry.ids)
                or entry not in outbox.entries
            ),
            None,
        )

    async def publish_snapshot(self, room: Room, entry: Entry, plain: bytes) -> str:
        """Waits for the commit. A refusal is raised here, and not reported as undelivered."""
        if not self._uses_log and not entry.is_log_only:
            raise HistoryError(NEEDS_HISTORY, "no_history")
        self._awaited[entry] = None
        try:
            await self.publish(room, entry, plain, None)
            await self._context.waiters.wait(
                lambda: self._context.listeners.is_closed or entry not in self.outbox.entries, None
            )
        finally:
            error = self._awaited.pop(entry)
        if error or entry in self.outbox.entries:
            raise error or ClosedError("this peer was closed before the snapshot was committed")
        return entry.cursor

    async def settle(self, room: Room) -> None:
        """Waits until the room's events so far are committed or have failed."""
        entries = self.pending(room.subcluster_id)
        await self._context.waiters.wait(lambda: all(map(self.is_settled, entries)), None)

    def restore_history(self, room: Room) -> None:
        for entry in self.pending(room.subcluster_id):
            self._rooms[entry] = room
            room.history.add(self._read(entry, room.packer), wall_s())

    def confirm(self, packet_id: bytes) -> None:
        """Another peer has a packet."""
        before = self._gossip.receipts
        entry = self._gossip.confirm(packet_id)
        if not self._uses_log or (entry and entry.readers):
            self.outbox.confirmations += self._gossip.receipts - before
        if entry:
            self.copies.remove(entry)
            if not self._uses_log:
                self._finish(entry)
        self._alarm.ring()

    async def run(self) -> None:
        while True:
            now_s = monotonic()
            for entry in self.outbox.expire(now_s):
                self._fail(entry, "its time to live ended before a peer confirmed it")
            for entry in self.copies.expire(now_s):
                self._skip_gossip(entry, "their time to live ended")
            due_s = self._start_gossip(now_s)
            for entry, index in self._gossip.transmit(now_s):
                self._send(entry, index)
            if self._gossip.was_throttled and self._warns_of_throttling and not self._uses_log:
                self._warns_of_throttling = False
                pace_log.warning(
                    "publishing is throttled to %g packets a second. Send frequent or large "
                    "messages with room.stream() or peer.emit()",
                    self._gossip.pace.per_second,
                )
            self._context.waiters.check()
            expiry_s = min(self.outbox.expiry_s, self.copies.expiry_s)
            await self._alarm.sleep_until(min(due_s, self._gossip.due_s, expiry_s))

    def wind_down(self, timeout_s: float | None) -> None:
        """Gives up the copies that gossip cannot complete in this time."""
        budget = math.inf if timeout_s is None else self._gossip.pace.packets_within(timeout_s)
        for entry in (*self.copies.entries, *self.outbox.entries):
            self._readers(entry)  # while the members are still listed
        for entry in tuple(self.copies.entries):
            if (unsent := len(entry.ids) - entry.sent) > budget:
                self._skip_gossip(entry, "gossip cannot keep up")
            else:
                budget -= unsent

    def close(self) -> None:
        """Reports the events that are left, unless the state folder keeps them."""
        for entry in tuple(self.copies.entries):
            self._skip_gossip(entry, "the peer was closed first")
        if not self._context.state:
            for entry in self.pending():
                self._fail(entry, "the peer was closed before another peer confirmed it")
        elif count := len(self.outbox.entries):
            log.warning("%d unconfirmed event(s) will be sent after the next start", count)

    def _start_gossip(self, now_s: float) -> float:
        """Gossips the events that should not wait for the log. Returns when the next is due."""
        is_wanted = not self._uses_log or self._log.wants_gossip or self._log.problem
        while self._ungossiped:
            entry, since_s = next(iter(self._ungossiped.items()))
            if entry.subcluster_id not in self.appender.paused:
                since_s = max(since_s, self.appender.advanced_s)
            if not is_wanted and now_s < since_s + LOG_PATIENCE_S:
                return since_s + LOG_PATIENCE_S
            del self._ungossiped[entry]
            self._is_stalled |= not is_wanted
            is_stopgap = self._uses_log and not self._log.wants_gossip
            if not entry.replaces and not (is_stopgap and has_constant_signature(entry.datagrams)):
                self._gossip.add(entry)
            elif not self._uses_log:
                self._fail(entry, NEEDS_HISTORY, HistoryError(NEEDS_HISTORY, "no_history"))
            elif not entry.replaces:
                self._withheld[entry] = since_s
        return math.inf

    def _gossipable(self, since_s: float) -> OrderedDict[Entry, float]:
        entries = (entry for entry in self.outbox.entries if not entry.is_log_only)
        return OrderedDict.fromkeys(entries, since_s)

    def _is_log_stalled(self) -> bool:
        is_due = self._uses_log and bool(self.outbox.entries)
        return is_due and monotonic() - self.appender.advanced_s > LOG_PATIENCE_S

    def _follow_log(self) -> None:
        if not self._uses_log:  # earlier receipts have confirmed nothing
            self._ungossiped, self._withheld = self._gossipable(0.0), {}
            for entry in self.pending():
                if entry.is_log_only and (error := self._log.obstacle(entry.rule)):
                    self._fail(entry, str(error), error)
        elif self._log.wants_gossip:
            self._ungossiped.update(self._withheld)
            self._withheld.clear()
        self._start_gossip(monotonic())
        self._alarm.ring()

    def _on_appended(self, entry: Entry, error: HistoryError | None) -> None:
        if self._context.listeners.is_closed:
            return
        self._is_stalled = False
        if error:
            self._fail(entry, str(error), error)
            return
        self._finish(entry)
        if not self._log.wants_gossip:
            self._gossip.remove(entry)
            self._warn_of_members(entry)
        elif entry in self._gossip.entries:
            if self.copies.has_space(entry) or self._readers(entry):  # then emit() waits
                self.copies.add(entry)
            else:
                self._skip_gossip(entry, "gossip cannot keep up")

    async def _wait_for_space(self, room: Room, entry: Entry, timeout_s: float | None) -> bool:
        """First in, first out. Returns False after a whole timeout without a confirmation."""
        blocked = self._blocked[entry.is_large]
        blocked.append(entry)

        def has_space() -> bool:
            is_behind = not self.copies.has_space(entry) and _needing_gossip(room)
            return blocked[0] is entry and self.outbox.has_space(entry) and not is_behind

        try:
            return await self._context.waiters.wait(
                lambda: room.is_closed or has_space(),
                timeout_s,
                lambda: self.outbox.confirmations,
            )
        finally:
            blocked.remove(entry)
            self._alarm.ring()

    def _send(self, entry: Entry, index: int) -> None:
        if entry not in self._gossip.entries:
            return
        try:
            self._connectivity.check_size(len(entry.datagrams[index]))
        except PathMtuError as error:
            entry.too_large_s = min(entry.too_large_s, monotonic())
            if monotonic() - entry.too_large_s > TOO_LARGE_S:
                if self._uses_log or entry in self.copies.entries:
                    self._skip_gossip(entry, str(error))
                else:
                    self._fail(entry, str(error), error)
                return
        except NetworkError:
            return  # the core is busy; the outbox repeats the packet
        if index == 0 and has_old_tag(entry.datagrams[0]):
            entry.datagrams[0] = self._packer(entry).renew_tag(entry.datagrams[0])
        self._context.core.hand_over(entry.datagrams[index])

    def _finish(self, entry: Entry) -> None:
        self.outbox.remove(entry)
        self._ungossiped.pop(entry, None)
        self._withheld.pop(entry, None)
        if self._context.state:
            self._context.state.note_done(entry)
        self._alarm.ring()

    def _skip_gossip(self, entry: Entry, reason: str) -> None:
        self._gossip.remove(entry)
        self.copies.remove(entry)
        self._log.counters["gossip_skipped"] += 1
        if readers := self._readers(entry):
            self._report(entry, readers[0], f"this member does not read history, and {reason}")
        else:
            self._log.warn_once(
                "absent clients without history miss some events (%s). Set `gossip = false` on the "
                "server if the application has no such clients",
                reason,
            )

    def _readers(self, entry: Entry) -> tuple[str, ...]:
        """The peer IDs of the members that get this event only by gossip."""
        if not entry.readers and (room := self._rooms.get(entry)):
            entry.readers = tuple(member.peer_id for member in _needing_gossip(room))
        return entry.readers

    def _warn_of_members(self, entry: Entry) -> None:
        room = self._rooms.get(entry)
        for member in _needing_gossip(room) if room else ():
            if room and member not in self._warned_of:
                self._warned_of.add(member)
                text = (
                    f"{member} does not read history, so it misses the published events: upgrade "
                    "it and give it the server's URL, or set `gossip = true` on the server"
                )
                self._log.warn(room, HistoryError(text, "member_without_log"))

    def _fail(self, entry: Entry, reason: str, error: NetworkError | None = None) -> None:
        if entry in self._awaited:
            self._awaited[entry] = error or ClosedError(reason)
        else:
            self._report(entry, "", reason, error)
        self._gossip.remove(entry)
        self._finish(entry)

    def _report(
        self, entry: Entry, peer_id: str, reason: str, error: NetworkError | None = None
    ) -> None:
        context, room = self._context, self._rooms.get(entry)
        value = bytes(self._read(entry, self._packer(entry)))
        failure = Undelivered(entry.event, value, peer_id, reason, error)
        context.failures.report(failure, room.listeners if room else None, context.listeners)

    def _packer(self, entry: Entry) -> Packer:
        me = self._context.me
        return Packer(me.cluster_id, entry.shared_key, me.signing_keys, entry.rule)

    def _read(self, entry: Entry, packer: Packer, plain: bytes | None = None) -> Message:
        message = packer.open_own(entry.datagrams, entry.value if plain is None else plain)
        message.event = entry.event
        return message


def _needing_gossip(room: Room) -> list[Member]:
    return [member for member in room.members.values() if member.needs_gossip]
