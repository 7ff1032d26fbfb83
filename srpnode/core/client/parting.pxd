"""Ends the route and the connection to a peer with which we no longer share a room.

                  the last shared room ends            45 s without need
        NEEDED -----------------------------> LINGERING -----------------> PARTED ---> removed
           ^                                      |  ^                       |    150 s
           '-------- a room is shared again ------'  '- introduction, pong --'

A lingering route still carries the last messages of the room. It is also needed while the peer
relays another route. A node of another server lingers after the rendezvous for which we contacted
it.

We never part from a peer that may use us as its bootstrap node. Only short keep-alives tell that,
so this includes every peer without them that has had a direct connection.

A parted route holds only the peer ID. We answer neither pings nor probes of that peer, so it gives
us up as if we had crashed, whatever its implementation. Otherwise its retries would reconnect us.
"""
from libc.stdint cimport uint8_t, uint32_t

from srpnode.core cimport membership, srp
from srpnode.core.client cimport routes
from srpnode.core.control cimport events
from srpnode.core.state cimport Packet, Route, State, Subscription

cdef enum:
    LINGER_US = 45000000        # longer than the pause between two joins
    PARTED_US = 150000000       # longer than any peer waits for a silent one

cdef inline bint has_room(const Route *r) noexcept nogil:
    return routes.has_any(&r.shared) or routes.has_any(&r.listed)

cdef inline bint is_parted(const Route *r) noexcept nogil:
    return r != NULL and r.is_parted

cdef inline bint ignores_ping(State *s, const Packet *ping) noexcept nogil:
    """A ping that names one of our rooms is answered, because its introduction may be lost."""
    return is_parted(routes.find(s, ping.message.requester_peer_id)) \
        and membership.subscription_of(s, ping) == NULL

cdef inline void note_need(State *s, const srp.Peer *p) noexcept nogil:
    """A peer uses us as a node."""
    cdef Route *r = routes.find(s, p.id)
    if r != NULL and not r.is_parted:
        r.needed_us = s.now.us

cdef inline void note_dependant(State *s, srp.Peer *p) noexcept nogil:
    """A keep-alive says that we are a bootstrap node of its sender."""
    cdef Route *r = routes.find(s, p.id)
    p.is_dependant = True
    if r != NULL and not r.is_parted:
        r.may_depend = True

cdef inline void forgive(State *s, const uint8_t *peer_id) noexcept nogil:
    """Answers a peer again, because we are introduced to it."""
    cdef Route *r = routes.find(s, peer_id)
    if is_parted(r):
        routes.remove(s, r)

cdef inline void consider(State *s, const uint8_t *peer_id) noexcept nogil:
    """Lets a peer linger, unless we share a room with it."""
    cdef Route *r = routes.get(s, peer_id, False)
    if r != NULL:
        r.needed_us = s.now.us

# --- rooms that end ---

cdef inline void release(State *s, const uint8_t *peer_id, const Subscription *own) noexcept nogil:
    """A member has left one of our rooms."""
    cdef Route *r = routes.find(s, peer_id)
    cdef srp.Peer *p = srp.peer_named(&s.peers, peer_id)
    if p != NULL:
        srp.leave(&s.peers, p, srp.find_cluster(&s.peers, own.subcluster))
    if r != NULL:
        routes.release(s, r, own)

cdef inline void hold(State *s, const uint8_t *peer_id, const Subscription *own) noexcept nogil:
    """The application lists a member, so its route lasts even if no introduction confirms that."""
    cdef Route *r = routes.find(s, peer_id)
    cdef srp.Peer *p
    if r == NULL or r.is_parted:
        return
    routes.add(s, &r.shared, own)
    routes.add(s, &r.listed, own)
    p = routes.direct_peer(s, r)
    if p != NULL and p.flags & srp.PEER_LIVE:
        membership.note_member(s, p, own)

cdef inline void leave(State *s, const Subscription *own) noexcept nogil:
    """We have left a room. Each join also brought peers of other rooms, which linger, too."""
    cdef uint32_t i
    cdef const srp.Peer *p
    for i in range(s.routing.high):
        routes.release(s, &s.routing.route[i], own)
    for i in range(s.peers.live_count):
        p = &s.peers.peer[s.peers.live[i]]
        if p.flags & srp.PEER_NAMED and routes.find(s, p.id) == NULL:
            consider(s, p.id)

# --- timers ---

cdef inline bint is_relay(State *s, const srp.Peer *p) noexcept nogil:
    cdef uint32_t i, handle = srp.handle_of(&s.peers, p)
    cdef const Route *r
    for i in range(s.routing.high):
        r = &s.routing.route[i]
        if r.used and r.relay == handle and has_room(r):
            return True
    return False

cdef inline void part(State *s, Route *r, srp.Peer *p) noexcept nogil:
    if p != NULL and not p.flags & srp.PEER_INDEXED:
        srp.remove_peer(&s.peers, p)
    events.tell_left(s, r.id)
    routes.clear(r)
    r.is_parted = True
    r.needed_us = s.now.us

cdef inline bint tend(State *s, Route *r) noexcept nogil:
    """Runs the timers above. Returns whether the route still has paths to maintain."""
    cdef srp.Peer *p
    if not r.is_parted:
        if has_room(r) or r.may_depend or s.now.us - r.needed_us < LINGER_US:
            return True
        p = srp.peer_named(&s.peers, r.id)
        if p != NULL and is_relay(s, p):
            r.needed_us = s.now.us
            return True
        part(s, r, p)
    r.due_us = r.needed_us + PARTED_US
    if s.now.us >= r.due_us:
        routes.remove(s, r)
    return False
