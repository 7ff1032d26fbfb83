"""Lists only the events that a reader names, each by the start of one of its packet IDs.

socket-relay.js asks so for the events that it has passed, but still owes to its program. As in its
other pages, a large event has only its announcement. The functions raise sqlite3.Error.
"""

from srpnode.archive import packets, payloads
from srpnode.archive.packets import SECOND, SMALL_PARTS
from srpnode.archive.reading import IS_GONE, PART_LOOKS, Entry, Room, View

PREFIX_BYTES = 6
EVENTS_MAX = 64
TWINS_MAX = 2  # packets with one prefix; their senders may have chosen it


def find_serials(view: View, room: Room, prefixes: bytes) -> set[int]:
    """Those of the events' packets."""
    serials: set[int] = set()
    events: set[int] = set()
    for at in range(0, PREFIX_BYTES * min(len(prefixes) // PREFIX_BYTES, EVENTS_MAX), PREFIX_BYTES):
        first_id, last_id = packets.find_range(prefixes[at : at + PREFIX_BYTES])
        for serial, part, event in view.find_in_room(room, first_id, last_id)[:TWINS_MAX]:
            if part < 0:
                serials.add(serial)
            else:
                events.add(event)
    for event in events:
        serials.update(_list_fragments(view, room, event))
    return serials


def _list_fragments(view: View, room: Room, event: int) -> list[int]:
    rows = view.db.execute(
        "SELECT part, serial FROM packets INDEXED BY fragments WHERE room = ? AND event = ?"
        f" AND part >= 0 AND part <= {SMALL_PARTS} LIMIT {PART_LOOKS}",
        (room.number, event),
    ).fetchall()
    further = [serial for part, serial in rows if part >= payloads.ANNOUNCED_PARTS]
    is_large = bool(further) and payloads.is_large(view, room, event, further[0])
    return [serial for part, serial in rows if part < payloads.ANNOUNCED_PARTS or not is_large]


def list_entries(
    view: View, room: Room, serials: set[int], after: int, limit: int
) -> tuple[list[Entry], int]:
    """As View.list_entries(), but only of these packets."""
    first = max(after + 1, room.first_s * SECOND)
    entries = view.db.execute(
        "SELECT place, id, serial FROM packets WHERE serial IN (SELECT value FROM json_each(:all))"
        f" AND place >= :first AND NOT {IS_GONE} ORDER BY place LIMIT :limit + 1",
        {"all": str(list(serials)), "first": first, "now": view.now_s, "limit": limit},
    ).fetchall()
    return entries[:limit], entries[limit][0] if len(entries) > limit else 0
