"""Connects a room's Visit to the core, the listeners and the state folder, while it has no log."""

from __future__ import annotations

import contextlib

from srpnode.peer.clock import monotonic
from srpnode.peer.delivery.context import Context
from srpnode.peer.delivery.log.client import LogClient
from srpnode.peer.delivery.reading.listener_queue import ListenerQueue
from srpnode.peer.delivery.reading.visit import Reading, Visit
from srpnode.peer.delivery.room import Room
from srpnode.peer.errors import NetworkError

MISSED = (
    "the server does not reach back to this room's last visit, so events may be missing. "
    "To keep them longer, raise `cache.retention` and `cache.max_bytes` there, or turn on history"
)


class Resumption:
    """For a room that has a state and gets gossip."""

    def __init__(self, context: Context, room: Room, queue: ListenerQueue, log: LogClient) -> None:
        assert room.state is not None
        self.visit = Visit(room.state.visit(), room.state.note_visit)
        self._context = context
        self._room = room
        self._queue = queue
        self._log = log
        self._is_active = False
        queue.on_progress = self._save
        log.watchers.append(self._follow_log)
        self._follow_log()

    def close(self) -> None:
        self._log.watchers.remove(self._follow_log)

    def note_reading(self, reading: Reading) -> None:
        room = self._room
        if self.visit.was_away:
            self._queue.missed = self._queue.received
        if self.visit.note_reading(reading, self._queue.received, monotonic()):
            room.listeners.warn(MISSED, "events_missed", [])
        room.packer.oldest_tag_s = self.visit.oldest_tag_s
        self._save()

    def _save(self) -> None:
        """An event that ends during close() may yet be retracted, and must then come again."""
        if not (self._room.is_closed or self._room.listeners.runner.jobs.is_closing):
            self.visit.save_finished(self._queue.has_finished)

    def _follow_log(self) -> None:
        is_active = self._log.has_history is False
        if is_active == self._is_active:
            return
        self._room.packer.oldest_tag_s = self.visit.oldest_tag_s
        since_s = self.visit.saved.since_s if is_active else None
        cluster_id = self._context.me.cluster_id
        with contextlib.suppress(NetworkError):  # the core has stopped
            self._context.core.keep_times(cluster_id, self._room.subcluster_id, since_s)
            self._is_active = is_active
