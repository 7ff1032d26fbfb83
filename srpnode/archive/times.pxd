"""The three times that end a listing, by which a reader continues after a restart of either end.

read         With this page, the reader has all packets up to then. 0: older ones may yet come.
next since   Where its next start begins. 0: at the oldest packet.
reach        The room has lost no packet that has arrived from then on. A reader whose last
             `read` is earlier tells its program that it has missed events.

Two losses can go without that notice. After a crash, damage to the last commit looks like an
unfinished write. And the visit that finds a wrong checksum may end before the writer has noted it.
"""
from libc.stdint cimport int64_t, uint32_t

cdef enum:
    EVENT_S = 60                # the fragments of an event arrive within this time

# What the times depend on. All but the dates are in the archive's time (clock.py).
ctypedef struct Facts:
    int64_t now_s, skew_s, linked_s, saved_s, began_s, misdated_s, overaged_s
    int64_t overlap_s, rounding_s
    int64_t keep_s, oldest_s, lost_s    # of the room
    int64_t since_s                     # where the reader has begun
    int64_t unread_s                    # the arrival of its next packet, or now
    bint is_provisional, is_first_visit
    bint rebuilds                       # the program needs all retained events at each start

ctypedef struct Dates:
    uint32_t read, next_since, reach

cdef inline uint32_t date(const Facts *f, int64_t time_s) noexcept:
    return <uint32_t>(time_s + f.skew_s)

cdef inline int64_t find_reach_s(const Facts *f) noexcept:
    cdef int64_t reach_s = max(f.lost_s + 1, min(f.began_s, f.oldest_s or f.began_s))
    # A returning reader would skip packets by a date that was ahead.
    return reach_s if f.is_first_visit else max(reach_s, f.misdated_s + 1)

cdef inline int64_t find_read_s(const Facts *f, int64_t unread_s, int64_t held_s) noexcept:
    """While a link is unread, this stays back, so that a later loss of its packets is told.

    But the reader has been told of the losses so far, and a dead link must not repeat that notice.
    """
    if f.now_s - held_s >= f.keep_s:
        return min(unread_s, f.now_s)
    return min(unread_s, f.now_s, max(held_s, find_reach_s(f) + f.rounding_s))

cdef inline bint is_owed(const Facts *f) noexcept:
    """Whether a lost packet would still be here. A wrong clock may have added to its age."""
    cdef int64_t owed_s = f.keep_s
    if f.now_s - f.misdated_s < f.keep_s:
        owed_s += f.overaged_s
    return f.now_s - f.lost_s < owed_s

cdef inline Dates find_dates(const Facts *f) noexcept:
    cdef int64_t unread_s = max(min(f.unread_s, f.saved_s), f.since_s)
    cdef int64_t held_s = max(f.linked_s, f.since_s)  # a link may yet bring packets from then on
    cdef int64_t next_since_s = min(unread_s - EVENT_S, f.now_s - f.overlap_s, held_s)
    cdef Dates dates = Dates(0, 0, date(f, find_reach_s(f)))
    if not f.is_provisional:
        dates.read = date(f, find_read_s(f, unread_s, held_s))
    if not f.rebuilds and next_since_s > 0:
        dates.next_since = date(f, next_since_s)
    if f.is_first_visit and is_owed(f):
        dates.reach = <uint32_t>-1  # a first visit lacks packets of the retention
    return dates
