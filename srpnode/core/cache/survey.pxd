"""Asks a reference peer whether it has the new packets of its rooms. looks.pxd decides when.

The peer gets a summary for each packet, with a prefix so long that it covers only this packet. A
peer that has the packet stays silent. Any other responds with its own summary, and sync.pxd sends
the packet.

A survey sends these summaries, in bursts, for the packets of a span of time. In each room, it
reaches back as many packets as fill the peer's cache. Its invariants:

  - A peer has at most one survey. It goes from room to room, and in each from the newest packet
    to the oldest.
  - A survey that `is_running` continues from the deferred queue if it `is_queued`, and else at the
    next pong. So a limit only delays it.
"""
from libc.stdint cimport uint32_t

from srpnode.core cimport srp
from srpnode.core.cache cimport push, summary
from srpnode.core.cache.push cimport FULL_PACKETS
from srpnode.core.meeting cimport deferred
from srpnode.core.state cimport State, Survey

cdef enum:
    ANSWER_DIGITS = summary.PACKET_DIGITS + 1  # the outbox of socket-relay.js asks with more
    BURST = 32                  # a longer one could fill the peer's socket buffer
    PAUSE_US = 100000           # between two bursts
    LIMIT_US = 1000000          # the same, after a limit has cut a burst short

cdef inline bint ask_about(State *s, srp.Peer *p, const srp.Entry *e) noexcept nogil:
    cdef srp.Prefix prefix
    cdef uint32_t i
    prefix.len = summary.PACKET_DIGITS
    for i in range(prefix.len):
        prefix.digit[i] = srp.get32(e.id) >> 4 * (prefix.len - 1 - i) & 15
    return summary.send(s, p, &prefix)

cdef inline bint ask_room(State *s, srp.Peer *p, Survey *current, int *left) noexcept nogil:
    """Returns whether the current room is done. left: how many summaries this burst still has"""
    cdef uint32_t _, at = push.newest_of(s, s.peers.cluster[current.room].key)
    cdef const srp.Entry *e
    for _ in range(FULL_PACKETS):
        if at == srp.NONE or <int>(s.cache.entry[at].arrived_s - current.since_s) < 0:
            break
        e = &s.cache.entry[at]
        at = e.room_older
        if <int>(e.arrived_s - current.until_s) >= 0 or <int>(e.serial - current.serial) >= 0:
            continue
        if left[0] == 0 or not ask_about(s, p, e):
            return False
        left[0] -= 1
        current.serial = e.serial
    return True

cdef inline uint32_t find_place(const State *s, const srp.Peer *p, uint32_t room) noexcept nogil:
    """The membership of a room. If the peer is not in that room, the survey begins at its first."""
    cdef uint32_t m = p.members
    while m != srp.NONE and s.peers.member[m].cluster != room:
        m = s.peers.member[m].peer_next
    return m if m != srp.NONE else p.members

cdef inline int send_burst(State *s, srp.Peer *p, Survey *current) noexcept nogil:
    """Returns the pause until the next burst."""
    cdef uint32_t m = find_place(s, p, current.room)
    cdef int left = BURST
    while m != srp.NONE:
        if current.room != s.peers.member[m].cluster:
            current.room = s.peers.member[m].cluster
            current.serial = s.cache.serial
        if not ask_room(s, p, current, &left):
            break
        m = s.peers.member[m].peer_next
    current.is_running = m != srp.NONE
    return PAUSE_US if left == 0 else LIMIT_US

cdef inline Survey make(const State *s, uint32_t since_s) noexcept nogil:
    return Survey(since_s, s.now.s, srp.NONE, 0, True, False)

cdef inline bint ask_newest(State *s, srp.Peer *p, uint32_t since_s) noexcept nogil:
    """Sends only the first burst of a survey. Returns whether that has covered all packets."""
    cdef Survey single = make(s, since_s)
    send_burst(s, p, &single)
    return not single.is_running

cdef inline void resume(State *s, srp.Peer *p, Survey *current) noexcept nogil:
    """Takes no place in the second half of the deferred queue, because joins need those."""
    cdef int pause_us
    if current.is_queued:
        return
    pause_us = send_burst(s, p, current)
    if current.is_running and not deferred.is_half_full(s):
        current.is_queued = deferred.add(s, deferred.SURVEY, p, p, pause_us) != NULL

cdef inline void begin(State *s, srp.Peer *p, Survey *current, uint32_t since_s) noexcept nogil:
    current[0] = make(s, since_s)
    resume(s, p, current)
