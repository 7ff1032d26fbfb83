"""What other threads ask of the writer. Each request stays until a commit has carried it out."""

import threading
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from srpnode.archive import losses, packets, purges
from srpnode.archive.cores import Question
from srpnode.archive.purges import Purge
from srpnode.archive.store import Store

LINK_MAIL_MAX = 4096  # a link asks again for what is lost
BAD_ROWS_MAX = 4096  # the reader finds further ones again
PURGED_AT_ONCE = 2048


@dataclass(eq=False)
class PurgeRequest:
    cluster: bytes
    room: bytes
    before_ms: int  # on the uptime, because the archive may not be open yet
    is_told: bool
    is_erasure: bool  # the packets shall leave the log at once
    on_done: Callable[[int], None]
    count: int = 0  # of the packets that commits have deleted

    def find_age_s(self, now_ms: int) -> int:
        return (now_ms - self.before_ms) // 1000

    def date(self, now_s: int, now_ms: int) -> Purge:
        before_s = now_s - (now_ms // 1000 - self.before_ms // 1000) + 1
        return Purge(self.cluster, self.room, before_s, self.is_told)


class Inbox:
    """Any thread may add to its public attributes, and list purges. The writer does the rest."""

    def __init__(self) -> None:
        self.damage: Exception | None = None  # that needs a new file
        self.link_mail: deque[Question] = deque(maxlen=LINK_MAIL_MAX)
        self.bad_serials: deque[int] = deque(maxlen=BAD_ROWS_MAX)  # whose checksum is wrong
        self.purges: list[PurgeRequest] = []
        self.jobs: deque[Callable[[Store], object]] = deque()  # each runs within a transaction
        # By key and whether it had a ttl: the uptime of the newest dropped packet, and its ttl.
        self._dropped: dict[tuple[int, bool], tuple[int, int]] = {}
        self._lock = threading.Lock()  # for `_dropped`
        self._saved: list[Purge] = []  # as of the last transaction's beginning
        self._is_resuming = False  # a saved purge has more to delete
        self._forget_transaction()

    def _forget_transaction(self) -> None:
        self._noted: dict[tuple[int, bool], tuple[int, int]] = {}
        self._purged = 0  # packets of the first request
        self._has_ended_purge = False
        self._jobs_done = 0

    @property
    def is_purging(self) -> bool:
        return self._is_resuming or bool(self.purges)

    def read_saved_purges(self, store: Store) -> None:
        self._saved = purges.list_saved(store.db)
        store.has_saved_purges = bool(self._saved)

    def list_purges(self, now_s: int, now_ms: int) -> list[Purge]:
        """For the reader, which must withhold what they have yet to delete."""
        return [request.date(now_s, now_ms) for request in self.purges.copy()] + self._saved

    def note_dropped(self, key: int, arrived_uptime_s: int, ttl_ms: int) -> None:
        """A cache has evicted a packet that the archive had not taken yet."""
        with self._lock:
            kind = losses.fit_key(key, len(self._dropped)), packets.is_own_ttl(ttl_ms)
            last_s, last_ttl_ms = self._dropped.get(kind, (arrived_uptime_s, ttl_ms))
            self._dropped[kind] = max(last_s, arrived_uptime_s), max(last_ttl_ms, ttl_ms)

    def take_link_mail(self) -> Iterator[Question]:
        for _ in range(len(self.link_mail)):
            yield self.link_mail.popleft()

    def apply(self, store: Store, packets_max: int, now_ms: int, *, is_importing: bool) -> None:
        """Within a transaction. packets_max: how many a purge may delete in it"""
        self._note_losses(store, now_ms)
        self._remove_bad_rows(store)
        self._jobs_done = len(self.jobs)
        for position in range(self._jobs_done):
            self.jobs[position](store)
        limit = min(packets_max, PURGED_AT_ONCE)
        self._is_resuming = self._resume_purges(store, limit, is_importing=is_importing)
        if self.purges:
            purge = self.purges[0].date(store.clock.now_s(), now_ms)
            self._purged = purges.delete_some(store, purge, limit)
            self._has_ended_purge = self._purged < limit
            if is_importing or not self._has_ended_purge:
                purges.save(store, purge)
        if not self._has_ended_purge:  # on a slow disk, it can take hours
            for waiting in self.purges[1:]:
                purges.save(store, waiting.date(store.clock.now_s(), now_ms))

    def _note_losses(self, store: Store, now_ms: int) -> None:
        self._noted = self._dropped.copy()
        for (key, _), (uptime_s, ttl_ms) in self._noted.items():
            arrived_s = store.clock.now_s() - (now_ms // 1000 - uptime_s)
            if key == losses.ALL_ROOMS:
                store.note_loss_anywhere(arrived_s)
            else:
                deadline_s = packets.find_deadline_s(arrived_s, ttl_ms)
                store.note_loss(key, arrived_s, deadline_s, is_fetched=False)

    def _remove_bad_rows(self, store: Store) -> None:
        """If the damage has reached an indexed column, SQLite raises, and a salvage follows."""
        for _ in range(len(self.bad_serials)):
            removed = store.remove("serial = ?", self.bad_serials[0], is_loss=True)
            self.bad_serials.popleft()  # only now, so that a failed step meets it again
            store.counters["damaged"] += removed.packets

    def _resume_purges(self, store: Store, limit: int, *, is_importing: bool) -> bool:
        """Those of an earlier process, and those that must still meet an import's packets."""
        if not store.has_saved_purges:
            return False
        requested = {(each.cluster, each.room) for each in self.purges}
        self.read_saved_purges(store)
        for purge in self._saved:
            if (purge.cluster, purge.room) in requested:
                continue
            if purges.delete_some(store, purge, limit) == limit:
                return True
            if not is_importing:
                purges.end(store, purge)
        return False

    def note_commit(self) -> PurgeRequest | None:
        """Returns the purge that it has ended, if any."""
        with self._lock:
            self._dropped = dict(self._dropped.items() - self._noted.items())
        for _ in range(self._jobs_done):
            self.jobs.popleft()
        if self._purged:
            self.purges[0].count += self._purged
        ended = self.purges.pop(0) if self._has_ended_purge else None
        self._forget_transaction()
        return ended

    def note_rollback(self) -> None:
        self._forget_transaction()
