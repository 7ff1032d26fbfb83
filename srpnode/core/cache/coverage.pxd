"""Tells socket-relay.js whether an event has gone to all our members of its room.

If it has, members with that module get a copy with SERVED_HOPS, and do not pass it on among
themselves. If it has not, they get a plain copy. The event then also returns to its sender, which
sends the copies that it has held back (web/socket/members/copies.js).
"""
from libc.stdint cimport uint8_t, uint32_t

from srpnode.core cimport membership, output, srp
from srpnode.core.cache cimport pulls
from srpnode.core.state cimport Packet, State

cdef enum:
    SERVED_HOPS = srp.HOPS_MAX - 1

cdef inline bint has_module(const srp.Peer *p) noexcept nogil:
    """The busiest peers are our own clients, and the flags are the cheapest test."""
    return not p.flags & (srp.PEER_SENDS_COOKIE | srp.PEER_INDEXED) and p.has_module

cdef inline uint8_t *copy_for_module(State *s, const Packet *packet) noexcept nogil:
    """Returns the datagram that all members with the module share, or NULL for the plain one."""
    cdef uint8_t *copy = NULL if s.is_client else output.reserve(s)
    if copy != NULL:
        srp.memcpy(copy, packet.data, packet.frame.size)
        output.keep(s, packet.frame.size)
    return copy

cdef inline void report(State *s, const Packet *packet, uint8_t *copy,
                        uint32_t served) noexcept nogil:
    """Marks the queued copy, or returns the event to its sender.

    served: the number of members for which no limit has refused the packet
    """
    cdef srp.Peer *sender = packet.sender
    cdef bint is_from_module = not s.is_client and sender != NULL and packet.frame.hops == 1 \
        and has_module(sender) and packet.frame.index <= pulls.RELAYED_FRAGMENTS
    if copy == NULL and not is_from_module:
        return
    cdef uint32_t room = srp.find_cluster(&s.peers, packet.subcluster)
    cdef bint is_from_member = sender != NULL and membership.is_member(s, sender, packet.subcluster)
    cdef bint is_complete = room == srp.NONE \
        or served + is_from_member >= s.peers.cluster[room].members
    if is_complete and copy != NULL:
        srp.put32(copy + srp.HOPS_OFFSET, SERVED_HOPS)
    # After our restart, the sender's roster lists members that we have forgotten, like the sender.
    if is_from_module and not (is_complete and is_from_member):
        output.forward(s, sender, packet)
