"""Finds out whether a repeated `replace` was stored, after other versions have followed it.

Each `replace` leaves the tombstone of the version before it. So a room's tombstones and its last
record list its versions in order, and the repeat was stored if it follows the one that it replaces.

Its absence proves the opposite only if the list has as many versions as the room has advanced.
Expiry leaves no tombstone, an import adds foreign ones, and only the newest are searched.
"""

from srpnode.core.logwire import START, LogError, position
from srpnode.history import tombstones
from srpnode.history.engine import CONFLICT, Append, Bounds, Engine, Record, Room, Stored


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
    ranks = {check: rank for rank, check in enumerate(versions)}
    replaced_rank = ranks.get(_check_of(replaced))

    for version in list(versions.values())[(replaced_rank or 0) + 1 :]:
        if repeat.record.id.startswith(version.id):
            original = version.placed(position(replaced) + 1, version.time_ms)
            return Stored(original.cursor, is_new=False)

    advance = position(bounds.head) - position(replaced)
    if replaced_rank is not None and ranks.get(_check_of(bounds.head)) == replaced_rank + advance:
        raise UnstoredError
    return CONFLICT


async def _list_versions(engine: Engine, room: Room, bounds: Bounds) -> dict[str, Record]:
    """From the room's start to its head, by the check in their cursors.

    On NATS, a slow rival can repeat a tombstone, so the first one sets a version's place.
    """
    head = position(bounds.head)
    # In this order, a record that is replaced meanwhile has its tombstone.
    newest = await engine.read(room, bounds, range(head, head + 1)) if bounds.size else []
    removed = [
        Record(0, name, max(time_ms, ~time_ms), 0, b"", b"")
        for name, time_ms in tombstones.decode(await engine.recent_tombstones(room))
        if time_ms != tombstones.ERASE_NOTE_MS
    ]
    start = Record(0, bytes(tombstones.NAME_BYTES), 0, 0, b"", b"")
    return {_check_of(each.cursor): each for each in (start, *removed, *newest)}


def _check_of(cursor: str) -> str:
    return cursor.partition("-")[2]
