"""Finds the packets that a connected reference peer has missed, which it never asks for.

Each pong shows that the peer is reachable. It then gets a summary for each packet of its rooms that
has arrived since its last pong. The prefix is so long that the summary covers only this packet. A
peer that has the packet stays silent. Any other responds with its own summary, and sync.pxd sends
the packet. So an idle room costs nothing, however full the cache is.

A comparison of whole caches costs megabytes. It starts only if the size of the peer's cache shows:

    a gap       the cache grew too little, and there were too many packets for a summary each
    a surplus   it grew too much, so we may lack packets. That needs separate_rooms, because the
                packets of strangers are a surplus too.
"""
from libc.stdint cimport uint16_t, uint32_t, uint64_t

from srpnode.core cimport srp, state
from srpnode.core.cache cimport summary, sync
from srpnode.core.contact cimport validation
from srpnode.core.meeting cimport faults
from srpnode.core.state cimport Missed, Packet, State

cdef enum:
    PREFIX_DIGITS = 8
    SUMMARIES_MAX = 32          # for one pong; a longer burst could fill the peer's socket buffer
    FULL_PACKETS = 6604         # a full peer drops its newest packet, and would deliver it twice

# The packets of a peer's rooms since its last pong.
ctypedef struct Arrivals:
    uint32_t due                # before this second
    uint32_t checked            # those of `due` that need no further summary
    uint32_t early              # in this second; they may be in flight, so they wait for a pong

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
    cdef uint32_t since_s = <uint32_t>(p.last_proof_us // state.SECOND_US)
    cdef const srp.Entry *e
    while at != srp.NONE and seen.due + seen.early < FULL_PACKETS:
        e = &s.cache.entry[at]
        at = e.room_older
        if <int>(e.arrived_s - since_s) < 0:
            return
        if e.arrived_s == s.now.s:
            seen.early += 1
            continue
        if seen.checked == seen.due and seen.checked < SUMMARIES_MAX:
            seen.checked += ask_about(s, p, e)
        seen.due += 1

cdef inline void check_rooms(State *s, srp.Peer *p, Missed *missed,
                             uint32_t packets) noexcept nogil:
    """packets: the size of the peer's cache"""
    cdef Arrivals seen = Arrivals(0, 0, 0)
    cdef uint32_t expected, m = p.members
    while m != srp.NONE:
        check_room(s, p, s.peers.cluster[s.peers.member[m].cluster].key, &seen)
        m = s.peers.member[m].peer_next
    expected = missed.packets + seen.due
    missed.needs_comparison |= packets < expected and seen.checked < seen.due
    if s.limits.separate_rooms:
        missed.needs_comparison |= packets > expected + seen.early
    missed.packets = <uint16_t>(expected if expected <= packets <= expected + seen.early
                                else packets)

cdef inline void on_pong(State *s, const Packet *pong) noexcept nogil:
    """Runs before the pong renews its sender's proof."""
    cdef srp.Peer *p = pong.sender
    cdef const srp.Message *m = &pong.message
    cdef Missed *missed = &s.sync.missed[p - s.peers.peer]
    if s.is_client or p.flags & srp.PEER_INDEXED \
            or not faults.has_fault(p, faults.NEVER_CATCHES_UP):
        return
    if not validation.is_validated(s, p):
        missed[0] = Missed(0, False)
        return
    if not p.flags & srp.PEER_LIVE or p.last_proof_us // state.SECOND_US == s.now.s \
            or not srp.has(m, srp.CACHE_SIZE) or not 0 <= m.cache_size < FULL_PACKETS:
        return
    if srp.has(m, srp.CACHE_SUMMARY_HASH) and not summary.is_stale(s) \
            and srp.memcmp(m.cache_summary_hash, s.cache.top, 20) == 0:
        missed[0] = Missed(<uint16_t>m.cache_size, False)
        return
    check_rooms(s, p, missed, <uint32_t>m.cache_size)
    if missed.needs_comparison:
        missed.needs_comparison = not sync.offer(s, p)
