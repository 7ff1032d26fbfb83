"""Tells an operator what a room is used for, from the event names that the server can see."""

from hashlib import sha256
from typing import Literal

from srpnode.core import logwire
from srpnode.core.logwire import position
from srpnode.history.engine import Engine, Record, Room
from srpnode.history.scan import is_intact, scan
from srpnode.history.values import read_versions

# As in rooms/attachments/layout.py.
PART_EVENT_ID = sha256(b"part").digest()
FULL_PART_BYTES = 55_000


async def find_kind(engine: Engine, room: Room) -> Literal["events", "value", "attachment"]:
    """Events may be named `part` too, but only an attachment fills each part before the next."""
    bounds = await engine.bounds(room)
    if await read_versions(engine, room, bounds):
        return "value"
    first = await anext(scan(engine, room, bounds), None)
    last = await anext(scan(engine, room, bounds, position(bounds.head) - 1), None)
    if not (first and last and _is_part(room, first) and _is_part(room, last)):
        return "events"
    return "attachment" if first == last or first.size >= FULL_PART_BYTES else "events"


def _is_part(room: Room, record: Record) -> bool:
    return is_intact(room, record) and logwire.event_id_of(record.data) == PART_EVENT_ID
