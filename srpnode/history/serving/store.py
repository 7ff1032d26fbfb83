"""What all connections of a service share: open rooms, quotas, buffer space and counters."""

import asyncio
import logging
import time
from collections.abc import Callable, Container
from contextlib import suppress

from srpnode.core import logwire
from srpnode.core.logwire import LogError
from srpnode.history import purge
from srpnode.history.engine import (
    CONFLICT,
    NOTHING_NEW,
    STALE,
    UNLIMITED,
    Append,
    Engine,
    EngineError,
    Expected,
    Record,
    Room,
    Stored,
)
from srpnode.history.serving.name_index import NameIndexes
from srpnode.history.serving.quota import LOW_PERCENT, Quota
from srpnode.history.serving.repeats import find_original
from srpnode.history.serving.requests import Request
from srpnode.history.serving.room import RoomLog
from srpnode.history.serving.shares import Share, Shares
from srpnode.history.serving.turns import Turn
from srpnode.history.serving.witness import ClosedRooms

BUFFER_BYTES = 256_000_000  # of requests and responses in progress
OPEN_ROOMS = 200_000  # counted once for each connection
SOURCE_SHARE = 4  # one source gets a quarter of either
OPEN_ROOM_BYTES = 8_000  # with its follower and a shared page
LARGEST_UPLOAD_BYTES = logwire.RECORD_BYTES_MAX + 1_000_000  # and the small requests beside it
POLL_ROOMS = 200
POLL_S = 1.0
BYPASSED_MAX = 1_000_000  # counted for one report
REFUSALS = (
    "busy",
    "unavailable",
    "no_history",
    "denied",
    "quota",
    "too_large",
    "malformed",
    "gone",
    "closed",
    "conflict",
)
EVENTS = (
    "appended",
    "repeated",
    "delivered",
    "gaps",
    "application_full",
    "room_full",
    "source_full",
    "share_full",
    "snapshots",
    "replaced",
    "erased",
    "damaged",
    "bypassed",
    "rewound",
    "index_evicted",
)
FULL = {
    "application": "the application's history is full; the operator can raise history_bytes",
    "room": "the room's history is full; the operator can raise history_room_bytes",
    "source": "the event exceeds a whole day's limit; the operator can raise history_source_bytes",
    "share": "this address has filled its share of the inbox; try again when its owner erases it",
}
DAILY_LIMIT = (
    "this address has stored too much today, so its events wait; "
    "the operator can raise history_source_bytes"
)
NO_SNAPSHOTS = "this application has no snapshots; the operator can set history_snapshots = true"
STALE_SNAPSHOT = "the room no longer has the cursor to replace; read on, and make a new snapshot"


class HistoryOffError(LogError):
    """The operator has given an application's history up, so clients must not wait for it."""

    def __init__(self) -> None:
        super().__init__("no_history", "the operator has turned this application's history off")


class DailyLimitError(LogError):
    """The limit refills by itself. Clients of every release repeat an append that is `busy`."""

    def __init__(self, retry_s: int) -> None:
        super().__init__("busy", DAILY_LIMIT)
        self.retry_s = retry_s


class Budget:
    """An amount that sources share. Each can have a quarter, as long as the total allows it."""

    def __init__(
        self, most: int, affordable: int, name: str, least_share: int = 0, *, lends: bool = False
    ) -> None:
        """`most` applies if memory is plentiful. A source can always have `least_share` of that.

        With `lends`, a source can exceed its quarter while another quarter stays free.
        """
        self.used = 0
        self.name = name
        self.crowded = b"", 0.0  # the last source that came near its share, and when
        self._limit = min(most, max(affordable, least_share))
        self._share = min(most // SOURCE_SHARE, max(affordable // SOURCE_SHARE, least_share))
        self._lending_limit = self._limit - self._share if lends else 0
        remedy = ", or have the operator raise http.memory_bytes" if affordable < most else ""
        self._refusal = f"the service has too many {name}; try again{remedy}"
        self._by_source: dict[bytes, int] = {}

    def take(self, source: bytes, amount: int) -> None:
        """Raises LogError."""
        held = self._by_source.get(source, 0)
        allowed = max(self._share, self._lending_limit - (self.used - held))
        wanted = held + amount
        if 100 * wanted >= LOW_PERCENT * allowed:
            self.crowded = source, time.monotonic()
        if self.used + amount > self._limit or wanted > allowed:
            raise LogError("busy", self._refusal)
        self.used += amount
        self._by_source[source] = wanted

    def release(self, source: bytes, amount: int) -> None:
        self.used -= amount
        if share := self._by_source.pop(source, 0) - amount:
            self._by_source[source] = share


def _find_exceeded(
    quota: Quota, source: bytes, size: int, share: Share | None, frees_space: bool = False
) -> str:
    exceeded = quota.find_exceeded(source, size, time.monotonic(), frees_space)
    is_share_full = share and share.used_bytes + size > quota.share_bytes
    # Waiting for the daily limit would not help a full share.
    return "share" if is_share_full and exceeded != "application" else exceeded


class Store:
    """The service sets `engine` once it is prepared, and keeps its configuration current."""

    def __init__(self, now_ms: Callable[[bytes], int], memory_bytes: int = UNLIMITED) -> None:
        """Transfers and open rooms get half of the memory each. `now_ms` takes a cluster."""
        self.now_ms = now_ms
        half_bytes = memory_bytes // 2
        self.engine: Engine | None = None
        self.quotas: dict[bytes, Quota] = {}  # by cluster
        self.given_up: set[bytes] = set()  # clusters whose history is explicitly off
        self.hosts: Container[str] = ()
        self.rooms: dict[Room, RoomLog] = {}
        self.indexes = NameIndexes(self._count_evicted_index)
        self.buffers = Budget(
            BUFFER_BYTES, half_bytes, "transfers in progress", LARGEST_UPLOAD_BYTES
        )
        self.events = dict.fromkeys(EVENTS, 0)
        self.refusals = dict.fromkeys(REFUSALS, 0)
        self.write_error = "", 0.0  # and when; cleared by the next commit
        self.crash = "", 0.0  # the last unexpected exception, and when
        self.loss = "", 0.0  # the last log that went backwards, and when
        self._closed = ClosedRooms()
        self._shares = Shares()
        self._openings = Budget(OPEN_ROOMS, half_bytes // OPEN_ROOM_BYTES, "open rooms", lends=True)

    @property
    def budgets(self) -> tuple[Budget, Budget]:
        return self.buffers, self._openings

    @property
    def changes(self) -> int:
        """How often clients have changed the history through this service."""
        return self.events["appended"] + self.events["erased"]

    def quota_of(self, cluster: bytes) -> Quota:
        if cluster in self.given_up:
            raise HistoryOffError
        if cluster not in self.quotas:
            raise LogError("no_history", "this cluster has no [[application]] with history")
        return self.quotas[cluster]

    async def open(self, room: Room, source: bytes) -> RoomLog:
        if not self.engine or not self.quota_of(room.cluster).is_prepared:
            raise EngineError("the engine has not started")
        self._openings.take(source, 1)
        if room not in self.rooms:
            self.rooms[room] = RoomLog(self.engine, room, self._note_damage)
        log = self.rooms[room]
        log.users += 1
        if log.users == 1:
            log.witness = self._closed.take(room)
            try:
                await self.engine.watch(room, log.notify)
            except BaseException:  # the connection never gets the log
                await self.release(log, source)
                raise
        return log

    async def release(self, log: RoomLog, source: bytes) -> None:
        self._openings.release(source, 1)
        log.users -= 1
        if self.engine and not log.users:
            del self.rooms[log.room]
            self._closed.keep(log.room, log.witness)
            await self.engine.watch(log.room, None)

    def explain(self, error: Exception) -> LogError:
        """Returns a LogError as it is. Any other exception is logged, and shows in the status."""
        if isinstance(error, LogError):
            return error
        text = f"an internal error, which the journal shows in full: {error!r}"
        if text != self.crash[0]:
            logging.getLogger(__name__).error("history has failed", exc_info=error)
        self.crash = text, time.monotonic()
        return EngineError(text)

    def count_bypassed(self, room: Room, count: int) -> None:
        """A member has received events by gossip that never reached the log."""
        self.quota_of(room.cluster).bypassed = room.id.hex(), time.monotonic()
        self.events["bypassed"] += min(count, BYPASSED_MAX)

    def _count_evicted_index(self) -> None:
        self.events["index_evicted"] += 1

    def _note_damage(self, room: Room) -> None:
        self.events["damaged"] += 1
        self.quota_of(room.cluster).damaged = room.id.hex(), time.monotonic()

    async def erase(self, log: RoomLog, cursor: str) -> None:
        """It may be repeated, also after a later cursor was erased."""
        if logwire.position(cursor) > await self._floor_of(log) and await log.erase(cursor):
            self.events["erased"] += 1
        else:
            await self._erase_purged(log, cursor)

    async def _erase_purged(self, log: RoomLog, cursor: str) -> None:
        assert self.engine is not None  # the room is open
        await purge.erase_purged(self.engine, log.room, cursor)

    async def _floor_of(self, log: RoomLog, certain: bool = False) -> int:
        assert self.engine is not None  # the room is open
        return logwire.position((await self.engine.bounds(log.room, certain)).floor)

    async def append(self, log: RoomLog, source: bytes, request: Request, turn: Turn) -> str:
        """Checks and commits a record, and returns its cursor. Raises LogError.

        Four limits apply. The application's, the source's and an inbox share are counted here, in
        memory. Only the engine knows the size of the room, so it checks that limit in the commit.

            within the three limits   reserve, commit, settle   new, repeat, stale or room full
            beyond one of them        ask the engine            repeat, stale or refused

        Invariants:
        * Nothing is awaited between the check of the limits and the reservation, so concurrent
          appends cannot pass a limit together.
        * Each reservation is settled once, also after an error. Only a new record stays counted.
        * What a record replaces stops counting against the application with its commit.
        * A repeat is confirmed even beyond a limit, because its first response may have been lost.
        * A refusal that passes by itself is `busy`, and no later append of the writer overtakes
          it. Every other refusal is `quota`, and final.
        * A cursor is returned only after the engine has committed the record.
        """
        quota = self.quota_of(log.room.cluster)
        frees_space = bool(request.replaces) and request.expected is not Expected.EMPTY_ROOM
        if request.replaces and not request.expected and not quota.application.history_snapshots:
            raise LogError("denied", NO_SNAPSHOTS)
        record = self._make_record(log.room, request)
        share = await self._find_share(log, source, record.size) if request.is_letter else None
        replaced = None if request.partial else request.replaces
        is_dropped = replaced and await self._is_dropped(log, replaced, request.expected)

        turn.limits = quota.application
        exceeded = _find_exceeded(quota, source, record.size, share, frees_space)
        room_limit = quota.application.history_room_bytes or UNLIMITED
        append = Append(
            record, room_limit, request.replaces, request.partial, expected=request.expected
        )
        try:
            if exceeded:
                stored = await log.append(append._replace(room_bytes_max=NOTHING_NEW), turn)
            else:
                stored = await self._commit_reserved(log, append, turn, source, share)
        except EngineError as error:
            self.write_error = str(error), time.monotonic()
            raise

        if stored is CONFLICT and request.repeat:
            assert self.engine is not None  # the room is open
            stored = await find_original(self.engine, log.room, append)
        if stored is STALE:
            raise LogError("gone", STALE_SNAPSHOT)
        if stored is CONFLICT:
            raise LogError("conflict", "the room has changed; read it again")
        if not stored:
            raise self._refuse(log.room, source, record.size, exceeded or "room")
        self._count_commit(log.room, source, append, stored)
        if replaced and is_dropped:
            await self._erase_purged(log, replaced)
        return stored.cursor

    async def probe(self, log: RoomLog, source: bytes, request: Request) -> None:
        """Raises the LogError that a limit or the storage has for a new record of this size."""
        assert self.engine is not None  # the room is open
        quota = self.quota_of(log.room.cluster)
        size = request.size
        share = await self._find_share(log, source, size) if request.is_letter else None
        room_bytes = (await self.engine.bounds(log.room)).size + size
        exceeded = _find_exceeded(quota, source, size, share)
        if exceeded or room_bytes > (quota.application.history_room_bytes or UNLIMITED):
            raise self._refuse(log.room, source, size, exceeded or "room")
        trial = Record(0, bytes(16), self.now_ms(log.room.cluster), 1, b"", b"\0")
        try:
            await self.engine.append(log.room, [Append(trial, NOTHING_NEW)])
        except EngineError as error:
            self.write_error = str(error), time.monotonic()
            raise

    async def _is_dropped(self, log: RoomLog, cursor: str, expected: Expected | None) -> bool:
        """The commit checks an expectation, which saves a query."""
        if expected:
            return expected is Expected.EMPTY_ROOM
        return logwire.position(cursor) <= await self._floor_of(log)

    def _make_record(self, room: Room, request: Request) -> Record:
        data = request.body
        record_id, event_id = logwire.check_record(data, *room)
        mark = event_id if request.mark else b""
        return Record(0, record_id, self.now_ms(room.cluster), len(data), mark, data)

    async def _find_share(self, log: RoomLog, source: bytes, size: int) -> Share:
        """What a source holds in an inbox. Only a full share asks what the owner has erased."""
        share = self._shares.of(log.room, source)
        if share.used_bytes + size > self.quota_of(log.room.cluster).share_bytes:
            share.drop(await self._floor_of(log, certain=True))
        return share

    async def _commit_reserved(
        self, log: RoomLog, append: Append, turn: Turn, source: bytes, share: Share | None
    ) -> Stored | None:
        """Counts the record against the limits while the engine commits it."""
        quota = self.quota_of(log.room.cluster)
        size = append.record.size
        # Many members may replace one version at once, but only one of their records remains.
        growth = max(0, size - log.last_bytes) if append.expected else size
        stored = None
        quota.pending_bytes += growth
        quota.charge(source, size, time.monotonic())
        if share:
            share.pending_bytes += size
        try:
            stored = await log.append(append, turn)
        finally:
            quota.pending_bytes -= growth
            if not (stored and stored.is_new):
                quota.charge(source, -size, time.monotonic())
            if share:
                share.pending_bytes -= size
        if stored and stored.is_new:
            quota.stored_bytes = max(0, quota.stored_bytes + size - stored.freed_bytes)
            log.last_bytes = stored.room_bytes
            if share:
                share.add(logwire.position(stored.cursor), size, quota.share_bytes)
        return stored

    def _refuse(self, room: Room, source: bytes, size: int, limit: str) -> LogError:
        """Notes the refusal for the operator, and returns the error for the client."""
        self.events[f"{limit}_full"] += 1
        now_s = time.monotonic()
        if quota := self.quotas.get(room.cluster):  # a reload may have removed it
            quota.note_source(source, size if limit == "source" else 0, now_s)
            if limit == "room":
                quota.note_room(room.id, quota.application.history_room_bytes, size, now_s)
            if limit == "source" and size <= (quota.application.history_source_bytes or UNLIMITED):
                return DailyLimitError(quota.refill_s(source, size, now_s))
        return LogError("quota", FULL[limit])

    def _count_commit(self, room: Room, source: bytes, append: Append, stored: Stored) -> None:
        self.write_error = "", 0.0
        self.events["appended" if stored.is_new else "repeated"] += 1
        if stored.is_new and append.replaces and not append.is_partial:
            self.events["replaced" if append.expected else "snapshots"] += 1
        if quota := self.quotas.get(room.cluster):  # a reload may have removed it
            now_s = time.monotonic()
            quota.note_source(source, 0, now_s)
            if stored.is_new:
                quota.note_room(room.id, stored.room_bytes, 0, now_s)

    async def measure_crowded(self, engine: Engine) -> None:
        """Lets the condition of a full room end when records were dropped. Raises EngineError."""
        for cluster, quota in list(self.quotas.items()):
            for room_id, crowding in list(quota.crowded_rooms.items()):
                crowding.used_bytes = (await engine.glance(Room(cluster, room_id))).size

    async def poll_forever(self) -> None:
        while True:
            await asyncio.sleep(self.engine.poll_s if self.engine else POLL_S)
            self.indexes.expire()
            is_due = self.rooms and self.engine and await self.engine.needs_poll()
            for log in self.rooms.values():
                log.forget_pages()
            logs = [log for log in self.rooms.values() if is_due or log.witness.has_doubt]
            for start in range(0, len(logs), POLL_ROOMS):
                await asyncio.sleep(POLL_S if start else 0)
                await asyncio.gather(*map(self._poll, logs[start : start + POLL_ROOMS]))

    async def _poll(self, log: RoomLog) -> None:
        await log.poll()
        with suppress(LogError):  # the doubt stays
            if log.witness.has_doubt and (lost := await log.witness.check(log.verify)):
                self.events["rewound"] += 1
                text = f"the log of room {log.room.id.hex()} went backwards and lost event {lost}"
                self.loss = text, time.monotonic()
