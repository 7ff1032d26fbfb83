"""Tells an operator what a room is used for, from the event names that the server can see."""

from hashlib import sha256
from typing import Literal

from srpnode.core import logwire
from srpnode.history.engine import Engine, Room
from srpnode.history.scan import is_intact, scan
from srpnode.history.values import read_versions

PART_EVENT_ID = sha256(b"part").digest()  # as in rooms/attachments/layout.py


async def find_kind(engine: Engine, room: Room) -> Literal["events", "value", "attachment"]:
    bounds = await engine.bounds(room)
    if await read_versions(engine, room, bounds):
        return "value"
    first = await anext(scan(engine, room, bounds), None)
    if first and is_intact(room, first) and logwire.event_id_of(first.data) == PART_EVENT_ID:
        return "attachment"
    return "events"
