"""The three times that end a listing, by which a reader continues after a restart of either end.

read         With this page, the reader has all packets up to then. 0: older ones may yet come.
next since   Where its next start begins. 0: at the oldest packet.
reach        The room has lost no packet that has arrived from then on. A reader whose last
             `read` is earlier tells its program that it has missed events.
"""

import struct

from srpnode.archive.clock import OVERLAP_S, ROUNDING_S
from srpnode.archive.reading import Room, View

TIMES = struct.Struct(">3I")
UNKNOWN = bytes(TIMES.size)
EVENT_S = 60  # the fragments of an event arrive within this time
LACKS_FIRST = 2**32 - 1  # as a reach: a first visit lacks packets of the retention


def pack(
    view: View, room: Room, since_s: int, unread_s: int, *, has_state: bool, is_first_visit: bool
) -> bytes:
    """since_s: where the reader has begun. unread_s: the arrival of its next packet, or now"""
    lost_s = view.find_loss_s(room)
    began_s = view.store.meta.began_s
    reach_s = max(lost_s + 1, min(began_s, room.oldest_s or began_s))
    if not is_first_visit:  # a returning reader would skip packets by a date that was ahead
        reach_s = max(reach_s, view.store.clock.misdated_s + 1)
    unread_s = max(min(unread_s, view.progress.saved_s), since_s)
    held_s = max(view.linked_s, since_s)  # a linked server may yet bring packets from then on
    read_s = _find_read_s(view, room, unread_s, held_s, reach_s)
    next_since_s = min(unread_s - EVENT_S, view.now_s - OVERLAP_S, held_s)
    # A program that rebuilds itself from its events needs all retained ones at each start.
    rebuilds = not has_state and view.store.settings.own_retention_s.get(room.cluster)
    return TIMES.pack(
        0 if view.is_provisional else view.date(read_s),
        0 if rebuilds or next_since_s <= 0 else view.date(next_since_s),
        LACKS_FIRST if is_first_visit and _is_owed(view, room, lost_s) else view.date(reach_s),
    )


def _find_read_s(view: View, room: Room, unread_s: int, held_s: int, reach_s: int) -> int:
    """While a link is unread, this stays back, so that a later loss of its packets is told.

    But the reader has been told of the losses so far, and a dead link must not repeat that notice.
    """
    if view.now_s - held_s >= room.keep_s:
        return min(unread_s, view.now_s)
    return min(unread_s, view.now_s, max(held_s, reach_s + ROUNDING_S))


def _is_owed(view: View, room: Room, lost_s: int) -> bool:
    """Whether a lost packet would still be here. A wrong clock may have added to its age."""
    owed_s = room.keep_s
    if view.now_s - view.store.clock.misdated_s < room.keep_s:
        owed_s += view.store.clock.overaged_s
    return view.now_s - lost_s < owed_s
