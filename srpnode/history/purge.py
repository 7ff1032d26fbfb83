"""Purges rooms for the operator, and lets users still erase what was purged; see tombstones.py."""

import asyncio

from srpnode.core.logwire import position
from srpnode.history import tombstones
from srpnode.history.engine import UNLIMITED, Bounds, Engine, EngineError, Room
from srpnode.history.scan import scan_older
from srpnode.history.tombstones import Fate
from srpnode.history.values import read_versions

ROOMS_AT_ONCE = 64
UNCHECKED_NOTES = 4  # erase notes in a row whose cursors may be made up


class Purge:
    """Drops the records that are older than a time, or all for UNLIMITED. Raises EngineError."""

    def __init__(self, engine: Engine, before_ms: int, values_before_ms: int = UNLIMITED) -> None:
        """A value must also be older than `values_before_ms`."""
        self.size = 0  # of the dropped records
        self.spared_values = 0  # that are older than `before_ms`
        self.purged_values = 0  # likewise
        self.unnoted = ""  # why some purge notes are missing
        self._engine = engine
        self._before_ms = before_ms
        self._values_before_ms = min(before_ms, values_before_ms)

    async def drop_cluster(self, cluster: bytes) -> None:
        stored = (await self._engine.usage())[cluster]
        remaining = iter([room async for room in self._engine.rooms(cluster)])

        async def work() -> None:
            for room in remaining:
                await self.drop_room(room)

        await asyncio.gather(*(work() for _ in range(ROOMS_AT_ONCE)))
        if self._before_ms == UNLIMITED:  # also what belongs to no record
            await self._engine.trim(cluster, UNLIMITED)
            self.size = stored

    async def drop_room(self, room: Room) -> None:
        """The notes come after the drop, which makes space for them on a full disk."""
        bounds = await self._engine.bounds(room, certain=True)
        before_ms = await self._choose_cutoff(room, bounds)
        cursor = bounds.floor
        notes = bytearray()
        async for record in scan_older(self._engine, room, bounds, before_ms):
            notes += tombstones.encode_purge_note(record.id, record.time_ms)
            cursor = record.cursor
        if self._before_ms == UNLIMITED:  # the newest records may be unreadable
            cursor = bounds.head
        if cursor == bounds.floor:
            return
        await self._engine.drop(room, cursor)
        left = await self._engine.bounds(room)
        self.size += max(bounds.size - left.size, 0)
        try:
            for portion in tombstones.split(notes, tombstones.STEP_BYTES):
                await self._engine.add_tombstones(room, portion)
        except EngineError as error:
            self.unnoted = str(error)

    async def _choose_cutoff(self, room: Room, bounds: Bounds) -> int:
        """The time before which the room's records go. Counts the room if it holds an old value."""
        if self._before_ms == UNLIMITED:
            return UNLIMITED
        versions = await read_versions(self._engine, room, bounds)
        if not versions:
            return self._before_ms
        current_ms = max(each.time_ms for each in versions)
        if current_ms < self._values_before_ms:
            self.purged_values += 1
        elif current_ms < self._before_ms:
            self.spared_values += 1
        return self._values_before_ms


async def erase_purged(engine: Engine, room: Room, cursor: str) -> None:
    """A user has removed the records up to a cursor that is not above the room's floor."""
    if not (position(cursor) and await _needs_erase_note(engine, room, cursor)):
        return
    try:
        await engine.add_tombstones(room, tombstones.encode_erase_note(cursor))
    except EngineError:  # a full store must not fail an erase that has nothing to do
        if await _is_purged(engine, room, cursor):
            raise


async def _needs_erase_note(engine: Engine, room: Room, cursor: str) -> bool:
    """A needless note is cheaper than a search. But no quota counts notes, so only a few pass."""
    newest = await engine.newest_tombstones(room)
    if not newest or tombstones.find_fate(newest, cursor) is Fate.ERASED:
        return False
    if not tombstones.ends_with_erase_notes(newest, UNCHECKED_NOTES):
        return True
    floor = (await engine.bounds(room, certain=True)).floor
    if cursor == floor:
        return True
    if tombstones.find_fate(newest, floor) is Fate.ERASED:
        return False
    return await _is_purged(engine, room, cursor)


async def _is_purged(engine: Engine, room: Room, cursor: str) -> bool:
    fate = None
    async for chunk in engine.tombstones(room):
        fate = tombstones.find_fate(chunk, cursor) or fate
    return fate is Fate.PURGED
