"""Finds the packets that a connected reference peer has missed, which it never asks for.

Each pong shows that the peer is reachable. It then gets a summary for each packet of its rooms that
has arrived since its last pong. The prefix is so long that the summary covers only this packet. A
peer that has the packet stays silent. Any other responds with its own summary, and sync.pxd sends
the packet. So an idle room costs nothing, however full the cache is.

A comparison of whole caches costs megabytes. It starts only if the size of the peer's cache shows:

    a gap       the cache grew too little, and there were too many packets for a summary each
    a surplus   it grew too much, so we may lack packets. The packets of a new room are awaited, and
                so are those that it lacked at its last pong.
    a loss      it has stopped growing before it had all packets of a new room (backlog.pxd)
"""
from libc.stdint cimport uint16_t, uint32_t, uint64_t

from srpnode.core cimport srp, state
from srpnode.core.cache cimport backlog, publish, push, summary, sync
from srpnode.core.cache.backlog cimport FULL_PACKETS
from srpnode.core.contact cimport validation
from srpnode.core.meeting cimport faults
from srpnode.core.state cimport Missed, Packet, State

cdef enum:
    PREFIX_DIGITS = 8
    SUMMARIES_MAX = 32          # for one pong; a longer burst could fill the peer's socket buffer

# The packets of a peer's rooms since its last pong.
ctypedef struct Arrivals:
    int due                     # before this second
    int checked                 # those of `due` that need no further summary
    int early                   # in this second; they may be in flight, so they wait for a pong
    int evicted                 # at most so many more have left the cache already

cdef inline bint ask_about(State *s, srp.Peer *p, const srp.Entry *e) noexcept nogil:
    cdef srp.Prefix prefix
    cdef uint32_t i
    prefix.len = PREFIX_DIGITS
    for i in range(PREFIX_DIGITS):
        prefix.digit[i] = srp.get32(e.id) >> 4 * (PREFIX_DIGITS - 1 - i) & 15
    return summary.send(s, p, &prefix)

cdef inline void check_room(State *s, srp.Peer *p, uint64_t key, Arrivals *seen) noexcept nogil:
    """Counts the new packets of a room, and asks about the newest."""
    cdef const srp.Share *room = srp.store_room(&s.cache, key)
    cdef uint32_t at = room.newest if room != NULL else srp.NONE
    cdef const srp.Entry *e
    seen.evicted += min(publish.count_early_evictions(s, key), <uint32_t>FULL_PACKETS)
    while at != srp.NONE and seen.due + seen.early < FULL_PACKETS:
        e = &s.cache.entry[at]
        at = e.room_older
        if not backlog.is_recent(p, e):
            return
        if e.arrived_s == s.now.s:
            seen.early += 1
            continue
        if seen.checked == seen.due and seen.checked < SUMMARIES_MAX:
            seen.checked += ask_about(s, p, e)
        seen.due += 1

cdef inline void end_check(State *s, srp.Peer *p, Missed *missed, bint is_whole) noexcept nogil:
    """Ends the check of a backlog. is_whole: the peer has got all of it"""
    cdef bint had_left = missed.has_left
    cdef uint32_t at = p.members if had_left else srp.NONE
    cdef srp.Member *m
    missed.is_checking = False
    missed.has_left = False
    while at != srp.NONE:
        m = &s.peers.member[at]
        at = m.peer_next
        if m.is_left and not is_whole:
            sync.owe_room(s, p, m, push.WHOLE)
        m.is_left = False
    if not is_whole and not had_left:
        missed.needs_comparison = True

cdef inline void check_backlog(State *s, srp.Peer *p, Missed *missed, int gained) noexcept nogil:
    """gained: the growth of the peer's cache beyond the new packets of its rooms"""
    if gained >= missed.awaited:
        end_check(s, p, missed, True)
    elif gained <= 0 or not backlog.ask_later(s, p, missed.has_left):
        end_check(s, p, missed, False)

cdef inline bint may_have_surplus(State *s, const srp.Peer *p, const Missed *missed) noexcept nogil:
    """Strangers send a peer packets too, and so does a sibling whose full cache differs.

    The partners of a metered peer may keep passing on other rooms, so only its first count matters.
    """
    if missed.is_checking:
        return not backlog.is_cache_full(s)
    return s.limits.separate_rooms or (p.flags & srp.PEER_METERED and missed.packets == 0)

cdef inline void check_rooms(State *s, srp.Peer *p, Missed *missed, int packets) noexcept nogil:
    """packets: the size of the peer's cache"""
    cdef Arrivals seen = Arrivals(0, 0, 0, 0)
    cdef uint32_t m = p.members
    cdef int expected, gained
    while m != srp.NONE:
        check_room(s, p, s.peers.cluster[s.peers.member[m].cluster].key, &seen)
        m = s.peers.member[m].peer_next
    expected = missed.packets + seen.due
    gained = packets - expected - seen.early
    missed.needs_comparison |= packets < expected and seen.checked < seen.due
    if gained > missed.awaited + seen.evicted and may_have_surplus(s, p, missed):
        missed.needs_comparison = True
    if missed.is_checking:
        check_backlog(s, p, missed, gained)
    elif gained <= 0 and p.sync_job == 0:
        missed.awaited = 0  # they have expired at the peer, or will never arrive
    missed.packets = <uint16_t>min(packets, expected + max(gained, 0))
    missed.awaited = <uint16_t>min(max(expected + missed.awaited - missed.packets, 0),
                                   <int>FULL_PACKETS)

cdef inline void on_pong(State *s, const Packet *pong) noexcept nogil:
    """Runs before the pong renews its sender's proof."""
    cdef srp.Peer *p = pong.sender
    cdef const srp.Message *m = &pong.message
    cdef Missed *missed = backlog.missed_of(s, p)
    if s.is_client or p.flags & srp.PEER_INDEXED \
            or not faults.has_fault(p, faults.NEVER_CATCHES_UP):
        return
    if not validation.is_validated(s, p):
        missed[0] = Missed(0, 0, False, False, False)
        return
    if not p.flags & srp.PEER_LIVE or p.last_proof_us // state.SECOND_US == s.now.s:
        return
    if not srp.has(m, srp.CACHE_SIZE) or not 0 <= m.cache_size < FULL_PACKETS:
        if missed.has_left:
            end_check(s, p, missed, False)
        return
    if srp.has(m, srp.CACHE_SUMMARY_HASH) and not summary.is_stale(s) \
            and srp.memcmp(m.cache_summary_hash, s.cache.top, 20) == 0:
        end_check(s, p, missed, True)
        missed[0] = Missed(<uint16_t>m.cache_size, 0, False, False, False)
        return
    check_rooms(s, p, missed, <int>m.cache_size)
    if missed.needs_comparison:
        missed.needs_comparison = not sync.offer(s, p)
