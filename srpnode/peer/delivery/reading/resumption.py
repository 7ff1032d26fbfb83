"""Connects a room's Visit to the core, the listeners and the state folder, while it has no log."""

from __future__ import annotations

import asyncio
import contextlib

from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.reading.lineup import Lineup
from srpnode.peer.delivery.reading.listener_queue import ListenerQueue
from srpnode.peer.delivery.reading.preview import Packet
from srpnode.peer.delivery.reading.visit import Reading, Visit
from srpnode.peer.delivery.room import Room
from srpnode.peer.errors import NetworkError

MISSED = (
    "the server does not reach back to this room's last visit, so events may be missing. "
    "To keep them longer, raise `cache.retention` and `cache.disk_bytes` there, or turn on history"
)
SHORT_ID_BYTES = 8
TICK_S = 1.0
START_TICKS = 3  # for which packets wait until a walk begins
REQUEST_TICKS = 6  # the same until the walk's next request


class Resumption:
    """For a room that has a state and gets gossip.

    is_active    the core reads from the last visit on, and gossip does not wait for a log
    """

    def __init__(self, context: Context, room: Room, queue: ListenerQueue, log: LogClient) -> None:
        assert room.state is not None
        self.visit = Visit(room.state.visit(), room.state.note_visit)
        self.lineup: Lineup[Packet] = Lineup(self._count_early)
        self.is_active = False
        self._context = context
        self._room = room
        self._queue = queue
        self._log = log
        self._is_ticking = False
        queue.on_progress = self._save
        log.watchers.append(self._follow_log)
        self._follow_log()
        self.expect_walk()

    def close(self) -> None:
        self._log.watchers.remove(self._follow_log)

    def expect_walk(self) -> None:
        """At a start and after an outage, newer packets may come before the first request."""
        if not self._log.expects_history:
            self._wait(START_TICKS)

    def note_request(self) -> None:
        self._wait(REQUEST_TICKS)

    def add(self, packet: Packet) -> list[Packet]:
        return self.lineup.add(packet[0]["packet_id"][:SHORT_ID_BYTES], packet)

    def finish_page(self, ids: bytes, has_more: bool) -> list[Packet]:
        starts = range(0, len(ids), SHORT_ID_BYTES)
        return self.lineup.finish_page((ids[at : at + SHORT_ID_BYTES] for at in starts), has_more)

    def tick(self) -> list[Packet]:
        packets = self.lineup.tick()
        self._is_ticking = False
        self._schedule_tick()
        return packets

    def note_reading(self, reading: Reading) -> None:
        room = self._room
        if self.visit.was_away:
            self._queue.missed = self._queue.received
        if self.visit.note_reading(reading, self._queue.received, monotonic()):
            room.listeners.warn(MISSED, "events_missed", [])
        room.packer.oldest_tag_s = self.visit.oldest_tag_s
        self._save()

    def _wait(self, ticks: int) -> None:
        self.lineup.wait(ticks)
        self._schedule_tick()

    def _schedule_tick(self) -> None:
        """A tick queues behind the core's records, so a slow listener uses up no waiting time."""
        if self.lineup.is_waiting and not self._is_ticking:
            self._is_ticking = True
            record = "tick", self._room.subcluster_id
            asyncio.get_running_loop().call_later(TICK_S, self._context.core.post, record)

    def _count_early(self) -> None:
        self._log.counters["catchup_unordered"] += 1

    def _save(self) -> None:
        """An event that ends during close() may yet be retracted, and must then come again."""
        if not (self._room.is_closed or self._room.listeners.runner.jobs.is_closing):
            self.visit.save_finished(self._queue.has_finished)

    def _follow_log(self) -> None:
        """A room that had no log at its last visit does not wait for the server's URL."""
        had_no_log = self.visit.saved.since_s != 0 and not self._log.expects_history
        is_active = self._log.has_history is False or had_no_log
        if self._log.expects_history and self.lineup.is_waiting:
            self._context.core.post(("logged", self._room.subcluster_id))
        if is_active == self.is_active:
            return
        self._room.packer.oldest_tag_s = self.visit.oldest_tag_s
        since_s = self.visit.saved.since_s if is_active else None
        cluster_id = self._context.me.cluster_id
        with contextlib.suppress(NetworkError):  # the core has stopped
            self._context.core.keep_times(cluster_id, self._room.subcluster_id, since_s)
            self.is_active = is_active
