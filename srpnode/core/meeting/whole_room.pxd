"""Joins that ask for an introduction to every member, as the member rooms of join() send them.

The mark is the byte 1 in usr4, which reference peers ignore. In a join it is the
request. In an introduction it says that the room is small enough for the node to introduce
everybody. A client thereby knows whether its list of members can be trusted. A join that comes
too often gets a sample, and its renewals get the rest, so its introductions have the mark too.
"""
from libc.stdint cimport uint8_t, uint32_t

from srpnode.core cimport choices, counters, output, srp
from srpnode.core.access cimport rate
from srpnode.core.contact cimport validation
from srpnode.core.meeting cimport lookup, renewal
from srpnode.core.state cimport Choice, Packet, State

cdef enum:
    FULL_BUCKET = 0

cdef inline void set_mark(output.Writer *w) noexcept nogil:
    output.set_field(w, srp.USR4, <const uint8_t *><const char *>b"\x01", 1)

cdef inline bint has_mark(const Packet *packet) noexcept nogil:
    cdef srp.Span field = packet.frame.field[srp.USR4]
    return field.len == 1 and packet.data[field.at] == 1

cdef inline bint is_requested(const Packet *join) noexcept nogil:
    """The response is far larger than the request, so the request always needs our cookie."""
    return has_mark(join) and join.sender.flags & srp.PEER_SENDS_COOKIE != 0

cdef inline bint check_rate(State *s, const Packet *join, srp.Bucket trial) noexcept nogil:
    """Whether a bucket has introductions to the whole room of a join (counted if not)."""
    cdef uint32_t room = srp.find_cluster(&s.peers, join.subcluster)
    if renewal.is_renewal(join) or rate.take(s, &trial, &s.limits.introductions_per_minute,
                                             s.peers.cluster[room].members - 1, rate.HALF):
        return True
    s.counter[counters.MEMBERS_POSTPONED] += 1
    return False

cdef inline bint is_offered(State *s, const Packet *join) noexcept nogil:
    """Whether our limits let the sender of a join meet all that it asks for, now or later."""
    cdef uint32_t room
    if s.is_client or not (has_mark(join) or lookup.is_lookup(join)):
        return False
    room = srp.find_cluster(&s.peers, join.subcluster)
    if room == srp.NONE or s.peers.cluster[room].members > s.limits.room_members:
        return False
    return check_rate(s, join, FULL_BUCKET)

cdef inline void take_ring(State *s, Choice *choice, uint32_t first,
                           const srp.Peer *joiner) noexcept nogil:
    cdef uint32_t at = first
    cdef srp.Peer *p
    while at != srp.NONE:
        p = &s.peers.peer[s.peers.member[at].peer]
        if p != joiner and p.flags & srp.PEER_LIVE and validation.is_validated(s, p):
            choices.add(choice, p)
        at = s.peers.member[at].ring_next
        if at == first:
            return

cdef inline void take_members(State *s, Choice *choice, const Packet *join) noexcept nogil:
    """Adds all other members of a room that has passed is_offered()."""
    cdef const srp.Cluster *room = &s.peers.cluster[srp.find_cluster(&s.peers, join.subcluster)]
    take_ring(s, choice, room.ring, join.sender)
    take_ring(s, choice, room.crowd, join.sender)
    choice.members = choice.count
