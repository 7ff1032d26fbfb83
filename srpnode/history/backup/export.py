"""Writes an export from an engine while services run, or from a damaged SQLite file."""

import time
from collections.abc import Callable, Sequence
from typing import Any, BinaryIO

from srpnode.core.logwire import position
from srpnode.core.stamps import Stamps
from srpnode.history.backup import archive
from srpnode.history.backup.archive import CURSOR_ID_BYTES, HOLES_MAX, RUNS_MAX, Holes, is_time
from srpnode.history.backup.rescue import Remains, Wreck
from srpnode.history.backup.tombstone_sets import Tombstones, TombstoneSets, open_sets
from srpnode.history.engine import Bounds, Engine, Record, Room
from srpnode.history.scan import find_readable, is_from_future, is_intact, load, scan, scan_readable

UNKNOWN = bytes(CURSOR_ID_BYTES).hex()  # the name of a record that has left no trace
CURSOR_TIME_MS = 1 << 32  # a cursor has its record's time modulo this


class Export:
    """Never seeks, so that it can write to a pipe. A room that is written again replaces itself.

    Each position between a room's floor and its head becomes a record or a hole.
    """

    def __init__(self, file: BinaryIO) -> None:
        self.records = 0  # that an import would find
        self.damaged = 0  # records that were left out
        self.damaged_room: Room | None = None  # the last one with such a record
        self.is_selection = False  # whether an application was left out
        self.stamps: Stamps | None = None  # of the store, if they could be read
        self._file = file
        self._written = 0
        self._done = 0  # the last position of the current room that is accounted for
        self._holes: list[Holes] = []  # the next entry carries them
        file.write(archive.FIRST_LINE)

    async def add_clusters(self, engine: Engine, clusters: list[bytes]) -> None:
        """Writes each room as it is when its turn comes."""
        with open_sets() as sets:
            for cluster in clusters:
                async for room in engine.rooms(cluster):
                    records = self.records
                    damaged = self.damaged
                    bounds = await engine.bounds(room, certain=True)
                    while not await self._add_room(engine, room, bounds, sets):
                        self.records = records
                        self.damaged = damaged
                        bounds = await engine.readable_bounds(room)
                    if self.damaged > damaged:
                        self.damaged_room = room

    def add_wreck(self, wreck: Wreck, is_wanted: Callable[[bytes], bool]) -> None:
        self.records = 0
        self.damaged = 0
        with open_sets() as sets:
            for remains in wreck.rooms():
                if is_wanted(remains.room.cluster):
                    self._add_remains(remains, sets)
                else:
                    self.is_selection = True

    def finish(
        self, is_whole: bool, identities: Sequence[str] = (), lacks_history: bool = False
    ) -> None:
        header: dict[str, Any] = {"records": self._written}
        if not is_whole:
            header["damaged"] = True
        if self.is_selection:
            header["selection"] = True
        if lacks_history:
            header["lacks_history"] = True
        if identities:
            header["identities"] = identities
        if self.stamps:
            header["stamps"] = self.stamps
        self._write(archive.END, header)
        self._file.flush()

    def _add_remains(self, remains: Remains, sets: TombstoneSets) -> None:
        with sets.new() as removed:
            for chunk in remains.tombstones:
                removed.add(chunk)
            self._start_room(remains.room, remains.floor, removed)
        for record in remains.records:
            self._add_record(remains.room, record)
        self._end_room(remains.head)

    async def _add_room(
        self, engine: Engine, room: Room, bounds: Bounds, sets: TombstoneSets
    ) -> bool:
        """Returns False if a drop overtakes it. Going on would make a hole of what it dropped."""
        with sets.new() as removed:
            await removed.load(engine.tombstones(room))
            if removed and (caught := await _catch_only_record(engine, room, bounds, removed)):
                floor, record = caught
                removed.spare(record)
                self._start_room(room, floor, removed)
                self._add_record(room, record)
                return True
            await _spare_records(engine, room, bounds, removed)
            self._start_room(room, bounds.floor, removed)
        done = position(bounds.floor)
        while done < position(bounds.head):
            async for record in scan(engine, room, bounds, done):
                record = await load(engine, room, record)
                if len(record.data) != record.size:
                    break
                self._add_record(room, record)
                done = record.position
            if done < position(bounds.head):
                if position((await engine.readable_bounds(room)).floor) > done:
                    return False
                done = await find_readable(engine, room, bounds, done + 1) - 1
        self._end_room(bounds.head)
        return True

    def _start_room(self, room: Room, floor: str, removed: Tombstones) -> None:
        header = {"cluster": room.cluster.hex(), "room": room.id.hex(), "floor": floor}
        bodies = removed.encode()
        self._write(archive.ROOM, header, next(bodies, b""))
        for body in bodies:
            self._write(archive.ROOM, header, body)
        self._done = position(floor)

    def _add_record(self, room: Room, record: Record) -> None:
        if not is_time(record.time_ms):
            return  # its position becomes a hole
        is_whole = is_intact(room, record)
        has_cursor = len(record.id) >= CURSOR_ID_BYTES and not is_from_future(record.time_ms)
        if not (is_whole or has_cursor or record.is_hole):
            return
        self._lose_up_to(record.position - 1, UNKNOWN, record.time_ms)
        name = record.id[:CURSOR_ID_BYTES].hex() if has_cursor else UNKNOWN
        if is_whole:
            header = {"time_ms": record.time_ms, "mark": bool(record.mark)}
            self._write(archive.RECORD, header, record.data)
            self.records += 1
            self._written += 1
        elif record.is_hole:  # an earlier export has reported that loss
            self._add_holes(Holes(1, name, record.time_ms))
        else:
            self._lose_up_to(record.position, name, record.time_ms)
        self._done = record.position

    def _end_room(self, head: str) -> None:
        """If the newest records are lost, the head's cursor stays valid."""
        check = head.partition("-")[2]
        name = check[: 2 * CURSOR_ID_BYTES]
        now_ms = int(1000 * time.time())
        age_ms = (now_ms - int(check[2 * CURSOR_ID_BYTES :], 16)) % CURSOR_TIME_MS
        self._lose_up_to(position(head), name, max(now_ms - age_ms, 0))

    def _lose_up_to(self, last: int, name: str, time_ms: int) -> None:
        if last > self._done:
            self.damaged += last - self._done
            self._add_holes(Holes(last - self._done, name, time_ms))
            self._done = last

    def _add_holes(self, new: Holes) -> None:
        runs = self._holes
        if runs and (len(runs) == RUNS_MAX or runs[-1][1:] == new[1:]):
            new = new._replace(number=new.number + runs.pop().number)
        runs.append(new)

    def _write(self, kind: int, header: dict[str, Any], body: bytes = b"") -> None:
        if sum(holes.number for holes in self._holes) > HOLES_MAX:
            self._holes = [self._holes[-1]._replace(number=1)]
        if self._holes:
            header = header | {"holes": self._holes}
            self._holes = []
        archive.write_entry(self._file, kind, header, body)


async def _catch_only_record(
    engine: Engine, room: Room, bounds: Bounds, removed: Tombstones
) -> tuple[str, Record] | None:
    """The floor and the record of a room that has just one, if that is small and intact.

    A busy value is replaced in less time than its tombstones take, so starting again would not end.
    """
    while position(bounds.head) == position(bounds.floor) + 1:
        if records := [record async for record in scan(engine, room, bounds)]:
            (record,) = records
            is_sound = record.cursor == bounds.head and is_time(record.time_ms)
            return (bounds.floor, record) if is_sound and is_intact(room, record) else None
        removed.add(await engine.newest_tombstones(room))
        old_floor = bounds.floor
        bounds = await engine.bounds(room, certain=True)
        if bounds.floor == old_floor:  # the record is lost
            break
    return None


async def _spare_records(engine: Engine, room: Room, bounds: Bounds, removed: Tombstones) -> None:
    """Takes back the tombstones of live records, so that an import can trust the rest."""
    if removed:
        async for record in scan_readable(engine, room, bounds):
            removed.spare(record)
