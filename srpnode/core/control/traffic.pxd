"""Counts what we relay for each peer or send it from the cache, and remembers its last partner.

The figures lie beside the peer table, so a ping touches no further memory. They end with the peer's
record or its peer ID, and only `srpnode peers` shows them.
"""
from libc.stdint cimport uint32_t, uint64_t

from srpnode.core cimport srp
from srpnode.core.state cimport State, Traffic

cdef inline Traffic *of_peer(const State *s, const srp.Peer *p) noexcept nogil:
    return &s.traffic[p - s.peers.peer]

cdef inline void reset(State *s, const srp.Peer *p) noexcept nogil:
    srp.memset(of_peer(s, p), 0, sizeof(Traffic))

cdef inline void count_publish(State *s, const srp.Peer *sender, uint32_t size,
                               uint32_t copies) noexcept nogil:
    of_peer(s, sender).bytes += <uint64_t>size * copies

cdef inline void count_stream(State *s, const srp.Peer *sender, const srp.Peer *receiver,
                              uint32_t size) noexcept nogil:
    cdef Traffic *t = of_peer(s, sender)
    t.bytes += size
    t.partner = receiver
    t.relayed_us = s.now.us

cdef inline void count_cached(State *s, const srp.Peer *receiver, uint32_t size) noexcept nogil:
    of_peer(s, receiver).cache_bytes += size

cdef inline bint is_partner_known(const Traffic *t) noexcept nogil:
    """Whether the partner's slot still holds the same peer. A handle would slow down the relay."""
    return t.partner != NULL and t.partner.flags & srp.PEER_USED \
        and max(t.partner.added_us, t.partner.named_us) <= t.relayed_us
