"""Merges the log and the gossip of one room, so that each published event is delivered once."""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from srpnode.core.logwire import Listed
from srpnode.peer.delivery.inbox import Inbox
from srpnode.peer.delivery.log.archive import Archive, Page
from srpnode.peer.delivery.log.bookmark import Bookmark, Release
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.log.pager import Pager
from srpnode.peer.delivery.log.reader import BATCH, Reader
from srpnode.peer.delivery.room import Room
from srpnode.peer.errors import ClosedError, HistoryError, StalledError
from srpnode.peer.message import Message
from srpnode.peer.tasks import Tasks
from srpnode.peer.waiting import Alarm
from srpnode.peer.wire.history import trace_of

if TYPE_CHECKING:
    from srpnode.core.codec import Frame

HOLD_S = 3.0  # gossip waits so long for the next page of a catch-up, because the log has the order
HELD_MAX = 8192  # packets
RETRY_S = 0.02  # while the application has no room for events
STUCK_S = 10.0

Packet = tuple["Frame", tuple[str, int], bool]  # the arguments of Packer.unpack()


class Feed:
    """Gossip waits unopened. A packet that is dropped here still arrives through the log."""

    def __init__(self, room: Room, inbox: Inbox, log: LogClient, bookmark: Bookmark) -> None:
        self.has_history = log.has_history
        self.is_synced = False
        self._room, self._inbox, self._log, self._bookmark = room, inbox, log, bookmark
        self._archive = Archive(log, room)
        self._pager = Pager(log, self._archive, bookmark.ledger)
        self._held: deque[Packet] = deque()
        self._hold_until_s = time.monotonic() + (0 if log.problem else HOLD_S)
        self._unread: WeakValueDictionary[bytes, ExitStack] = (
            WeakValueDictionary()
        )  # gossip's holds
        self._alarm = Alarm()
        self._tasks: set[asyncio.Task[object]] = set()
        self._is_stopped = False
        self._is_in_gap = False  # consecutive skipped records cause one #gap

    def start(self, tasks: Tasks, latest: int | None) -> None:
        reader = Reader(self._archive, self._bookmark, self)
        self._room.listeners.is_lossless = self.has_history is not False
        self._log.watchers.append(self._follow_log)
        self._tasks = {
            tasks.start("history", partial(reader.follow, latest)),
            tasks.start("history download", reader.download),
            tasks.start("gossip", self._release_gossip),
        }

    def stop(self) -> None:
        if self._tasks:
            self._log.watchers.remove(self._follow_log)
        while self._tasks:
            self._tasks.pop().cancel()
        self._bookmark.close()
        self._is_stopped = True

    async def older(self, count: int, timeout_s: float | None) -> list[Message]:
        """See Subcluster.older()."""
        paging = asyncio.create_task(self._pager.older(count))
        try:  # our tasks end when the room is left
            either = [paging, *self._tasks]
            await asyncio.wait(either, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            if not paging.done() and self._is_stopped:
                raise ClosedError("this peer is closed, or this subcluster was left")
            if not paging.done():
                reason = self._log.problem or "check the network"
                raise StalledError(f"no older events arrived within {timeout_s:g} s: {reason}")
        finally:
            paging.cancel()
        for message in paging.result():
            message.event = self._room.listeners.name_of(message.event_id)
            self._room.history.add(message, time.time())
        return paging.result()

    # --- events from peers ---

    def take_gossip(self, packet: Packet) -> None:
        if len(self._held) >= HELD_MAX and not self._deliver_gossip():
            self._held.popleft()
            self._log.counters["drop_gossip_held"] += 1
            self._log.warn_once("a slow listener may miss events of clients without history")
        self._held.append(packet)
        if len(self._held) == 1 and time.monotonic() >= self._hold_until_s:
            self._deliver_gossip()
        if self._held:
            self._alarm.ring()

    async def _release_gossip(self) -> None:
        while True:
            due_s = self._hold_until_s if self._held else math.inf
            if time.monotonic() >= due_s and not all(self._deliver_gossip() for _ in range(BATCH)):
                due_s = time.monotonic() + RETRY_S
            await self._alarm.sleep_until(due_s)

    def _deliver_gossip(self) -> bool:
        """Handles the oldest packet, if there is one and the application has room for it."""
        room, bookmark = self._room, self._bookmark
        if not self._held or self._is_stopped or not bookmark.allow_more():
            return False
        if room.listeners.is_full(self._held[0][0]["usr1"]):
            return False
        if (message := room.packer.unpack(*self._held.popleft())) is None:
            return True
        trace, is_left_out = trace_of(message), 0 < message.sent_s <= bookmark.horizon_s
        if is_left_out or bookmark.ledger.has(trace) or bookmark.ledger.is_below_floor(trace):
            room.packer.forget(message)  # the log decides whether it is delivered
            room.history.add(message, time.time())
        else:
            holds = self._unread[trace.key] = ExitStack()
            holds.callback(self._unread.pop, trace.key, None)
            holds.callback(bookmark.hold())
            self._inbox.deliver_published(message, holds.close)
        return True

    # --- events from the log ---

    async def wait_for_space(self) -> None:
        await self._wait_until(self._bookmark.allow_more)

    async def take_record(self, record: Listed, data: bytes, release: Release) -> None:
        room, ledger, message = self._room, self._bookmark.ledger, None
        trace = room.packer.recall(data)
        if trace is None and (message := self._archive.open(record, data)) is not None:
            trace, event_id = trace_of(message), message.event_id
            await self._wait_until(lambda: not room.listeners.is_full(event_id))
        if trace is None or ledger.has(trace):
            release()
        elif ledger.is_below_floor(trace):
            self._log.counters["drop_history_replay"] += 1
            # It may also be a late event from another device with the same signing key.
            if message is not None and not self._is_in_gap:
                self.report_gap()
            release()
        else:
            self._is_in_gap = False
            self._bookmark.note(trace)
            if message is not None and room.packer.remember(message):
                self._inbox.deliver_published(message, release)
            elif holds := self._unread.get(trace.key):
                holds.callback(release)
            else:
                release()

    async def _wait_until(self, has_space: Callable[[], bool]) -> None:
        """Also lets the cancellation act when a callback has left the room."""
        stuck_s = time.monotonic() + STUCK_S
        while self._is_stopped or not has_space():
            if time.monotonic() > stuck_s:
                self._log.warn_once("history waits for a listener: read or discard each iterator")
            await asyncio.sleep(RETRY_S)

    # --- the state of the log ---

    def note_page(self, page: Page) -> None:
        self._pager.note_page(page)
        if not self.is_synced:
            self._hold_gossip(HOLD_S)

    def note_synced(self, is_synced: bool) -> None:
        self._is_in_gap = False
        if is_synced != self.is_synced and not self._is_stopped:
            self.is_synced = is_synced
            self._room.listeners.hand_out(
                "#synced" if is_synced else "#unsynced", self._room.handle
            )
        self._hold_gossip(0)

    def report_gap(self) -> None:
        self._is_in_gap = True
        self._log.counters["history_gaps"] += 1
        self._report("#gap", self._room.handle, "history has lost unread events: listen for #gap")

    def report_skipped(self) -> None:
        """Cached events do not reach us. With history, the log delivers them."""
        if not self.has_history:
            warning = "cached events do not arrive: check the path's MTU"
            self._report("#gap", self._room.handle, warning)

    def report_error(self, error: HistoryError) -> None:
        self._report("#error", error, "history cannot be read; the peer keeps trying: %s", error)

    def _report(self, event: str, value: object, warning: str, *details: object) -> None:
        if not self._room.listeners.has_listener(event):
            self._log.warn_once(warning, *details)
        self._room.listeners.hand_out(event, value)

    def _follow_log(self) -> None:
        log, listeners = self._log, self._room.listeners
        if log.has_history != self.has_history:
            self.has_history = listeners.is_lossless = bool(log.has_history)
            listeners.hand_out("#history", self.has_history)
        if log.refusal:
            self.report_error(log.refusal)
        if not log.connection:
            self._hold_gossip(0)

    def _hold_gossip(self, seconds: float) -> None:
        self._hold_until_s = time.monotonic() + seconds
        if self._held:
            self._alarm.ring()
