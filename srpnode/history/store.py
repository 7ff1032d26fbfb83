"""What all connections of a service share: open rooms, quotas, buffer space and counters."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

from srpnode.core import logwire
from srpnode.core.logwire import LogError
from srpnode.history.engine import STALE, UNLIMITED, Append, Engine, EngineError, Record, Room
from srpnode.history.quota import LOW_PERCENT, Quota
from srpnode.history.requests import Request
from srpnode.history.room import RoomLog
from srpnode.history.shares import Share, Shares
from srpnode.history.turns import Turn
from srpnode.history.witness import ClosedRooms

BUFFER_BYTES = 256_000_000  # of requests and responses in progress
OPEN_ROOMS = 200_000  # counted once for each connection
SOURCE_SHARE = 4  # one source gets at most a quarter of either
OPEN_ROOM_BYTES = 8_000  # with its waiting read and a shared page
LARGEST_UPLOAD_BYTES = logwire.RECORD_BYTES_MAX + 1_000_000  # and the small requests beside it
POLL_ROOMS, POLL_S = 200, 1.0
BYPASSED_MAX = 1_000_000  # counted for one report
REFUSALS = (
    *("busy", "unavailable", "no_history", "denied", "quota"),
    *("too_large", "malformed", "gone", "closed"),
)
EVENTS = (
    *("appended", "repeated", "delivered", "gaps"),
    *(
        "application_full",
        "room_full",
        "source_full",
        "share_full",
        "snapshots",
        "erased",
        "damaged",
        "bypassed",
        "rewound",
    ),
)
FULL = {
    "application": "the application's history is full; the operator can raise history_bytes",
    "room": "the room's history is full; the operator can raise history_room_bytes",
    "source": "this address has stored too much today; the operator can raise history_source_bytes",
    "share": "this address has filled its share of the inbox; try again when its owner erases it",
}
NO_SNAPSHOTS = "this application has no snapshots; the operator can set history_snapshots = true"
STALE_SNAPSHOT = "the room no longer has the cursor to replace; read on, and make a new snapshot"


class HistoryOffError(LogError):
    """The operator has given an application's history up, so clients must not wait for it."""

    def __init__(self) -> None:
        super().__init__("no_history", "the operator has turned this application's history off")


class Budget:
    """An amount that sources share."""

    def __init__(self, most: int, affordable: int, name: str, least_share: int = 0) -> None:
        """`most` applies if memory is plentiful. A source can always have `least_share` of that."""
        self.used = 0
        self.name = name
        self.crowded = b"", 0.0  # the last source that came near its share, and when
        self._limit = min(most, max(affordable, least_share))
        self._share = min(most // SOURCE_SHARE, max(affordable // SOURCE_SHARE, least_share))
        remedy = ", or have the operator raise http.memory_bytes" if affordable < most else ""
        self._refusal = f"the service has too many {name}; try again{remedy}"
        self._by_source: dict[bytes, int] = {}

    def take(self, source: bytes, amount: int) -> None:
        """Raises LogError."""
        share = self._by_source.get(source, 0) + amount
        if 100 * share >= LOW_PERCENT * self._share:
            self.crowded = source, time.monotonic()
        if self.used + amount > self._limit or share > self._share:
            raise LogError("busy", self._refusal)
        self.used += amount
        self._by_source[source] = share

    def release(self, source: bytes, amount: int) -> None:
        self.used -= amount
        if share := self._by_source.pop(source, 0) - amount:
            self._by_source[source] = share


class Store:
    """The service sets `engine` once it is prepared, and keeps its configuration current."""

    def __init__(self, now_ms: Callable[[bytes], int], memory_bytes: int = UNLIMITED) -> None:
        """Transfers and open rooms get half of the memory each. `now_ms` takes a cluster."""
        self.now_ms = now_ms
        half_bytes = memory_bytes // 2
        self.engine: Engine | None = None
        self.quotas: dict[bytes, Quota] = {}  # by cluster
        self.given_up: set[bytes] = set()  # clusters whose history is explicitly off
        self.hosts: set[str] = set()
        self.rooms: dict[Room, RoomLog] = {}
        self.buffers = Budget(
            BUFFER_BYTES, half_bytes, "transfers in progress", LARGEST_UPLOAD_BYTES
        )
        self.events = dict.fromkeys(EVENTS, 0)
        self.refusals = dict.fromkeys(REFUSALS, 0)
        self.write_error = "", 0.0  # and when; cleared by the next commit
        self.loss = "", 0.0  # the last log that went backwards, and when
        self._closed = ClosedRooms()
        self._shares = Shares()
        self._openings = Budget(OPEN_ROOMS, half_bytes // OPEN_ROOM_BYTES, "open rooms")

    @property
    def budgets(self) -> tuple[Budget, Budget]:
        return self.buffers, self._openings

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
        log = self.rooms[room] = self.rooms.get(room) or RoomLog(
            self.engine, room, self._note_damage
        )
        log.users += 1
        if log.users == 1:
            log.witness = self._closed.take(room)
            try:
                await self.engine.watch(room, log.notify)
            except asyncio.CancelledError:  # the connection has ended, and never gets the log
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

    def count_bypassed(self, room: Room, count: int) -> None:
        """A member has received events by gossip that never reached the log."""
        self.quota_of(room.cluster).bypassed = room.id.hex(), time.monotonic()
        self.events["bypassed"] += min(count, BYPASSED_MAX)

    def _note_damage(self, room: Room) -> None:
        self.events["damaged"] += 1
        self.quota_of(room.cluster).damaged = room.id.hex(), time.monotonic()

    async def erase(self, log: RoomLog, cursor: str) -> None:
        """It may be repeated, also after a later cursor was erased."""
        if logwire.position(cursor) > await self._floor_of(log):
            await log.drop(cursor)
            self.events["erased"] += 1

    async def _floor_of(self, log: RoomLog) -> int:
        assert self.engine is not None  # the room is open
        return logwire.position((await self.engine.bounds(log.room)).floor)

    async def append(self, log: RoomLog, source: bytes, request: Request, turn: Turn) -> str:
        """Checks and commits a record, and returns its cursor."""
        quota, data = self.quota_of(log.room.cluster), request.body
        if (is_snapshot := bool(request.replaces)) and not quota.application.history_snapshots:
            raise LogError("denied", NO_SNAPSHOTS)
        record_id, event_id = logwire.check_record(data, *log.room)
        mark = event_id if request.mark else b""
        record = Record(0, record_id, self.now_ms(log.room.cluster), len(data), mark, data)
        is_letter = request.is_letter
        share = self._shares.of(log.room, source) if is_letter else Share()
        if is_letter and share.used_bytes + record.size > quota.share_bytes:
            share.drop(await self._floor_of(log))
        # Also over a limit the engine is asked, because a repeat must still be confirmed.
        exceeded = quota.find_exceeded(source, record.size, time.monotonic(), is_snapshot)
        if is_letter and share.used_bytes + record.size > quota.share_bytes:
            exceeded = exceeded or "share"
        limit = 0 if exceeded else quota.application.history_room_bytes or UNLIMITED
        reserved, stored = 0 if exceeded else record.size, None
        quota.reserve(source, reserved, time.monotonic())
        share.pending_bytes += reserved
        try:
            stored = await log.append(
                Append(record, limit, request.replaces, request.partial), turn
            )
        except EngineError as error:
            self.write_error = str(error), time.monotonic()
            raise
        finally:
            quota.settle(source, reserved, time.monotonic(), bool(stored and stored.is_new))
            share.pending_bytes -= reserved
        if stored is STALE:
            raise LogError("gone", STALE_SNAPSHOT)
        if is_letter and stored and stored.is_new:
            share.add(logwire.position(stored.cursor), record.size, quota.share_bytes)
        refused_bytes = 0 if stored else record.size
        quota.note_source(source, refused_bytes if exceeded == "source" else 0, time.monotonic())
        if stored.is_new if stored else not exceeded:
            used_bytes = stored.room_bytes if stored else limit
            quota.note_room(log.room.id, used_bytes, refused_bytes, time.monotonic())
        if not stored:
            self.events[f"{exceeded or 'room'}_full"] += 1
            raise LogError("quota", FULL[exceeded or "room"])
        self.write_error = "", 0.0
        self.events["snapshots"] += is_snapshot and stored.is_new and not request.partial
        self.events["appended" if stored.is_new else "repeated"] += 1
        return stored.cursor

    async def measure_crowded(self, engine: Engine) -> None:
        """Lets the condition of a full room end when records were dropped. Raises EngineError."""
        for cluster, quota in list(self.quotas.items()):
            for room_id, crowding in list(quota.crowded_rooms.items()):
                crowding.used_bytes = (await engine.glance(Room(cluster, room_id))).size

    async def poll_forever(self) -> None:
        while True:
            await asyncio.sleep(self.engine.poll_s if self.engine else POLL_S)
            logs = list(self.rooms.values())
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
