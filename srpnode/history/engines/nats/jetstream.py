"""The engine for many servers. A confirmed record is on a majority of its NATS replicas.

Services keep only caches. An append names the room's last message, and JetStream refuses it if
another service came first; so positions are consecutive without any lock or consumer.
"""

import os
import time
from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from srpnode.config.schema import History
from srpnode.core.logwire import PAGE_BYTES, PART_BYTES, LogError, position
from srpnode.core.stamps import Stamps
from srpnode.history import tombstones
from srpnode.history.engine import (
    CONFLICT,
    SKEW_MS,
    STALE,
    UNLIMITED,
    Append,
    Bounds,
    EngineError,
    Growth,
    Notify,
    OnCrash,
    Record,
    Room,
    Stored,
)
from srpnode.history.engines.nats import batches
from srpnode.history.engines.nats.batches import Batch, Link
from srpnode.history.engines.nats.broker import PATIENCE_S, Broker, Message, Source
from srpnode.history.engines.nats.capacity import Capacity
from srpnode.history.engines.nats.floors import Floors
from srpnode.history.engines.nats.shared_reads import SharedReads
from srpnode.history.engines.nats.streams import NOTICES, Streams, stream_of, subject_of
from srpnode.history.scan import drop_older, scan_readable

CACHE_BYTES = 32_000_000
BATCH_OVERHEAD_BYTES = 2_000  # of Python objects
# Repeats are looked for this far back from a room's newest record.
REPEAT_MS = 120_000
REPEAT_BATCHES = 256
REPEAT_RECORDS = 16_384
RECENT_IDS = 100_000
SWEEP_MS = 86_400_000
SOUND_VERSION = 2, 15, 1  # the oldest one that has passed bench/durability.py
LOCAL_STORE = "/var/lib/nats"  # of a server on this machine


@dataclass(slots=True)
class Watch:
    """An open room. Its floor and its last batch may be outdated."""

    notify: Notify
    floor: Link | None = None
    head: Link | None = None


class JetStreamEngine:
    """Implements Engine."""

    commit_bytes = PAGE_BYTES
    poll_s = 15.0
    sync_s = 180.0  # by default, NATS syncs every two minutes

    def __init__(self, settings: History, on_crash: OnCrash | None = None) -> None:
        self.warning = ""
        self.defect = ""
        self._broker = Broker(settings, on_crash)
        self._streams = Streams(self._broker, settings.replicas)
        self._floors = Floors(self._broker)
        self._capacity = Capacity(self._broker, LOCAL_STORE)
        self._shared_reads = SharedReads(self._read_readable_bounds)
        self._is_replicated = settings.replicas > 1
        self._prepared: set[bytes] = set()
        self._swept_ms: dict[bytes, int] = {}  # by cluster: the time up to which rooms were checked
        self._cache: OrderedDict[tuple[Room, str], tuple[Batch, int]] = OrderedDict()
        self._cache_bytes = 0
        self._recent: OrderedDict[bytes, int] = OrderedDict()  # positions by record ID
        self._watches: dict[Room, Watch] = {}

    async def prepare(self, clusters: list[bytes]) -> None:
        await self._broker.connect()
        for cluster in set(clusters) - self._prepared:
            await self._streams.create(cluster)
            self._prepared.add(cluster)

    async def close(self) -> None:
        self._shared_reads.close()
        await self._broker.close()

    async def identities(self) -> list[str]:
        return await self._floors.read_identities()

    async def add_identities(self, identities: list[str]) -> None:
        await self._floors.add_identities(identities)

    async def stamps(self) -> Stamps:
        return await self._floors.read_stamps()

    async def add_stamps(self, new: Stamps) -> None:
        await self._floors.add_stamps(new)

    async def audit(self) -> None:
        """A room is a chain of batches, so a walk notices each missing one by itself."""

    async def append(self, room: Room, appends: list[Append]) -> list[Stored | None]:
        if self._capacity.count(sum(each.record.size for each in appends)):
            with suppress(EngineError):  # this room's stream may still work
                await self.usage()
        self._capacity.require_space()
        appends = [_correct_time(each, self._streams.now_ms()) for each in appends]
        erases = any(each.erases for each in appends)
        is_strict = any(each.expected for each in appends)
        tokens: dict[bytes, bytes] = {}
        buried = 0  # the last position whose tombstone is written
        deadline_s = time.monotonic() + PATIENCE_S
        guess = None if erases else await self._recall(room)  # tombstones rest on the floor
        source = Source.LEADER
        while time.monotonic() < deadline_s:
            floor, head = guess or await self._load(room, source)
            if not head:  # the floor alone sets the position, and JetStream cannot check it
                floor, _ = await self._streams.read_floor(room, Source.TRUE_LEADER)
            results, new, new_floor = await self._plan(room, floor, head, appends)
            is_guess = guess is not None
            guess = None
            if is_guess and len(new) < len(appends):
                continue  # JetStream checks the head, but a repeat or a refusal rests on the floor
            if source is Source.LEADER and (None in results or STALE in results):
                source = Source.TRUE_LEADER  # a refusal is final
                continue
            if large := [each for each in new if each.is_large and each.id not in tokens]:
                tokens |= {each.id: await self._upload(room, each) for each in large}
                deadline_s = time.monotonic() + PATIENCE_S
                continue  # small records may have passed meanwhile
            if new and erases and new_floor.position > max(floor.position, buried):
                await self._write_tombstones(room, _to_bounds(floor, head), new_floor.position)
                buried = new_floor.position
                deadline_s = time.monotonic() + PATIENCE_S
            new = [each._replace(data=tokens[each.id]) if each.is_large else each for each in new]
            earlier = [new_floor._replace(number=0, sequence=0)]
            earlier += head.links_for_next()[1:] if head else ()
            after = earlier[-1].sequence, floor.cursor
            if new and appends[0].skips_positions(earlier[-1].cursor):
                earlier = [_link_to(appends[0].starts_at)]
            subject = subject_of(room, "batch")
            data = batches.encode(earlier, new)
            sequence = await self._broker.publish(subject, data, *after, is_strict) if new else 0
            if sequence or not new:
                self._take_notice(room, Message(subject, sequence, "", data) if new else None)
                for append, stored in zip(appends, results, strict=True):
                    if append.record.mark and stored and stored is not STALE:
                        await self._mark(room, append.record.mark, position(stored.cursor))
                if new and any(each.replaces and not each.is_partial for each in appends):
                    with suppress(EngineError):  # the next drop removes what is left
                        await self._drop(room, new_floor)
                return results
        raise LogError("busy", "too many services append to this room at once; try again")

    async def bounds(self, room: Room, certain: bool = False) -> Bounds:
        return _to_bounds(*await self._load(room, Source.TRUE_LEADER if certain else Source.LEADER))

    async def readable_bounds(self, room: Room) -> Bounds:
        return await self._shared_reads.read(room)

    async def needs_poll(self) -> bool:
        return True

    async def glance(self, room: Room) -> Bounds:
        return _to_bounds(*await self._load(room, Source.REPLICA))

    async def read(self, room: Room, bounds: Bounds, positions: range) -> list[Record]:
        head = await self._follow(room, Link(sequence=bounds.address, cursor=bounds.head))
        path = [head] if head else []
        records = []
        size = 0
        for wanted in positions:
            record = await self._seek(room, path, wanted)
            if not isinstance(record, Record) or (size := size + record.page_bytes) > PAGE_BYTES:
                break
            records.append(record)
        return records

    async def read_part(self, room: Room, record: Record, offset: int) -> bytes | None:
        message = await self._find_last(room, f"part.{record.data.hex()}.{offset}")
        return message.data if message else None

    async def find(self, room: Room, mark: bytes) -> int:
        message = await self._find_last(room, f"mark.{mark.hex()}")
        return int(message.data) if message else 0

    async def watch(self, room: Room, notify: Notify | None) -> None:
        if notify:
            self._watches[room] = Watch(notify)
        else:
            self._watches.pop(room, None)
        subject = NOTICES + subject_of(room, "batch")
        await self._broker.watch(subject, partial(self._take_notice, room) if notify else None)

    async def drop(self, room: Room, cursor: str, erases: bool = False) -> bool:
        for source in Source.LEADER, Source.TRUE_LEADER:
            old_floor, head = await self._load(room, source)
            if floor := await self._locate(room, old_floor, head, cursor):
                break
        if not floor:
            return False
        if erases:
            await self._write_tombstones(room, _to_bounds(old_floor, head), floor.position)
        await self._drop(room, floor)
        return True

    def tombstones(self, room: Room) -> AsyncIterator[bytes]:
        return self._floors.read_tombstones(room)

    async def newest_tombstones(self, room: Room) -> bytes:
        return await self._floors.read_newest_tombstones(room)

    async def recent_tombstones(self, room: Room) -> bytes:
        return await self._floors.read_recent_tombstones(room)

    async def tombstone_bytes(self, cluster: bytes) -> int:
        return await self._floors.measure_tombstones(cluster)

    async def add_tombstones(self, room: Room, data: bytes) -> None:
        await self._floors.add_tombstones(room, data)

    async def trim(self, cluster: bytes, before_ms: int) -> None:
        """A stream expires in order of arrival, so imported records need a look at each room."""
        await self._streams.trim(cluster, before_ms)
        if before_ms != UNLIMITED:
            await self._floors.forget(cluster, before_ms)
        swept_ms = min(before_ms, self._swept_ms.get(cluster, before_ms))
        self._swept_ms[cluster] = swept_ms
        if before_ms - swept_ms >= SWEEP_MS:
            self._swept_ms[cluster] = before_ms
            async for room in self.rooms(cluster):
                await drop_older(self, room, before_ms)

    async def estimate_due(self, cluster: bytes, before_ms: int) -> int:
        return await self._streams.estimate_due(cluster, before_ms)

    async def start_at(self, room: Room, floor: str) -> None:
        if not await self._get_last(room, "batch"):
            await self._streams.raise_floor(room, _link_to(floor))

    async def usage(self) -> dict[bytes, int]:
        sizes, offline = await self._streams.inspect()
        self._prepared &= sizes.keys()  # streams that were deleted are created again
        await self._capacity.check(sum(sizes.values()))
        absent = [f"NATS replicas are offline: {', '.join(sorted(offline))}"] if offline else []
        self.warning = "; ".join(absent + self._capacity.warnings())
        version = self._broker.version
        is_unsound = self._is_replicated and () < version < SOUND_VERSION
        name = ".".join(map(str, version))
        defect = f"NATS {name} is older than 2.15.1, and may lose confirmed events in a failover"
        self.defect = defect if is_unsound else ""
        return sizes

    def rooms(self, cluster: bytes) -> AsyncIterator[Room]:
        return self._streams.rooms(cluster)

    async def _plan(
        self, room: Room, floor: Link, head: Batch | None, appends: list[Append]
    ) -> tuple[list[Stored | None], list[Record], Link]:
        """If `head` is still the last batch: each result, the records to add, and the new floor."""
        last = floor
        time_ms = 0
        if head:
            last = head.link
            time_ms = head.records[-1].time_ms
            await self._learn_recent(room, head)
            needed = last.total_bytes + sum(each.record.size for each in appends)
            if not floor.position and any(0 < each.room_bytes_max < needed for each in appends):
                floor = await self._find_floor(room, floor, head)
        size = last.total_bytes - floor.total_bytes
        results: list[Stored | None] = []
        new: dict[bytes, Record] = {}
        end = _to_bounds(floor, head).head
        for append in appends:
            record = append.record
            replaces = append.replaces or floor.cursor
            original: Record | Link | None = new.get(record.id)
            recent = self._recent.get(record.id, 0)
            if not original and head and recent > append.last_dropped(floor.position):
                original = await self._seek(room, [head], recent)
            if isinstance(original, Record) and original.id == record.id:
                results.append(Stored(original.cursor, is_new=False))
            elif append.conflicts_with(floor.cursor, end):
                results.append(CONFLICT)
            elif not (raised := await self._locate(room, floor, head, replaces)):
                results.append(STALE)
            elif not append.fits(size, replaced := raised.total_bytes - floor.total_bytes):
                results.append(None)
            else:
                freed = 0 if append.is_partial else replaced
                if not append.is_partial:
                    floor = raised
                if append.skips_positions(last.cursor):
                    last = _link_to(append.starts_at)
                size = size - freed + record.size
                time_ms = append.time_after(time_ms)
                record = record._replace(position=last.position + len(new) + 1, time_ms=time_ms)
                new[record.id] = record
                end = record.cursor
                results.append(Stored(record.cursor, True, size, freed))
        return results, list(new.values()), floor

    async def _locate(
        self, room: Room, floor: Link, head: Batch | None, cursor: str
    ) -> Link | None:
        """The floor after a drop up to a cursor. None if the room does not have that cursor."""
        if cursor == floor.cursor:
            return floor
        if head and (at := position(cursor)) > floor.position:
            record = await self._seek(room, path := [head], at)
            if isinstance(record, Record) and record.cursor == cursor:
                return path[-1].link_at(at)
        return None

    async def _write_tombstones(self, room: Room, bounds: Bounds, last: int) -> None:
        """They are in another stream, so they come first: no removal is committed without them."""
        data = bytearray()
        async for record in scan_readable(self, room, bounds):
            if record.position > last:
                break
            data += tombstones.encode(record.id, record.time_ms)
        await self._floors.add_tombstones(room, bytes(data))

    async def _drop(self, room: Room, floor: Link) -> None:
        if floor.sequence:
            await self._streams.drop(room, floor)
            self._take_notice(room, None)
            await self._broker.announce(NOTICES + subject_of(room, "batch"))

    async def _learn_recent(self, room: Room, head: Batch) -> None:
        batch: Batch | None = head
        found: list[tuple[bytes, int]] = []
        while batch and head.link.number - batch.link.number < REPEAT_BATCHES:
            last = batch.records[-1]
            is_old = head.records[-1].time_ms - last.time_ms > REPEAT_MS
            if is_old or len(found) > REPEAT_RECORDS or self._recent.get(last.id) == last.position:
                break
            found += ((each.id, each.position) for each in reversed(batch.records))
            batch = await self._follow(room, batch.earlier[-1])
        self._recent.update(reversed(found))
        while len(self._recent) > RECENT_IDS:
            self._recent.popitem(last=False)

    async def _upload(self, room: Room, record: Record) -> bytes:
        token = os.urandom(batches.TOKEN_BYTES)
        for offset in range(0, record.size, PART_BYTES):
            subject = subject_of(room, f"part.{token.hex()}.{offset}")
            await self._broker.publish(subject, record.data[offset : offset + PART_BYTES])
        return token

    async def _mark(self, room: Room, mark: bytes, at: int) -> None:
        kind = f"mark.{mark.hex()}"
        while not (old := await self._get_last(room, kind)) or int(old.data) < at:
            after = old.sequence if old else 0
            if await self._broker.publish(subject_of(room, kind), b"%d" % at, after):
                return

    async def _recall(self, room: Room) -> tuple[Link, Batch] | None:
        """What _load() is likely to return, usually without a request."""
        watch = self._watches.get(room)
        if watch and (floor := watch.floor) and watch.head:
            head = await self._follow(room, watch.head)
            if head:
                return max(floor, head.earlier[0], key=lambda link: link.position), head
        return None

    async def _load(self, room: Room, source: Source) -> tuple[Link, Batch | None]:
        """The floor and the last batch. Trimming writes the floor first, so we read it last."""
        head = await self._read_head(room, source)
        floor, _ = await self._streams.read_floor(room, source)
        if floor.position and (not head or head.link.position <= floor.position):
            # A snapshot between the two reads must not make the room look empty.
            head = await self._read_head(room, source) or head
        # A floor without a batch is from an import, which a first append may have overtaken.
        if head and not (floor.sequence and floor.position >= head.earlier[0].position):
            floor = head.earlier[0]
        if source is not Source.REPLICA and (watch := self._watches.get(room)):
            watch.floor = floor
            watch.head = head.link if head else None
        return floor, head

    async def _read_readable_bounds(self, room: Room) -> Bounds:
        floor, head = await self._load(room, Source.TRUE_LEADER)
        if head:
            floor = await self._find_floor(room, floor, head)
        return _to_bounds(floor, head)

    async def _read_head(self, room: Room, source: Source) -> Batch | None:
        message = await self._get_last(room, "batch", source)
        return self._decode(room, message) if message else None

    async def _find_floor(self, room: Room, floor: Link, head: Batch) -> Link:
        """Finds the true floor, in case its message has expired or batches were deleted in NATS."""
        while isinstance(missing := await self._seek(room, [head], floor.position + 1), Link):
            floor = missing
        return floor

    async def _seek(self, room: Room, path: list[Batch], wanted: int) -> Record | Link | None:
        """The record at a position, or the link to a batch on the way that no longer exists.

        `path` starts at the head, and is updated so that a neighbouring record is cheap to find.
        """
        while path and path[-1].link.position < wanted:
            path.pop()
        if not path:
            return None
        while link := path[-1].link_towards(wanted):
            if not (batch := await self._follow(room, link)):
                return link
            path.append(batch)
        return path[-1].records[wanted - path[-1].records[0].position]

    async def _follow(self, room: Room, link: Link) -> Batch | None:
        if not link.sequence:
            return None
        cached = self._cache.get((room, link.cursor))
        if cached and cached[0].link.sequence == link.sequence:
            self._cache.move_to_end((room, link.cursor))
            return cached[0]
        message = await self._broker.find(stream_of(room), seq=link.sequence)
        if message and message.subject == subject_of(room, "batch"):
            batch = self._decode(room, message)
            return batch if batch.link.cursor == link.cursor else None
        return None

    async def _get_last(
        self, room: Room, kind: str, source: Source = Source.LEADER
    ) -> Message | None:
        return await self._broker.get_last(stream_of(room), subject_of(room, kind), source)

    async def _find_last(self, room: Room, kind: str) -> Message | None:
        return await self._broker.find(stream_of(room), last_by_subj=subject_of(room, kind))

    def _take_notice(self, room: Room, notice: Message | None) -> None:
        """A notice is a copy of the batch, so live readers cost no request."""
        if not (watch := self._watches.get(room)):
            return
        watch.head = None
        growth = None
        if notice:
            with suppress(EngineError):  # reading the room reports it
                link, earlier, records = self._decode(room, notice)
                size = sum(record.size for record in records)
                growth = Growth(
                    earlier[-1].cursor, link.cursor, size, link.sequence, records, False
                )
                watch.head = link
        watch.notify(growth)

    def _decode(self, room: Room, message: Message) -> Batch:
        """Decodes a batch and caches it."""
        batch = batches.decode(message.sequence, message.data)
        key = (room, batch.link.cursor)
        size = len(message.data) + BATCH_OVERHEAD_BYTES
        self._cache_bytes += size - self._cache.pop(key, (None, 0))[1]
        self._cache[key] = batch, size
        while self._cache_bytes > CACHE_BYTES:
            self._cache_bytes -= self._cache.popitem(last=False)[1][1]
        return batch


def _correct_time(append: Append, now_ms: int) -> Append:
    """Other services would take the records of one whose clock is behind for expired."""
    if append.keeps_time or append.record.time_ms >= now_ms - SKEW_MS:
        return append
    return append._replace(record=append.record._replace(time_ms=now_ms))


def _link_to(floor: str) -> Link:
    """The floor of an imported room, which no batch precedes."""
    return Link(position=position(floor), cursor=floor)


def _to_bounds(floor: Link, head: Batch | None) -> Bounds:
    if not head or head.link.position <= floor.position:
        return Bounds(floor.cursor, floor.cursor)
    size = head.link.total_bytes - floor.total_bytes
    return Bounds(floor.cursor, head.link.cursor, size, head.link.sequence)
