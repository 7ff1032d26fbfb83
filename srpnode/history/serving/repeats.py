"""Finds out whether a repeated `replace` was stored, after other versions have followed it.

Each `replace` leaves the tombstone of the version before it. So a room's tombstones and its
records list its versions, and the repeat was stored if it follows the one that it replaces.

Its absence proves the opposite only if the list has as many versions as the room has advanced.
Expiry leaves no tombstone, an import adds foreign ones, and only the newest are searched.
"""

from srpnode.core.logwire import START, LogError, position
from srpnode.history import tombstones
from srpnode.history.engine import CONFLICT, Append, Bounds, Engine, Record, Room, Stored
from srpnode.history.scan import scan
from srpnode.history.values import VERSIONS_MAX


class UnstoredError(LogError):
    """A conflict which proves that no copy of the request was stored, or ever will be."""

    def __init__(self) -> None:
        super().__init__("conflict", "another change came first; read the room again")


async def find_original(engine: Engine, room: Room, repeat: Append) -> Stored:
    """For a repeat that has met a conflict. CONFLICT if nobody can tell. Raises LogError."""
    bounds = await engine.bounds(room, certain=True)
    if not repeat.conflicts_with(bounds.floor, bounds.head):
        raise LogError("busy", "the storage is changing its leader; try again")
    replaced = repeat.replaces or START
    versions = await _list_versions(engine, room, bounds)
    ranks = {_check_of(each.cursor): rank for rank, each in enumerate(versions)}
    replaced_rank = ranks.get(_check_of(replaced))

    copies = (rank for rank, each in enumerate(versions) if repeat.record.id.startswith(each.id))
    if (rank := next(copies, None)) is not None:
        if rank <= (replaced_rank or 0):  # it repeats a renewal, or a clock was wrong
            return CONFLICT
        original = versions[rank].placed(position(replaced) + 1, versions[rank].time_ms)
        return Stored(original.cursor, is_new=False)

    advance = position(bounds.head) - position(replaced)
    if replaced_rank is not None and ranks.get(_check_of(bounds.head)) == replaced_rank + advance:
        raise UnstoredError
    return CONFLICT


async def _list_versions(engine: Engine, room: Room, bounds: Bounds) -> list[Record]:
    """From the room's start to its head.

    Their times set the order, because an import adds tombstones in the order of their names.
    On NATS, a slow rival can repeat a tombstone.
    """
    after = position(bounds.head) - VERSIONS_MAX
    # In this order, a record that is replaced meanwhile has its tombstone.
    present = [record async for record in scan(engine, room, bounds, after)]
    removed = [
        Record(0, name, max(time_ms, ~time_ms), 0, b"", b"")
        for name, time_ms in tombstones.decode(await engine.recent_tombstones(room))
        if time_ms != tombstones.ERASE_NOTE_MS
    ]
    start = Record(0, bytes(tombstones.NAME_BYTES), 0, 0, b"", b"")
    distinct = {_check_of(each.cursor): each for each in (start, *removed, *present)}
    return sorted(distinct.values(), key=lambda each: each.time_ms)


def _check_of(cursor: str) -> str:
    return cursor.partition("-")[2]
