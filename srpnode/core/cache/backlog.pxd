"""Sends a reference peer the cached packets of a new room once, although it joins each identity.

This needs a peer that keeps to its rooms, because then the size of its cache tells what it has got.

1. Each identity counts the room's packets as awaited.
2. An identity leaves the room to a sibling with a lower peer ID, if that has relayed the join.
   While its cache is full it leaves nothing, because the sibling has evicted other packets.
3. Each identity pings the peer as long as the awaited packets keep arriving (missed.pxd).
4. If they stop early, an identity sends the rooms that it has left. Otherwise it compares caches.
"""
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from srpnode.core cimport dedup, selection, srp, state
from srpnode.core.cache cimport publish
from srpnode.core.meeting cimport deferred, faults
from srpnode.core.state cimport Missed, Packet, State

cdef enum:
    FULL_PACKETS = 6604         # a full peer drops its newest packet, and would deliver it twice
    RELAYED_MS = 1000           # how long a sibling's join counts
    LEFT_CHECK_US = 1000000     # between two pings, if we have left a room to a sibling
    SENT_CHECK_US = 3000000     # the same otherwise; longer, so that the sibling repairs first

cdef inline bint is_counted(const State *s, const srp.Peer *p) noexcept nogil:
    return not s.is_client and not p.flags & srp.PEER_INDEXED \
        and faults.has_fault(p, faults.NEVER_CATCHES_UP) and selection.keeps_to_its_rooms(s, p)

cdef inline bint is_cache_full(const State *s) noexcept nogil:
    """Full caches differ, because each identity charges a room to the sender that it has seen."""
    return publish.eviction_age_s(s) != 0

cdef inline Missed *missed_of(State *s, const srp.Peer *p) noexcept nogil:
    return &s.sync.missed[p - s.peers.peer]

cdef inline bint is_recent(const srp.Peer *p, const srp.Entry *e) noexcept nogil:
    """Whether a packet has arrived in the second of the peer's last pong, or later."""
    return <int>(e.arrived_s - <uint32_t>(p.last_proof_us // state.SECOND_US)) >= 0

cdef inline void await_room(State *s, const srp.Peer *p, uint64_t room) noexcept nogil:
    """Counts the packets of a room that is not empty, except those that the next pong counts.

    That pong cannot count them all, because a full cache has evicted some by then.
    """
    cdef Missed *missed = missed_of(s, p)
    cdef uint32_t _, at = srp.store_room(&s.cache, room).newest
    for _ in range(FULL_PACKETS - missed.awaited):
        if at == srp.NONE:
            return
        missed.awaited += not is_recent(p, &s.cache.entry[at])
        at = s.cache.entry[at].room_older

cdef inline bint is_under_way(State *s, const srp.Peer *p) noexcept nogil:
    cdef const Missed *missed = missed_of(s, p)
    return is_counted(s, p) and missed.awaited != 0 and (missed.is_checking or p.sync_job != 0)

cdef inline bint ask_later(State *s, srp.Peer *p, bint has_left) noexcept nogil:
    """Pings the peer a moment later. Returns False if the queue is full."""
    return deferred.add(s, deferred.ASK, p, p, LEFT_CHECK_US if has_left else SENT_CHECK_US) != NULL

cdef inline uint64_t key_of(State *s, const uint8_t *peer_id, uint64_t room) noexcept nogil:
    return srp.hash(&s.key, peer_id, 32) ^ room

cdef inline void note_relayed_join(State *s, const Packet *join) noexcept nogil:
    """A sibling has relayed a join, so it has probably got it from the joiner, and serves it."""
    cdef const srp.Message *m = &join.message
    if srp.has(m, srp.RENDEZVOUS_PEER_ID) and srp.is_same_id(m.rendezvous_peer_id, join.sender.id) \
            and srp.memcmp(join.sender.id, s.me.peer_id, 32) < 0:
        dedup.remember(s, &s.dedup.others, key_of(s, m.requester_peer_id, join.subcluster),
                       RELAYED_MS)

cdef inline void begin_check(State *s, srp.Peer *p, srp.Member *m) noexcept nogil:
    """Starts the check of a new room, and sets `is_left`. One ping serves all rooms of the peer."""
    cdef Missed *missed = missed_of(s, p)
    cdef uint64_t key = key_of(s, p.id, s.peers.cluster[m.cluster].key)
    m.is_left = dedup.was_seen(s, &s.dedup.others, key) and not is_cache_full(s) \
        and (missed.has_left or ask_later(s, p, True))
    missed.has_left |= m.is_left
    if not m.is_left and not missed.is_checking:
        ask_later(s, p, False)  # or else the next heartbeat checks
    missed.is_checking = True
