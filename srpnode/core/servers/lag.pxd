"""Keeps the readers of pages from passing over packets that a linked server has yet to bring.

Such packets arrive with their true age, and so in a past that a reader may have read. While a link
is unread, the times in our listings (cache/socket_pages.pxd) therefore stay where they were. A
later visit then gets the packets, here or from the other server, or the notice if they are gone.
The price is that a program without a saved state gets the events of that time at each start.

The late packets then stand behind younger ones, so the times also stay while a reader is among
those.
"""
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t

from srpnode.core cimport srp, state
from srpnode.core.cache cimport reach
from srpnode.core.servers cimport links
from srpnode.core.state cimport Link, State

cdef enum:
    USUAL_S = 60                # a sound link is read more often
    ROUNDING_S = 2              # ages and the wall clock count seconds that begin apart
    LATE_S = 3600               # an older packet may expire before a reader's next walk

cdef inline bint is_unknown(const Link *link) noexcept nogil:
    """We do not know for how long this link was cut before our start.

    A source that has restarted too compares summaries until it has found us, and is read then.
    """
    cdef bint may_find_us = link.stage > links.FETCHED and link.is_followed
    return link.peer != 0 and (link.stage < links.FETCHED or may_find_us)

cdef inline uint32_t unread_s(const State *s) noexcept nogil:
    """The age of the oldest packet that some link may yet bring. 0 if all are sound."""
    cdef int64_t read_us = s.now.us
    cdef const Link *link
    cdef uint32_t i, seconds
    if s.refill.has_unfound_server:
        return reach.AGES_S
    for i in range(s.refill.high):
        link = &s.refill.link[i]
        if is_unknown(link):
            return reach.AGES_S
        if links.has_news(link):
            read_us = min(read_us, link.read_us)
    seconds = <uint32_t>((s.now.us - read_us) // state.SECOND_US)
    return seconds + USUAL_S if seconds > USUAL_S else 0

# --- the order of expired packets ---

cdef inline void note_restored(State *s, uint32_t entry, bint is_from_file) noexcept nogil:
    """For each packet from a link or from the cache's file."""
    cdef const srp.Entry *e = &s.cache.entry[entry]
    cdef uint32_t before_s
    if is_from_file:
        srp.raise_time(&s.refill.imported_s, srp.LOSS_EPOCH_S + e.arrived_s)
    if e.phase == srp.CURRENT or e.room_older == srp.NONE:
        return
    before_s = s.cache.entry[e.room_older].arrived_s
    if <int32_t>(before_s - e.arrived_s) > USUAL_S:
        srp.raise_time(&s.refill.overtaken_s, srp.LOSS_EPOCH_S + before_s)

cdef inline bint may_precede_older(const State *s, uint32_t entry) noexcept nogil:
    return entry != srp.NONE and s.cache.entry[entry].phase != srp.CURRENT \
        and srp.LOSS_EPOCH_S + s.cache.entry[entry].arrived_s <= s.refill.overtaken_s

# --- the times of a listing, as ages ---

cdef inline uint32_t hold_next_start_s(const State *s, uint32_t entry,
                                       uint32_t since_s) noexcept nogil:
    """The least age at which a reader's next start begins.

    entry: the first packet of its next page, or NONE. since_s: the age at which it has begun now
    """
    return min(<uint32_t>reach.AGES_S if may_precede_older(s, entry) else unread_s(s), since_s)

cdef inline uint32_t hold_read_s(const State *s, uint32_t entry, uint32_t since_s,
                                 uint32_t own_retention_s, const uint8_t *request) noexcept nogil:
    """The least age up to which a reader has all packets. A later loss after it brings the notice.

    The reader has been told of the losses so far. A server that is down for longer than the
    retention would cause a notice at each visit, although the reader lacks nothing.
    """
    cdef uint32_t held_s = hold_next_start_s(s, entry, since_s)
    cdef uint32_t reach_s = min(reach.since_room_loss_s(s, request),
                                reach.known_s(s, own_retention_s))
    if held_s >= reach.promised_s(s, own_retention_s) and not may_precede_older(s, entry):
        return 0
    return min(held_s, max(reach_s, <uint32_t>ROUNDING_S) - ROUNDING_S)

# --- cursors ---

cdef inline void note_fetched(State *s, uint32_t age_s) noexcept nogil:
    s.refill.has_late_packets |= age_s > min(<uint32_t>LATE_S, s.publish.ttl_s // 2)

cdef inline void end_reading(State *s) noexcept nogil:
    """A room's expired packets precede its current ones, so late ones lie behind the cursors."""
    s.refill.cursor_mask += s.refill.has_late_packets
    s.refill.has_late_packets = False

cdef inline void mask_cursor(const State *s, uint8_t *cursor) noexcept nogil:
    """Masks or unmasks a reader's cursor. One with an older mask is unknown, so it goes by time."""
    srp.put32(cursor, srp.get32(cursor) ^ s.refill.cursor_mask)
