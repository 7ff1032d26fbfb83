"""Recognises the stored versions of a value by their event's name, on any engine."""

from hashlib import sha256

from srpnode.core import logwire
from srpnode.core.logwire import position
from srpnode.history.engine import Bounds, Engine, Record, Room
from srpnode.history.scan import is_intact, scan

VALUE_EVENT_ID = sha256(logwire.VALUE_EVENT.encode()).digest()
VERSIONS_MAX = 16  # in one room: a change or a renewal leaves one, and each import can add more


def is_version(room: Room, record: Record) -> bool:
    return is_intact(room, record) and logwire.event_id_of(record.data) == VALUE_EVENT_ID


async def read_versions(engine: Engine, room: Room, bounds: Bounds | None = None) -> list[Record]:
    """The room's records if it holds a value, else none. `bounds` saves a query."""
    bounds = bounds or await engine.bounds(room, certain=True)
    while 0 < position(bounds.head) - position(bounds.floor) <= VERSIONS_MAX:
        if records := [record async for record in scan(engine, room, bounds)]:
            return records if all(is_version(room, each) for each in records) else []
        old_floor = bounds.floor
        bounds = await engine.bounds(room, certain=True)
        if bounds.floor == old_floor:  # the record was lost, and not replaced meanwhile
            break
    return []
