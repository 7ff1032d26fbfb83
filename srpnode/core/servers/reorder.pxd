"""Moves recent packets, which have arrived during a refill, behind the older, fetched ones.

The cache appends each packet and evicts from the front, so recent packets would leave too early.
A pass walks through the cache in steps, while the fetch waits. It runs

* halfway through a reading, because new packets start to evict shortly before its end,
* when a fetched packet is about to evict a recent one (merge.pxd), and
* at the end of a reading (refill.pxd).
"""
from libc.stdint cimport int32_t, uint32_t

from srpnode.core cimport srp
from srpnode.core.state cimport Link, Reordering, State

cdef enum:
    STEP_US = 1000
    STEP_LOOKS = 1024
    LOOKS_PER_FETCHED = 64      # bounds the passes before evictions, which a flood would repeat

cdef inline bint is_during_refill(const State *s, uint32_t time_s) noexcept nogil:
    return <int32_t>(time_s - s.refill.fetch.reordering.recent_since_s) >= 0

cdef inline bint is_recent(const State *s, uint32_t entry) noexcept nogil:
    return is_during_refill(s, s.cache.entry[entry].arrived_s)

cdef inline void begin(State *s) noexcept nogil:
    cdef Reordering *r = &s.refill.fetch.reordering
    r.is_needed = False
    r.is_running = True
    r.has_run = True
    r.until = s.cache.serial
    r.last = srp.NONE

cdef inline bint begin_unless_paused(State *s) noexcept nogil:
    """Returns whether a pass has begun."""
    if s.refill.fetch.reordering.pause != 0:
        return False
    s.refill.fetch.reordering.pause = s.cache.held // LOOKS_PER_FETCHED + 1
    begin(s)
    return True

cdef inline void note_fetched(State *s, bint is_taken) noexcept nogil:
    cdef Reordering *r = &s.refill.fetch.reordering
    cdef const Link *link = s.refill.fetch.link
    r.is_needed |= is_taken
    if r.pause != 0:
        r.pause -= 1
    if r.is_needed and not r.has_run and link.items >= link.held // 2:
        begin(s)

cdef inline void step(State *s) noexcept nogil:
    cdef Reordering *r = &s.refill.fetch.reordering
    cdef uint32_t _, entry
    if not srp.store_is_in_place(&s.cache, r.last, r.last_serial):
        r.last = srp.NONE
    for _ in range(STEP_LOOKS):
        entry = srp.store_walk(&s.cache, r.last)
        if entry == srp.NONE:
            r.is_running = False
            return
        if is_recent(s, entry) and <int32_t>(s.cache.entry[entry].serial - r.until) < 0:
            srp.store_append_again(&s.cache, entry)
        else:
            r.last = entry
            r.last_serial = s.cache.entry[entry].serial
