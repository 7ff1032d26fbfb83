"""Echoes: joins that we write about a member, because its introduction may not tell the room.

An echo has a new packetId, because peers ignore a known one, and the last hop, so that nobody
relays it. It waits until the pair has connected.
"""
from libc.stdint cimport int64_t, uint8_t, uint16_t

from srpnode.core cimport counters, membership, output, srp
from srpnode.core.meeting cimport deferred, faults, pairs, presence
from srpnode.core.meeting.faults cimport has_fault
from srpnode.core.state cimport Deferred, Packet, State

cdef enum:
    ECHO_US = 600000            # time from an introduction to a connection
    SLOW_ECHO_US = 1500000      # the same on a path with long delays or losses
    FALLBACK_ECHO_US = 3000000  # the same if a reference peer falls back to the relay after 2 s

cdef inline void send_later(State *s, Packet *join, srp.Peer *to, srp.Peer *about,
                            int64_t after_us, uint8_t kind=deferred.ECHO) noexcept nogil:
    cdef output.Writer w
    cdef Deferred *echo = NULL
    if has_fault(to, faults.MISSES_ROOMS):
        echo = deferred.add(s, kind, to, join.sender, after_us)
    if echo == NULL:
        return
    output.start(&w, srp.JOIN)
    output.set_new_id(s, &w)
    output.copy_field(&w, srp.CLUSTER_ID, join)
    output.copy_field(&w, srp.SUBCLUSTER_ID, join)
    output.describe(s, &w, about.id, about.nat_type, about.endpoint)
    presence.set_claim(&w, presence.claim_of(s, about, join))
    w.draft.hops = srp.HOPS_MAX
    echo.size = <uint16_t>output.write_to(&w, echo.data)

cdef inline void send(State *s, srp.Peer *to, const Deferred *echo) noexcept nogil:
    s.counter[counters.JOINS_ECHOED] += output.send_join(s, to, echo.data, echo.size, output.LIVE)

cdef inline void repeat(State *s, Deferred *echo) noexcept nogil:
    """Turns an echo that was just sent into its repetition, with another packetId."""
    cdef srp.Frame frame
    if srp.decode(echo.data, echo.size, &frame) == srp.OK:
        output.write_new_id(s, echo.data + frame.field[srp.PACKET_ID].at)
    echo.kind = deferred.ECHO
    echo.due_us += FALLBACK_ECHO_US - ECHO_US

cdef inline void tell_further_room(State *s, Packet *join, srp.Peer *to,
                                   srp.Peer *about) noexcept nogil:
    cdef bint is_late = has_fault(to, faults.LISTS_PARTNER_LATE) and pairs.may_fall_back(to, about)
    send_later(s, join, to, about, ECHO_US, deferred.ECHO_TWICE if is_late else deferred.ECHO)

cdef inline void follow_introduction(State *s, Packet *join, srp.Peer *other, bint shares_cluster,
                                     bint is_further_room) noexcept nogil:
    """Queues the echoes that a joiner and the peer that it was introduced to need.

    shares_cluster: the other peer was chosen from the joiner's room or cluster
    """
    cdef srp.Peer *joiner = join.sender
    if shares_cluster and pairs.meets_by_pong(joiner, other):
        send_later(s, join, joiner, other, ECHO_US)
        send_later(s, join, joiner, other, SLOW_ECHO_US)
    # The joiner repeats its join after a second, but only to a few of its peers.
    if pairs.meets_by_pong(other, joiner) and has_fault(other, faults.MISSES_ROOM_AFTER_PONG) \
            and membership.has_joined(s, other, join):
        send_later(s, join, other, joiner, SLOW_ECHO_US)
    if shares_cluster and is_further_room:
        tell_further_room(s, join, joiner, other)
        tell_further_room(s, join, other, joiner)
