"""Asks a reference peer whether it has the new packets of its rooms. missed.pxd decides when.

The peer gets a summary for each packet, with a prefix so long that it covers only this packet. A
peer that has the packet stays silent. Any other responds with its own summary, and sync.pxd sends
the packet.

A survey sends these summaries, in bursts, for all packets of a span of time. Its invariants:

  - A peer has at most one survey. `asked` counts its packets room by room, the newest first.
  - A survey that `is_running` continues from the deferred queue if it `is_queued`, and else at the
    next pong. So a limit only delays it.
"""
from libc.stdint cimport uint32_t, uint64_t

from srpnode.core cimport srp, state
from srpnode.core.cache cimport push, summary
from srpnode.core.cache.push cimport FULL_PACKETS
from srpnode.core.meeting cimport deferred
from srpnode.core.state cimport Missed, State, Survey

cdef enum:
    BURST = 32                  # a longer one could fill the peer's socket buffer
    PAUSE_US = 100000           # between two bursts
    LIMIT_US = 1000000          # the same, after a limit has cut a burst short

# The packets of a peer's rooms that have arrived since a certain second.
ctypedef struct Arrivals:
    uint32_t since_s
    uint32_t until_s
    int due                     # before `until_s`
    int asked                   # those of `due` that need no further summary
    int early                   # later; they may be in flight, so they wait for a pong
    int before_ping             # those of `early` that the peer should have had at our ping

cdef inline Missed *missed_of(State *s, const srp.Peer *p) noexcept nogil:
    return &s.sync.missed[p - s.peers.peer]

cdef inline bint ask_about(State *s, srp.Peer *p, const srp.Entry *e) noexcept nogil:
    cdef srp.Prefix prefix
    cdef uint32_t i
    prefix.len = summary.PACKET_DIGITS
    for i in range(prefix.len):
        prefix.digit[i] = srp.get32(e.id) >> 4 * (prefix.len - 1 - i) & 15
    return summary.send(s, p, &prefix)

cdef inline void walk_room(State *s, srp.Peer *p, uint64_t room, Arrivals *seen,
                           int most) noexcept nogil:
    """Counts the arrivals of a room, and asks about them until `seen.asked` reaches `most`."""
    cdef uint32_t at = push.newest_of(s, room)
    cdef const srp.Entry *e
    while at != srp.NONE and seen.due + seen.early < FULL_PACKETS:
        e = &s.cache.entry[at]
        at = e.room_older
        if <int>(e.arrived_s - seen.since_s) < 0:
            return
        if <int>(e.arrived_s - seen.until_s) >= 0:
            seen.early += 1
            seen.before_ping += <int>(e.serial - missed_of(s, p).ping_serial) < 0
            continue
        if seen.asked == seen.due and seen.asked < most:
            seen.asked += ask_about(s, p, e)
        seen.due += 1

cdef inline void walk_rooms(State *s, srp.Peer *p, Arrivals *seen, int most) noexcept nogil:
    cdef uint32_t m = p.members
    while m != srp.NONE:
        walk_room(s, p, s.peers.cluster[s.peers.member[m].cluster].key, seen, most)
        m = s.peers.member[m].peer_next

cdef inline Arrivals count_arrivals(State *s, srp.Peer *p, uint32_t since_s,
                                    int most=0) noexcept nogil:
    """most: also asks about so many of the newest, without a survey"""
    cdef Arrivals seen = Arrivals(since_s, s.now.s, 0, 0, 0, 0)
    walk_rooms(s, p, &seen, most)
    return seen

cdef inline int send_burst(State *s, srp.Peer *p, Survey *current) noexcept nogil:
    """Returns the pause until the next burst."""
    cdef int most = current.asked + BURST
    cdef Arrivals seen = Arrivals(current.since_s, current.until_s, 0, current.asked, 0, 0)
    walk_rooms(s, p, &seen, most)
    current.asked = seen.asked
    current.is_running = seen.asked < seen.due
    return PAUSE_US if seen.asked == most else LIMIT_US

cdef inline void resume(State *s, srp.Peer *p, Survey *current) noexcept nogil:
    """Leaves half of the deferred queue to joins."""
    cdef int pause_us
    if current.is_queued:
        return
    pause_us = send_burst(s, p, current)
    if current.is_running and not deferred.is_half_full(s):
        current.is_queued = deferred.add(s, deferred.SURVEY, p, p, pause_us) != NULL

cdef inline void begin(State *s, srp.Peer *p, Survey *current, uint32_t since_s) noexcept nogil:
    current[0] = Survey(since_s, s.now.s, 0, True, False)
    resume(s, p, current)
