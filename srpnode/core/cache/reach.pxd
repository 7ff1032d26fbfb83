"""Tells how far back the cache really reaches, so that nobody loses events in silence.

We hold every packet that has arrived after three moments: the beginning of the cache, the arrival
of the newest packet that it has evicted, and the end of the retention. Users who share an address
lose their packets first, so the reach is that of the user who is worst off.

A damaged or incomplete file leaves holes anywhere. No room then reaches back beyond that start.
"""
from libc.stdint cimport int32_t, uint8_t, uint32_t

from srpnode.core cimport srp
from srpnode.core.state cimport State

cdef enum:
    AGES_S = 1 << 29            # longer ago than any packet has arrived

# What outlasts a restart, in seconds of the wall clock and in network byte order.
ctypedef struct Saved:
    uint8_t began_s[4]
    uint8_t evicted_s[4]
    uint8_t lost_s[4]

cdef inline void start(State *s) noexcept nogil:
    s.publish.began_s = s.now.s
    s.cache.evicted_s = s.now.s - AGES_S
    s.cache.summarized_from_s = s.now.s - AGES_S
    s.publish.lost_s = s.now.s - AGES_S

cdef inline void note_lost(State *s, uint32_t lost_s) noexcept nogil:
    if <int32_t>(lost_s - s.publish.lost_s) > 0:
        s.publish.lost_s = lost_s

cdef inline uint32_t since_loss_s(const State *s) noexcept nogil:
    return s.now.s - s.publish.lost_s

cdef inline void note_restored(State *s, uint32_t arrived_s) noexcept nogil:
    """The cache continues an older one: our own, or that of a linked server."""
    if <int32_t>(arrived_s - s.publish.began_s) < 0:
        s.publish.began_s = arrived_s

cdef inline uint32_t age_s(const State *s) noexcept nogil:
    """Since the cache was empty, because the server was new or had lost its packets."""
    return s.now.s - s.publish.began_s

cdef inline uint32_t kept_s(const State *s, uint32_t own_retention_s) noexcept nogil:
    """How long packets stay, as far as recent evictions tell."""
    cdef uint32_t ttl_s = min(s.publish.ttl_s, <uint32_t>(srp.TTL_MS // 1000))
    return min(max(own_retention_s or s.cache.retention_s, ttl_s), s.now.s - s.cache.evicted_s)

cdef inline uint32_t wall_s(const State *s, uint32_t ago_s) noexcept nogil:
    return <uint32_t>(s.now.wall_ms // 1000) - ago_s

cdef inline void save(const State *s, Saved *out) noexcept nogil:
    srp.put32(out.began_s, wall_s(s, age_s(s)))
    srp.put32(out.evicted_s, wall_s(s, s.now.s - s.cache.evicted_s))
    srp.put32(out.lost_s, wall_s(s, since_loss_s(s)))

cdef inline uint32_t read_time_s(const State *s, const uint8_t *saved) noexcept nogil:
    """A wall clock that is behind must not move a moment into the future."""
    return s.now.s - max(<int32_t>(wall_s(s, 0) - srp.get32(saved)), 0)

cdef inline void resume(State *s, const Saved *saved) noexcept nogil:
    note_restored(s, read_time_s(s, saved.began_s))
    srp.store_note_evicted(&s.cache, read_time_s(s, saved.evicted_s))
    note_lost(s, read_time_s(s, saved.lost_s))
