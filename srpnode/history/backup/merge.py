"""Imports an export into an engine while services run.

An import merges. For each room it takes these steps, and can be repeated after a crash in any:

1. Add the file's tombstones to the store, and remove the records that they name.
   The outdated version of a value gets a tombstone too (renewals.py).
2. Append the file's records and holes that the store lacks, unless they are expired or erased.
3. If clients wrote to the room first, move their records behind the imported ones.

In a room that no client has written to, each record keeps its position, and so its cursor.

If step 1 would empty a room, the removal shares a commit with the first append. Otherwise a value
would be null for a moment, and an update could start from there.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import chain, islice, takewhile
from typing import BinaryIO, NamedTuple

from srpnode.core import stamps
from srpnode.core.logwire import PAGE_BYTES, PAGE_RECORDS, position
from srpnode.core.stamps import Stamps
from srpnode.history import identity, tombstones
from srpnode.history.backup import archive, renewals
from srpnode.history.backup.archive import Section, Summary
from srpnode.history.backup.inventory import Inventory
from srpnode.history.backup.tombstone_sets import STEP_ROWS, Tombstones, TombstoneSets, open_sets
from srpnode.history.engine import STALE, START, UNLIMITED, Append, Engine, Record, Room, Stored
from srpnode.history.scan import load, scan_readable

ROOMS_AT_ONCE = 16

Warn = Callable[[Room, str], None]  # gets `diverged` or `emptied`


class Had(NamedTuple):
    """What a server knows about the histories that it has had."""

    identities: list[str]
    clusters: set[bytes]  # of its applications; empty without a configuration
    stamps: Stamps


async def import_file(
    engine: Engine,
    file: BinaryIO,
    cutoffs_ms: dict[bytes, int],
    is_wanted: Callable[[Room], bool],
    warn: Warn,
    had: Had | None = None,
    start: int = 0,
) -> Counter[str]:
    """Checks the export, which begins at `start`, then imports the wanted rooms. Raises LogError.

    After an import of all rooms, the store continues the file's history.

    Counts the `rooms` that were wanted, the records `imported`, `expired`, `erased` and `lost`, and
    the rooms that had newer records: `reordered` if those were moved to the end, else `unordered`.
    A value that both the store and the file have changed counts as `diverged`, and one that ends
    as null as `emptied`. `warn` hears of both at once, because a repeat may find no trace of them.
    """
    sections, summary = archive.check(file, start)
    wanted = [section for section in sections if is_wanted(section.room)]
    await engine.prepare(list({section.room.cluster for section in wanted}))
    if await identity.has_rooms(engine):  # it has a history of its own
        await identity.establish(engine)
    counts = Counter(rooms=len(wanted))
    remaining = iter(wanted)

    async def work(sets: TombstoneSets) -> None:
        for section in remaining:
            cutoff_ms = cutoffs_ms.get(section.room.cluster, 0)
            with sets.new() as erased, sets.new_inventory() as present:
                room_import = RoomImport(engine, section.room, cutoff_ms, counts, erased, present)
                await room_import.run(section, sets, warn)

    with open_sets() as sets:
        await asyncio.gather(*(work(sets) for _ in range(ROOMS_AT_ONCE)))
    if len(wanted) == len(sections) and not summary.is_selection:
        summary = summary._replace(
            identities=summary.identities or _guess_identities(sections, had)
        )
        await _settle(engine, summary, counts["imported"] > 0, had.stamps if had else {})
        await engine.add_identities(summary.identities)
    return counts


async def _settle(engine: Engine, file: Summary, has_added: bool, seen: Stamps) -> None:
    """After a deliberate restore, the store is the history, although it lacks the newest events.

    An export of another history is no restore. Nor is one that brings nothing new, or one of an
    old copy that goes into an empty store.
    """
    own = identity.own(await engine.identities())
    present = await engine.stamps()
    if own == identity.UNNAMED:
        is_restore = not file.lacks_history
    elif own in file.identities:
        is_restore = has_added or bool(stamps.find_lacking(present, file.stamps))
    else:
        return
    new = stamps.join(present, file.stamps)
    if is_restore:
        new[stamps.SETTLED] = stamps.next_ms(stamps.join(new, seen), time.time())
    await engine.add_stamps(new)


def _guess_identities(sections: list[Section], had: Had | None) -> list[str]:
    """An export of 0.4.0 or earlier names no history.

    It can only be of one that began in such a release, and it has one of the server's applications.
    """
    clusters = {section.room.cluster for section in sections}
    if not had or not clusters or (had.clusters and had.clusters.isdisjoint(clusters)):
        return [identity.UNNAMED]
    return [*filter(identity.is_released, had.identities), identity.UNNAMED]


class RoomImport:
    def __init__(
        self,
        engine: Engine,
        room: Room,
        cutoff_ms: int,
        counts: Counter[str],
        erased: Tombstones,
        present: Inventory,
    ) -> None:
        self._engine = engine
        self._room = room
        self._cutoff_ms = cutoff_ms
        self._counts = counts
        self._erased = erased  # of the store and the file
        self._present = present  # the store's records, before the import adds any
        self._added = 0
        self._has_moved = False
        self._oldest_ms = UNLIMITED  # of the added records
        self._newest_ms = 0

    async def run(self, section: Section, sets: TombstoneSets, warn: Warn) -> None:
        value = await renewals.compare(self._engine, section, self._cutoff_ms)
        if value.has_diverged:
            self._counts["diverged"] += 1
            warn(self._room, "diverged")
        await self._merge(section, sets, value)
        if value.outdated and self._added:
            await self._remove_renewal(value.outdated, sets)
        if loss := await renewals.find_loss(self._engine, self._room, value):
            self._counts[loss] += 1
            warn(self._room, loss)

    async def _merge(
        self, section: Section, sets: TombstoneSets, value: renewals.Comparison
    ) -> None:
        with sets.new() as removed:
            if value.outdated:  # first: the file's tombstones would blur a repeated comparison
                removed.add(tombstones.encode(value.outdated.id, value.outdated.time_ms))
                await self._store_tombstones(removed)
            for data in section.read_tombstones():
                removed.add(value.adapt_tombstones(data))
            await self._store_tombstones(removed)
            outdated = await self._remove_unless_all(removed)

        bounds = await self._engine.bounds(self._room, certain=True)
        bounds = bounds._replace(floor=max(bounds.floor, outdated or START, key=position))
        async for record in scan_readable(self._engine, self._room, bounds):
            self._present.add(record)
        # In this order, a record that a client erases meanwhile is either present or erased.
        await self._erased.load(self._engine.tombstones(self._room))

        records = iter([value.renewal]) if value.renewal else section.read_records()
        floor, first = self._skip_to_first(section.floor, records)
        if not first:
            await self._start(floor, outdated)
            return
        missing = self._find_missing(chain([first], records), position(bounds.floor))
        if outdated and (successor := next(missing, None)):
            old_head = await self._start_with(successor, floor, outdated)
        else:
            await self._start(floor, outdated)
            old_head = position((await self._engine.bounds(self._room, certain=True)).head)
        for page in _pages(missing):
            await self._add([Append(record, keeps_time=True) for record in page])

        if self._added:
            await self._restore_order(old_head)
        elif await self._move_newer(self._present.find_position(first) - 1, first.time_ms + 1):
            self._counts["reordered"] += 1  # an earlier import was interrupted
        if self._has_moved:  # a move may have carried a record past an erase
            with sets.new() as since:
                async for chunk in self._engine.tombstones(self._room):
                    for new in self._erased.merge(chunk):
                        since.add(new)
                if head := await self._remove_unless_all(since):
                    await self._engine.drop(self._room, head)

    async def _remove_renewal(self, old_version: Record, sets: TombstoneSets) -> None:
        """A reader may have renewed the outdated version before its successor was added."""
        bounds = await self._engine.bounds(self._room, certain=True)
        with sets.new() as removed:
            async for record in scan_readable(self._engine, self._room, bounds):
                if record.id == old_version.id:
                    removed.add(tombstones.encode(record.id, record.time_ms))
            await self._store_tombstones(removed)
            await self._remove_unless_all(removed)

    async def _store_tombstones(self, removed: Tombstones) -> None:
        """Adds those that the store lacks."""
        if not removed:
            return
        await self._erased.load(self._engine.tombstones(self._room))
        new = chain.from_iterable(map(self._erased.merge, removed.encode()))
        while portion := b"".join(islice(new, STEP_ROWS)):
            await self._engine.add_tombstones(self._room, portion)

    async def _remove_unless_all(self, removed: Tombstones) -> str | None:
        """Removes the store's records that these tombstones name, and no other.

        If they name all, it only returns the cursor up to which the caller must drop them.
        """
        if not removed:
            return None
        bounds = await self._engine.bounds(self._room, certain=True)
        last = None
        has_passed_live = False
        is_prefix = True
        async for record in scan_readable(self._engine, self._room, bounds):
            if removed.covers(record):
                self._counts["erased"] += not record.is_hole
                last = record
                is_prefix = not has_passed_live
            elif not record.is_hole:
                has_passed_live = True
        if last and not has_passed_live:
            return last.cursor
        if last and is_prefix:
            await self._engine.drop(self._room, last.cursor)
        elif last:  # an engine drops only the oldest records, so all others move, in their order
            await self._rewrite(position(bounds.head), removed)
            self._counts["renumbered"] += 1
        return None

    async def _rewrite(self, head: int, removed: Tombstones) -> None:
        while page := await self._read_oldest(head):
            kept = [await self._load(record) for record in page if not removed.covers(record)]
            if kept:
                await self._replace(page[-1].cursor, kept)
            else:
                await self._engine.drop(self._room, page[-1].cursor)

    def _skip_to_first(self, floor: str, records: Iterator[Record]) -> tuple[str, Record | None]:
        """Expired and erased records raise the floor, so that the others keep their cursors."""
        while (first := next(records, None)) and not self._admit(first):
            floor = first.cursor
        return floor, first

    async def _start(self, floor: str, outdated: str | None) -> None:
        if outdated:
            await self._engine.drop(self._room, outdated)
        if floor != START:
            await self._engine.start_at(self._room, floor)

    async def _start_with(self, record: Record, floor: str, outdated: str) -> int:
        """Does _start() and adds a record, in one commit. Returns the position before it."""
        append = Append(record, keeps_time=True)
        (stored,) = await self._add([append._replace(replaces=outdated, starts_at=floor)])
        if not self._added:  # a client has removed more, or has stored the same record
            await self._start(floor, outdated)
            (stored,) = await self._add([append])
        assert stored is not None  # an import has no limit
        return position(stored.cursor) - 1

    def _admit(self, record: Record) -> bool:
        """Whether a record of the file may be in the store. Counts why not."""
        if record.time_ms < self._cutoff_ms:
            reason = "expired"
        elif self._erased.covers(record) and self._is_absent(record):
            reason = "erased"
        else:
            return True
        self._counts[reason] += not record.is_hole
        return False

    def _is_absent(self, record: Record) -> bool:
        return not self._present.find_position(record)

    def _find_missing(self, records: Iterator[Record], floor: int) -> Iterator[Record]:
        """Holes go with the record that follows them. The last ones go with the one before."""
        holes: list[Record] = []
        is_missing = False
        for record in records:
            if record.is_hole:
                holes.append(record)
                continue
            is_missing = self._is_absent(record) and self._admit(record)
            if is_missing:
                yield from filter(self._is_open, holes)
                yield record
            holes = []
        yield from (h for h in holes if (is_missing or h.position > floor) and self._is_open(h))

    def _is_open(self, hole: Record) -> bool:
        """An older backup may have filled it. A newer record at its position is another one."""
        is_filled = self._present.find_time_ms(hole.position) <= hole.time_ms
        return not is_filled and self._is_absent(hole) and self._admit(hole)

    async def _add(self, appends: list[Append]) -> list[Stored | None]:
        results = await self._engine.append(self._room, appends)
        for append, stored in zip(appends, results, strict=True):
            record = append.record
            if stored and stored.is_new:
                self._added += 1
                self._counts["lost" if record.is_hole else "imported"] += 1
                self._oldest_ms = min(self._oldest_ms, record.time_ms)
                self._newest_ms = max(self._newest_ms, record.time_ms)
        return results

    async def _restore_order(self, old_head: int) -> None:
        """Moves the records of clients that came before the import behind the imported ones."""
        head = position((await self._engine.bounds(self._room, certain=True)).head)
        moved = await self._move_newer(old_head, self._newest_ms)
        was_interrupted = head > old_head + self._added
        if was_interrupted or self._present.find_newest_ms(skipped=moved) > self._oldest_ms:
            self._counts["unordered"] += 1
        elif moved:
            self._counts["reordered"] += 1

    async def _move_newer(self, last: int, since_ms: int) -> int:
        """Moves the room's first records, up to a position, to its end while they are this new."""
        moved = 0
        while count := await self._move_oldest(last, since_ms):
            moved += count
        return moved

    async def _move_oldest(self, last: int, since_ms: int) -> int:
        page = await self._read_oldest(last)
        newer = takewhile(lambda record: record.time_ms >= since_ms, page)
        records = [await self._load(record) for record in newer]
        if records and await self._replace(records[-1].cursor, records):
            return len(records)
        return 0

    async def _read_oldest(self, last: int) -> list[Record]:
        """One page of the room's records, up to a position."""
        bounds = await self._engine.bounds(self._room, certain=True)
        records: list[Record] = []
        async for record in scan_readable(self._engine, self._room, bounds):
            if record.position > last or len(records) == PAGE_RECORDS:
                break
            records.append(record)
        return next(_pages(iter(records)), [])

    async def _load(self, record: Record) -> Record:
        """A record whose parts are lost goes on as a hole."""
        record = await load(self._engine, self._room, record)
        return record if len(record.data) == record.size else archive.hole_for(record)

    async def _replace(self, cursor: str, records: list[Record]) -> bool:
        """Appends records as a snapshot of the room up to a cursor, so that a crash loses none."""
        self._has_moved = True
        appends = [Append(record, keeps_time=True) for record in records]
        appends[0] = appends[0]._replace(replaces=cursor)
        return (await self._engine.append(self._room, appends))[0] is not STALE


def _pages(records: Iterator[Record]) -> Iterator[list[Record]]:
    """Groups records for Engine.append()."""
    page: list[Record] = []
    size = 0
    for record in records:
        if page and (size + record.size > PAGE_BYTES or len(page) == PAGE_RECORDS):
            yield page
            page = []
            size = 0
        page.append(record)
        size += record.size
    if page:
        yield page
