"""Tells a linked server which rooms have lost packets that it has never read.

A source may evict a packet while the link is cut, or while we are down. Our readers then lack it
too, and must get the notice (cache/reach.pxd). So a refill, and a reading after a cut, end with the
source's table of losses. We adopt the losses of the time in which its packets did not reach us.

* After a cut, the source omits the losses of packets that it has fetched. We have those ourselves,
  or learn of them from the server that had them first. A refill gets all losses.
* A cut may outlast our restart, so the cache's file has the time at which it began.
"""
from libc.stdint cimport UINT32_MAX, int32_t, uint8_t, uint32_t

from srpnode.core cimport srp, state
from srpnode.core.servers cimport lag, links
from srpnode.core.state cimport Fetch, Link, State

cdef enum:
    RECORDS_MAX = 60            # of a listing

# A srp.Loss with ages in place of times, in network byte order. A future deadline's age wraps.
ctypedef struct Record:
    uint8_t slot[4]
    uint8_t lasting_s[4]
    uint8_t brief_s[4]
    uint8_t deadline_s[4]

ctypedef struct SavedCut:
    uint8_t since_s[4]          # Refill.cut_s

cdef inline uint32_t before_now_s(const State *s, uint32_t seconds) noexcept nogil:
    """Turns a time of the table into an age, and the other way round."""
    return srp.LOSS_EPOCH_S + s.now.s - seconds

# --- the source ---

cdef inline uint32_t write_records(const State *s, const srp.Loss *table, uint32_t *slot,
                                   Record *out) noexcept nogil:
    """Advances `slot`, and returns the number of records."""
    cdef const srp.Loss *loss
    cdef uint32_t count = 0
    while slot[0] < srp.LOSS_SLOTS and count < RECORDS_MAX:
        loss = &table[slot[0]]
        if loss.lasting_s != 0 or loss.brief_s != 0:
            srp.put32(out[count].slot, slot[0])
            srp.put32(out[count].lasting_s, before_now_s(s, loss.lasting_s))
            srp.put32(out[count].brief_s, before_now_s(s, loss.brief_s))
            srp.put32(out[count].deadline_s, before_now_s(s, loss.deadline_s))
            count += 1
        slot[0] += 1
    return count

# --- the fetcher ---

cdef inline void note_unsaved(State *s) noexcept nogil:
    """A replay of the cache's file cannot repeat the loss of a packet that we have never held.

    So the packet takes a serial number. The file then gets the table (export.export_packets).
    """
    s.cache.serial += 1

cdef inline bint are_wanted(const Fetch *f) noexcept nogil:
    return f.link.stage != links.FETCHED \
        or f.began_us - f.link.read_us > lag.USUAL_S * state.SECOND_US

cdef inline uint32_t find_earlier_parting_s(const State *s) noexcept nogil:
    """For a source that we have not read since our start. Never 0."""
    return s.refill.imported_cut_s or s.refill.imported_s or 1

cdef inline uint32_t find_parting_s(const State *s, const Link *link) noexcept nogil:
    """Since when we may lack a source's packets, as a time of the table."""
    if link.stage != links.FETCHED:
        return find_earlier_parting_s(s)
    return srp.LOSS_EPOCH_S + <uint32_t>(link.read_us // state.SECOND_US)

cdef inline void adopt(State *s, const Record *theirs) noexcept nogil:
    cdef srp.Loss *ours = &s.cache.losses.slot[srp.get32(theirs.slot) % srp.LOSS_SLOTS]
    cdef uint32_t parting_s = find_parting_s(s, s.refill.fetch.link)
    cdef uint32_t lasting_s = before_now_s(s, srp.get32(theirs.lasting_s))
    cdef uint32_t brief_s = before_now_s(s, srp.get32(theirs.brief_s))
    if <int32_t>(lasting_s - parting_s) > 0:
        srp.raise_time(&ours.lasting_s, lasting_s)
        note_unsaved(s)
    if <int32_t>(brief_s - parting_s) > 0:
        srp.raise_time(&ours.brief_s, brief_s)
        srp.raise_time(&ours.deadline_s, before_now_s(s, srp.get32(theirs.deadline_s)))
        note_unsaved(s)

# --- a cut across our restart ---

cdef inline uint32_t find_cut_s(const State *s) noexcept nogil:
    """The earliest parting from a source that is unread. 0 if there is none."""
    cdef const Link *link
    cdef uint32_t i, cut_s = 0
    if s.refill.has_unfound_server:
        return find_earlier_parting_s(s)
    for i in range(s.refill.high):
        link = &s.refill.link[i]
        if lag.is_unknown(link):
            return find_earlier_parting_s(s)
        if links.has_news(link) and s.now.us - link.read_us > lag.USUAL_S * state.SECOND_US:
            cut_s = min(cut_s or UINT32_MAX, find_parting_s(s, link))
    return cut_s

cdef inline void review_cut(State *s) noexcept nogil:
    """Keeps the file's time until the daemon has added the links."""
    cdef uint32_t cut_s = find_cut_s(s)
    if cut_s != s.refill.cut_s and s.now.us - s.me.started_us >= links.STARTING_US:
        s.refill.cut_s = cut_s
        note_unsaved(s)

cdef inline void resume_cut(State *s, uint32_t cut_s) noexcept nogil:
    s.refill.cut_s = cut_s
    s.refill.imported_cut_s = cut_s
