"""Postpones the hole punching of a pair that would have to guess ports.

That costs the end behind the symmetric NAT up to 0.5 MB, which a short visit never repays. Both
ends must punch at the same time, so a byte in usr4 of their introductions tells them what to do:

    WAIT    Take the relay.
    PUNCH   Punch now. The other end asks for this later, with the same byte in a rendezvous.

Only pairs whose pongs show that both ends read these marks get them (traits.pxd).
web/socket/direct/postponed.js is the other side.
"""
from libc.stdint cimport uint8_t

from srpnode.core cimport output, srp
from srpnode.core.contact cimport traits
from srpnode.core.meeting cimport pairs
from srpnode.core.state cimport Packet

cdef enum:
    NONE = 0
    WAIT = 3                    # 1 and 2 are the marks of whole_room.pxd and traits.pxd
    PUNCH = 4

cdef inline bint is_requested(const Packet *join) noexcept nogil:
    return traits.has_mark(join, srp.USR4, PUNCH)

cdef inline uint8_t choose(const Packet *join, const srp.Peer *a, const srp.Peer *b) noexcept nogil:
    if not (a.postpones_punches and b.postpones_punches and pairs.needs_pool(a, b)):
        return NONE
    return PUNCH if is_requested(join) else WAIT

cdef inline void set_mark(output.Writer *w, uint8_t mark) noexcept nogil:
    cdef const char *marks = b"\x00\x01\x02\x03\x04"
    output.set_field(w, srp.USR4, <const uint8_t *>marks + mark, 1)
