"""Delivers the published events of a room that has history.

The log decides what was read and in which order. Gossip only makes an event arrive sooner.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, TypeVar

from srpnode.core.logwire import START, Listed, position
from srpnode.peer.clock import wall_s
from srpnode.peer.delivery.ledger import id_of, ids_of
from srpnode.peer.delivery.listener_queue import ListenerQueue
from srpnode.peer.delivery.log.archive import Archive, Page
from srpnode.peer.delivery.log.bookmark import Bookmark, Release
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.log.pager import Pager
from srpnode.peer.delivery.log.reader import Reader
from srpnode.peer.delivery.preview import HOLD_S, RETRY_S, Preview
from srpnode.peer.delivery.room import Room
from srpnode.peer.errors import ClosedError, HistoryError, StalledError
from srpnode.peer.message import Message
from srpnode.peer.tasks import Tasks
from srpnode.peer.waiting import Waiters
from srpnode.peer.wire.history import Trace, trace_of

STUCK_S = 10.0
DROPPED_S = 1.0  # between checks for a discarded iterator, which nothing reports

T = TypeVar("T")


class RoomReader:
    """Takes the records that its Reader finds, and reports the state of the log.

    preview    takes the room's gossip
    """

    def __init__(
        self, room: Room, queue: ListenerQueue, log: LogClient, bookmark: Bookmark
    ) -> None:
        self.has_history = log.has_history
        self.is_synced = False
        self.preview = Preview(room, queue, log, bookmark)
        self._room, self._queue, self._log, self._bookmark = room, queue, log, bookmark
        self._archive = Archive(log, room)
        self._pager = Pager(log, self._archive, self.report_gap, room.is_log_only)
        self._waiters = Waiters()
        self._tasks: set[asyncio.Task[object]] = set()
        self._is_stopped = self._had_listener = False
        self._obstacle = ""  # the code that was reported last
        self._is_rereading = False  # after a gap, the log may bring records that were read before

    @property
    def uses_log(self) -> bool:
        return self.has_history is not False or self._room.is_ordered

    def start(self, tasks: Tasks, latest: int | None) -> None:
        log_reader = Reader(self._archive, self._bookmark, self, self._room.is_ordered)
        self._room.expect_log(self.has_history is not False)
        self._log.watchers.append(self._follow_log)
        self._tasks = {tasks.start("history download", log_reader.download)}
        if self._room.is_owner or not self._room.is_inbox:
            self._tasks.add(tasks.start("history", partial(log_reader.follow, latest)))
        if not self._room.is_log_only:
            self._tasks.add(tasks.start("gossip", self.preview.run))
        # After the application has added its listeners.
        asyncio.get_running_loop().call_soon(self._require_history)

    def stop(self) -> None:
        """Delivers nothing more. The bookmark stays open for the events that are unfinished."""
        if self._tasks:
            self._log.watchers.remove(self._follow_log)
        while self._tasks:
            self._tasks.pop().cancel()
        self._is_stopped = self.preview.is_stopped = True

    def close(self) -> None:
        self.stop()
        self._bookmark.close()

    async def older(self, count: int, timeout_s: float | None) -> list[Message]:
        """See Subcluster.older()."""
        messages = await self._run(self._pager.older(count), timeout_s, "no older events arrived")
        for message in messages:
            message.event = self._room.listeners.name_of(message.event_id)
            self._room.history.add(message, wall_s())
        return messages

    async def erase(
        self, through: str | None, timeout_s: float | None, settle: Callable[[], Awaitable[None]]
    ) -> None:
        """See Subcluster.erase(). `settle` waits for our queued events."""
        room, is_whole = self._room, through is None and not self._room.is_inbox

        async def erase() -> int:
            cursor = through
            if is_whole:
                await settle()
                cursor = (await self._archive.back(None, 0)).cursor
            elif through is None:
                await self._waiters.wait(lambda: self.is_synced, None)
                cursor = self._bookmark.finished
            await self._archive.erase(cursor := cursor or START)
            return position(cursor)

        own = [each for each in room.history.select(None) if is_whole and not each.cursor]
        last = await self._run(erase(), timeout_s, "the server did not confirm erasing")
        read = [m for m in room.history.select(None) if m.cursor and position(m.cursor) <= last]
        room.history.discard([*own, *read])

    async def _run(self, work: Coroutine[Any, Any, T], timeout_s: float | None, failure: str) -> T:
        """Gives up when the room is left, or the server turns out not to carry it."""
        working = asyncio.create_task(work)
        failing = asyncio.create_task(self._log.waiters.wait(self._find_obstacle, None))
        try:  # our tasks end when the room is left
            either = [working, failing, *self._tasks]
            await asyncio.wait(either, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            if obstacle := self._find_obstacle():
                raise obstacle
            if not working.done() and self._is_stopped:
                raise ClosedError("this peer is closed, or this subcluster was left")
            if not working.done():
                reason = self._log.problem or "check the network"
                raise StalledError(f"{failure} within {timeout_s:g} s: {reason}")
            return working.result()
        finally:
            failing.cancel()
            if not working.cancel() and not working.cancelled():
                working.exception()  # the obstacle is raised instead

    # --- events from the log ---

    def knows(self, data: bytes) -> bool:
        """Whether the record's event was delivered. Its first packet is enough."""
        trace = self._room.packer.recall(data)
        return trace is not None and self._room.ledger.has(id_of(trace))

    async def take_record(self, record: Listed, data: bytes, release: Release) -> None:
        """Calls `release` when the application has finished the record's event."""
        room, queue = self._room, self._queue
        trace = room.packer.recall(data)
        if trace is not None and room.ledger.has(id_of(trace)):  # this saves decrypting it
            self._note_read(record, trace, (id_of(trace),), release)
        elif (message := self._archive.open(record, data)) is not None:
            await self._wait_for_space(message.event_id)
            trace = trace_of(message)
            room.packer.remember(message)
            if self._was_forgotten(record, trace):
                self._log.counters["drop_history_replay"] += 1
            else:
                queue.deliver_published(message)
            self._note_read(record, trace, ids_of(message), release)
            if room.is_ordered:
                await self._wait_until_finished(message, id_of(trace), release)
        else:
            release()

    def _note_read(
        self, record: Listed, trace: Trace, ids: tuple[bytes, ...], release: Release
    ) -> None:
        self._pager.note_event(id_of(trace))
        self.preview.note_logged(ids)
        self._room.census.note_log_user(trace.author)
        self._queue.when_finished(ids, release)
        finished_ms = self._bookmark.finished_until_ms(record.time_ms)
        self._room.ledger.newer.summary.committed_ms = finished_ms

    async def _wait_until_finished(self, message: Message, key: bytes, release: Release) -> None:
        """An event that a listener has dropped goes to the next listener."""
        queue = self._queue
        while queue.is_unfinished(key):
            queue.when_finished((key,), self._waiters.check)
            while not await self._waiters.wait(lambda: not queue.is_in_progress(key), DROPPED_S):
                pass
            if queue.is_unfinished(key):
                await self._wait_for_space(message.event_id)
                queue.offer(message, key)
                queue.when_finished((key,), release)

    def _was_forgotten(self, record: Listed, trace: Trace) -> bool:
        ledger = self._room.ledger
        is_old = self._is_rereading and record.time_ms <= ledger.forgotten.committed_ms
        return is_old and ledger.is_below_floor(trace)

    async def _wait_for_space(self, event_id: bytes) -> None:
        """Also lets the cancellation act when a callback has left the room."""
        waited_s = 0.0
        while self._is_stopped or self._room.listeners.is_full(event_id) or self._is_unattended():
            if (waited_s := waited_s + RETRY_S) > STUCK_S:
                self._log.warn_once("history waits: add a listener, and read or discard iterators")
            await asyncio.sleep(RETRY_S)

    def _is_unattended(self) -> bool:
        """An ordered room skips nothing before its first listener, or between two loops."""
        listeners = self._room.listeners
        if not self._room.is_ordered:
            return False
        if listeners.has_message_listener():
            self._had_listener = True
            return False
        return self._had_listener or not listeners.has_listener("#synced")  # it wants no events

    # --- the state of the log ---

    def note_page(self, page: Page) -> None:
        self._pager.note_page(page)
        self._is_rereading |= page.has_gap
        self.preview.note_idle(False)
        if not self.is_synced:
            self.preview.hold(HOLD_S)

    def note_synced(self, is_synced: bool) -> None:
        self._is_rereading &= not is_synced
        self.preview.note_idle(is_synced)
        if is_synced != self.is_synced and not self._is_stopped:
            self.is_synced = is_synced
            self._waiters.check()
            self._room.listeners.hand_out(
                "#synced" if is_synced else "#unsynced", self._room.handle
            )
        self.preview.hold(0)

    def report_gap(self) -> None:
        self._log.counters["history_gaps"] += 1
        self.preview.note_gap()
        self._report_gap("history has lost unread events: listen for #gap")

    def report_skipped(self) -> None:
        """Cached events do not reach us. With history, the log delivers them."""
        if not self.has_history:
            self._report_gap("cached events do not arrive: check the path's MTU")

    def report_error(self, error: HistoryError) -> None:
        self._log.report(self._room, error, "history cannot be read; the peer keeps trying: %s")

    def _report_gap(self, warning: str) -> None:
        if not self._room.listeners.has_listener("#gap"):
            self._log.warn_once(warning)
        self._room.listeners.hand_out("#gap", self._room.handle)

    def _follow_log(self) -> None:
        log = self._log
        if log.has_history != self.has_history:
            self.has_history = bool(log.has_history)
            self._room.expect_log(self.has_history)
            self._room.listeners.hand_out("#history", self.has_history)
        self._require_history()
        if log.refusal:
            self.report_error(log.refusal)
        if not log.connection:
            self.preview.hold(0)

    def _find_obstacle(self) -> HistoryError | None:
        return self._log.obstacle(self._room.rule) if self._room.is_log_only else None

    def _require_history(self) -> None:
        """Reports each change for the worse once."""
        error = self._find_obstacle()
        if self._room.is_ordered and self.has_history is False and not self._room.is_log_only:
            text = "an ordered room needs history: turn it on for the application on the server"
            error = HistoryError(text, "no_history")
        reported, self._obstacle = self._obstacle, error.code if error else ""
        if error and error.code != reported:
            self.report_error(error)
