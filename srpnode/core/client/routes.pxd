"""The table of routes, by peer ID. paths.pxd decides what happens to a route.

The table of peers holds validated endpoints. A route holds what outlives an endpoint: the candidate
paths to a peer, and the subclusters that we share with it. Only applications have routes.
"""
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from srpnode.core cimport counters, srp, state
from srpnode.core.contact cimport traits, validation
from srpnode.core.control cimport events
from srpnode.core.state cimport Rooms, Route, State, Subscription

cdef enum:                      # weights in Route.punches
    CURBED = 1                  # an attempt that our own limits have prevented or stopped
    FAILED = 4
    HOPELESS = 3 * FAILED       # from here on, an introduction promises nothing

cdef inline Route *find(State *s, const uint8_t *peer_id) noexcept nogil:
    cdef uint32_t at = srp.NONE, slot
    cdef uint64_t hash
    if s.routing.high == 0:
        return NULL
    hash = srp.hash(&s.key, peer_id, 32)
    while True:
        slot = srp.index_next(&s.routing.by_id, hash, &at)
        if slot == srp.NONE:
            return NULL
        if srp.is_same_id(s.routing.route[slot].id, peer_id):
            return &s.routing.route[slot]

cdef inline void wake(State *s, Route *r, int64_t at_us) noexcept nogil:
    r.due_us = min(r.due_us, at_us)
    state.wake(s, state.PATHS, at_us)

cdef inline srp.Peer *direct_peer(State *s, const Route *r) noexcept nogil:
    """The endpoint that carries a direct route, or NULL."""
    cdef srp.Peer *p = srp.peer_of(&s.peers, r.direct) if r.direct != 0 else NULL
    return p if p != NULL and srp.is_named(p, r.id) and validation.is_validated(s, p) else NULL

cdef inline void remove(State *s, Route *r) noexcept nogil:
    srp.index_remove(&s.routing.by_id, srp.hash(&s.key, r.id, 32), <uint32_t>(r - s.routing.route))
    r.used = False

cdef inline void clear(Route *r) noexcept nogil:
    """Forgets everything but the peer ID."""
    cdef uint8_t peer_id[32]
    srp.copy_id(peer_id, r.id)
    srp.memset(r, 0, sizeof(Route))
    srp.copy_id(r.id, peer_id)
    r.used = True

cdef inline bint is_weaker(const Route *a, const Route *b) noexcept nogil:
    if a.is_trusted != b.is_trusted:
        return b.is_trusted
    return max(a.used_us, a.heard_us) < max(b.used_us, b.heard_us)

cdef inline Route *free_slot(State *s, bint is_trusted) noexcept nogil:
    """An unused slot, else that of the weakest route. NULL (counted) if all routes stay.

    Any peer can forge introductions, so these never evict what a bootstrap node introduced.
    """
    cdef Route *weakest = s.routing.route
    cdef uint32_t i
    for i in range(s.routing.capacity):
        if not s.routing.route[i].used:
            s.routing.high = max(s.routing.high, i + 1)
            return &s.routing.route[i]
        if is_weaker(&s.routing.route[i], weakest):
            weakest = &s.routing.route[i]
    s.counter[counters.ROUTE_TABLE_FULL] += 1
    if weakest.is_trusted and not is_trusted:
        return NULL
    if direct_peer(s, weakest) == NULL:
        events.tell_left(s, weakest.id)
    remove(s, weakest)
    return weakest

cdef inline void set_direct(State *s, Route *r, const srp.Peer *p) noexcept nogil:
    r.direct = srp.handle_of(&s.peers, p)
    r.candidate[state.LAST] = p.endpoint
    r.answered_us = p.last_proof_us
    r.answers_probes = p.has_traits
    if r.may_depend:  # a dependant that has moved gets time for its first keep-alive
        r.needed_us = s.now.us
    r.may_depend = p.is_dependant or not p.traits & traits.SHORT_KEEP_ALIVES
    r.was_direct = True
    r.misses = 0
    r.punches = 0

cdef inline Route *get(State *s, const uint8_t *peer_id, bint is_trusted) noexcept nogil:
    """Finds or adds a route, and renews a parted one. NULL without room, and for a node."""
    cdef Route *r = find(s, peer_id)
    cdef srp.Peer *p
    if r != NULL and r.is_parted:
        remove(s, r)
    elif r != NULL or s.routing.capacity == 0:
        return r
    p = srp.peer_named(&s.peers, peer_id)
    r = free_slot(s, is_trusted) if p == NULL or not p.flags & srp.PEER_INDEXED else NULL
    if r == NULL:
        return NULL
    srp.memset(r, 0, sizeof(Route))
    srp.copy_id(r.id, peer_id)
    srp.index_add(&s.routing.by_id, srp.hash(&s.key, peer_id, 32), <uint32_t>(r - s.routing.route))
    r.used = True
    r.heard_us = s.now.us
    r.renewed_us = s.now.us
    r.retried_us = s.now.us
    r.needed_us = s.now.us
    r.used_us = s.now.us - state.MINUTE_US
    r.checked_us = r.used_us
    if p != NULL and validation.is_validated(s, p):
        set_direct(s, r, p)
    wake(s, r, s.now.us + s.keep_alive_us)
    return r

cdef inline bint is_candidate(const Route *r, uint32_t kind, srp.Endpoint at) noexcept nogil:
    return r != NULL and srp.is_same_endpoint(r.candidate[kind], at)

cdef inline bint is_local(State *s, const srp.Peer *p) noexcept nogil:
    return is_candidate(find(s, p.id), state.LOCAL, p.endpoint)

cdef inline bint is_at_gateway(State *s, const srp.Peer *p) noexcept nogil:
    """Whether an endpoint is a gateway's port for a peer. Applications see that path as relayed."""
    return p.traits & traits.BEHIND_GATEWAY != 0 and not srp.is_ipv6(p.endpoint.addr) \
        and not is_local(s, p)

cdef inline bint is_local_candidate(State *s, srp.Endpoint at) noexcept nogil:
    cdef uint32_t i
    for i in range(s.routing.high):
        if s.routing.route[i].used and is_candidate(&s.routing.route[i], state.LOCAL, at):
            return True
    return False

# --- shared subclusters ---

cdef inline bint has(const State *s, const Rooms *rooms, const Subscription *own) noexcept nogil:
    cdef size_t slot = own - s.subscriptions.item
    return rooms.word[slot // 64] >> slot % 64 & 1

cdef inline void add(const State *s, Rooms *rooms, const Subscription *own) noexcept nogil:
    """own: NULL changes nothing"""
    cdef size_t slot
    if own != NULL:
        slot = own - s.subscriptions.item
        rooms.word[slot // 64] |= <uint64_t>1 << slot % 64

cdef inline void note_failed_punch(const State *s, Route *r,
                                   const Subscription *own, bint is_curbed) noexcept nogil:
    """The route is relayed from now on, and the application learns of the peer in this room."""
    if r.is_parted:
        return
    if not r.answers_probes:  # from now on its introductions show that it is alive
        r.was_direct = False
    r.direct = 0
    r.punches += CURBED if is_curbed else FAILED
    add(s, &r.announced, own)

cdef inline void discard(const State *s, Rooms *rooms, const Subscription *own) noexcept nogil:
    cdef size_t slot = own - s.subscriptions.item
    rooms.word[slot // 64] &= ~(<uint64_t>1 << slot % 64)

cdef inline void unshare(const State *s, Route *r, const Subscription *own) noexcept nogil:
    if has(s, &r.shared, own) or has(s, &r.listed, own):
        r.needed_us = s.now.us
    discard(s, &r.shared, own)
    discard(s, &r.announced, own)

cdef inline void release(const State *s, Route *r, const Subscription *own) noexcept nogil:
    """One of the two ends has left a room."""
    unshare(s, r, own)
    discard(s, &r.listed, own)

cdef inline bint has_any(const Rooms *rooms) noexcept nogil:
    cdef uint32_t i
    for i in range(state.ROOM_WORDS):
        if rooms.word[i] != 0:
            return True
    return False

cdef inline bint is_shared(const State *s, const Subscription *own) noexcept nogil:
    """Whether we have a route to any member of a room."""
    cdef uint32_t i
    for i in range(s.routing.high):
        if s.routing.route[i].used and has(s, &s.routing.route[i].shared, own):
            return True
    return False

cdef inline Subscription *take_next(State *s, Rooms *rooms) noexcept nogil:
    """Removes the first subscription from a set that is not empty, and returns it."""
    cdef uint32_t i = 0, bit
    while rooms.word[i] == 0:
        i += 1
    bit = srp.bits_of(~rooms.word[i] & (rooms.word[i] - 1))
    rooms.word[i] &= rooms.word[i] - 1
    return &s.subscriptions.item[64 * i + bit]

cdef inline bint note_member(State *s, const srp.Peer *p, const Subscription *own) noexcept nogil:
    """The application is told of a connected member. Returns whether its route is direct."""
    cdef Route *r = get(s, p.id, False)
    if r != NULL:
        add(s, &r.shared, own)
        add(s, &r.announced, own)
    return (r == NULL or r.direct != 0) and not is_at_gateway(s, p)
