"""Joins that renew a membership, and list the members that need no further introduction.

The list is a Bloom filter in the field `sig`, after one byte of salt. The salt changes with each
join, so a false positive delays an introduction only until the next one.
"""
from libc.stdint cimport uint8_t, uint32_t

from srpnode.core cimport srp, state
from srpnode.core.client cimport routes
from srpnode.core.state cimport Packet, Route, State, Subscription

cdef enum:
    BYTES = 64
    BITS = 8 * (BYTES - 1)
    HASHES = 3
    LACKING_HEARTBEATS = 4      # longer than the time between two renewals that are no duplicates

cdef inline uint32_t bit_for(const uint8_t *peer_id, uint8_t salt, uint32_t i) noexcept nogil:
    cdef uint32_t at = (salt + 2 * i) % 31
    return 8 + (<uint32_t>peer_id[at] << 8 | peer_id[at + 1]) % BITS

cdef inline bint is_settled(State *s, const Route *r, const Subscription *own) noexcept nogil:
    """Whether another introduction to this member would change nothing.

    A relayed peer that answers no probes is known to be alive only by its introductions.
    """
    if r == NULL or not r.used or not routes.has(s, &r.announced, own):
        return False
    if r.answers_probes:
        return r.direct != 0 or r.misses > 1 or r.punches >= routes.HOPELESS
    return r.was_direct

cdef inline bint is_heard(const State *s, const srp.Peer *member) noexcept nogil:
    """Whether a node offers a member again. The others have given up one that is silent."""
    return s.now.us - member.last_update_us < s.keep_alive_us * 7 // 6

cdef inline void note_lack(srp.Peer *p) noexcept nogil:
    """A renewal has shown that its sender lacks a member. Heartbeats count this down."""
    p.lacking = LACKING_HEARTBEATS

cdef inline void write(State *s, const Subscription *own, uint8_t *out) noexcept nogil:
    cdef uint32_t slot, i, bit
    srp.memset(out, 0, BYTES)
    out[0] = <uint8_t>state.draw(s)
    for slot in range(s.routing.high):
        if is_settled(s, &s.routing.route[slot], own):
            for i in range(HASHES):
                bit = bit_for(s.routing.route[slot].id, out[0], i)
                out[bit >> 3] |= <uint8_t>(1 << (bit & 7))

cdef inline bint is_renewal(const Packet *join) noexcept nogil:
    return join.frame.field[srp.SIG].len == BYTES

cdef inline bint lists(const Packet *join, const uint8_t *peer_id) noexcept nogil:
    """Whether the filter of a renewal holds a peer."""
    cdef const uint8_t *data = join.data + join.frame.field[srp.SIG].at
    cdef uint32_t i, bit
    for i in range(HASHES):
        bit = bit_for(peer_id, data[0], i)
        if not data[bit >> 3] >> (bit & 7) & 1:
            return False
    return True
