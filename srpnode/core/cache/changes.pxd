"""Tells socket-relay.js whether a room has news, so that it need not list the room to find out.

Each roster has the room's *digest*. It starts at any value, and each packet that arrives adds
the first three bytes of its ID, and a count of one below them. So a member can compute what the
packets that it has heard have added. If that explains the digest, the member lacks nothing.

An eviction takes nothing off, so a missed packet still shows after its loss, and a full cache
causes no listings. In two cases, the digest takes a value that no member can explain:

* The archive has late packets, or losses of packets that never came here. All digests then jump.
* The room has an unsaved packet, which a listing might still lack.

A digest lasts as long as its room has members here.
"""
from libc.stdint cimport uint32_t

from srpnode.core cimport srp
from srpnode.core.cache cimport backlog
from srpnode.core.state cimport Packet, State

cdef enum:
    COUNT_BITS = 8
    JUMP = 0x3779B181           # odd, so that its multiples do not repeat

cdef inline void begin_room(State *s, uint32_t room) noexcept nogil:
    """A member may remember the digest of an earlier process, or of the room's last members."""
    s.changes.digest[room] = <uint32_t>s.now.wall_ms * <uint32_t>JUMP

cdef inline void note_arrival(State *s, const Packet *packet) noexcept nogil:
    cdef uint32_t room = srp.find_cluster(&s.peers, packet.subcluster)
    cdef uint32_t start = srp.get32(packet.data + packet.frame.field[srp.PACKET_ID].at)
    if room != srp.NONE:
        s.changes.digest[room] += (start >> COUNT_BITS << COUNT_BITS) + 1

cdef inline void note_everywhere(State *s) noexcept nogil:
    s.changes.jumps += 1

cdef inline uint32_t find_digest(const State *s, uint32_t room) noexcept nogil:
    cdef uint32_t digest = s.changes.digest[room] + s.changes.jumps * <uint32_t>JUMP
    if backlog.has_pending(s, s.peers.cluster[room].key):
        digest += (<uint32_t>s.now.ms | 1) * <uint32_t>JUMP
    return digest
