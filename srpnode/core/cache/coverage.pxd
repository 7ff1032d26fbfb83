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
    return not p.flags & (srp.PEER_SENDS_COOKIE | srp.PEER_INDEXED) and p.is_pulling

cdef inline bint is_complete(State *s, const Packet *packet, uint32_t chosen) noexcept nogil:
    """chosen: the number of members that get the packet"""
    cdef uint32_t room = srp.find_cluster(&s.peers, packet.subcluster)
    if room == srp.NONE:
        return True
    if packet.sender != NULL and membership.is_member(s, packet.sender, packet.subcluster):
        chosen += 1
    return chosen >= s.peers.cluster[room].members

cdef inline uint8_t *copy_for_module(State *s, const Packet *packet,
                                     uint32_t chosen) noexcept nogil:
    """Returns the datagram that all members with the module get."""
    cdef uint8_t *copy = NULL
    if not s.is_client and is_complete(s, packet, chosen):
        copy = output.reserve(s)
    if copy == NULL:
        return packet.data
    srp.memcpy(copy, packet.data, packet.frame.size)
    srp.put32(copy + srp.HOPS_OFFSET, SERVED_HOPS)
    output.keep(s, packet.frame.size)
    return copy

cdef inline void tell_sender(State *s, const Packet *packet, uint32_t served) noexcept nogil:
    """served: the number of members for which no limit has refused the packet"""
    if not s.is_client and packet.sender != NULL and packet.frame.hops == 1 \
            and has_module(packet.sender) and packet.frame.index <= pulls.RELAYED_FRAGMENTS \
            and not is_complete(s, packet, served):
        output.forward(s, packet.sender, packet)
