"""Recognizes packets that were handled a moment ago."""
from libc.stdint cimport uint32_t, uint64_t

from srpnode.core cimport counters, srp, state
from srpnode.core.state cimport State

cdef inline bint was_seen(State *s, srp.Recent *seen, uint64_t key) noexcept nogil:
    return srp.recent_find(seen, key, s.now.ms) != NULL

cdef inline bint remember(State *s, srp.Recent *seen, uint64_t key, uint32_t ttl_ms) noexcept nogil:
    """Remembers a key. Returns False if it is known."""
    if was_seen(s, seen, key):
        return False
    s.counter[counters.DEDUP_EVICTED] += srp.recent_add(seen, key, s.now.ms, ttl_ms, 0)
    return True

cdef inline void forget(State *s, srp.Recent *seen, uint64_t key) noexcept nogil:
    cdef srp.RecentCell *known = srp.recent_find(seen, key, s.now.ms)
    if known != NULL:
        known.key = 0

cdef inline void renew(State *s, srp.Recent *seen, uint64_t key, uint32_t ttl_ms,
                       uint32_t value) noexcept nogil:
    """Remembers a key with a value from now on, whether or not it is known."""
    forget(s, seen, key)
    s.counter[counters.DEDUP_EVICTED] += srp.recent_add(seen, key, s.now.ms, ttl_ms, value)

cdef inline bint drop_known(State *s, srp.Recent *seen, uint64_t key,
                            uint32_t keep_alives) noexcept nogil:
    """Drops a packet with a known key (counted). Remembers a new key, and returns False."""
    if remember(s, seen, key, state.keep_alives_ms(s, keep_alives)):
        return False
    state.drop(s, counters.DROP_DUPLICATE)
    return True
