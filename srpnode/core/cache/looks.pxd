"""Compares the growth of a reference peer's cache with the new packets of its rooms.

A look follows a pong of a peer that is served by room, and begins a survey of these arrivals.
Any datagram may be lost. So a further look covers them again if the peer has answered the survey,
or if its cache has grown by fewer packets. The invariants of `Missed`:

  - `packets` is the size of the peer's cache before the arrivals that the next pong covers. These
    begin at `look_again_s`, or else at the last pong.
  - If `look_again_s` is set, no survey has covered the arrivals from `survey.until_s` on.
  - `look_again_s` is 0 again after at most LOOKS looks.
"""
from libc.stdint cimport uint32_t, uint64_t

from srpnode.core cimport srp, state
from srpnode.core.cache cimport push, survey, sync, uploads
from srpnode.core.cache.push cimport FULL_PACKETS
from srpnode.core.cache.survey cimport BURST
from srpnode.core.contact cimport validation
from srpnode.core.state cimport Deferred, Missed, State

cdef enum:
    LOOKS = 4
    MANY_ANSWERS = 32           # after so many, the last look sends all its packets

# The packets of a peer's rooms that a pong covers.
ctypedef struct Arrivals:
    uint32_t since_s
    int due                     # before this second
    int early                   # in this second; they may be in flight, so they wait for a pong
    int before_ping             # those of `early` that the peer should have had at our ping

cdef inline Missed *missed_of(State *s, const srp.Peer *p) noexcept nogil:
    return &s.sync.missed[p - s.peers.peer]

cdef inline void count_room(State *s, const srp.Peer *p, uint64_t room,
                            Arrivals *seen) noexcept nogil:
    cdef uint32_t at = push.newest_of(s, room)
    cdef const srp.Entry *e
    while at != srp.NONE and seen.due + seen.early < FULL_PACKETS:
        e = &s.cache.entry[at]
        at = e.room_older
        if <int>(e.arrived_s - seen.since_s) < 0:
            return
        if e.arrived_s == s.now.s:
            seen.early += 1
            seen.before_ping += <int>(e.serial - missed_of(s, p).ping_serial) < 0
        else:
            seen.due += 1

cdef inline Arrivals count_arrivals(State *s, const srp.Peer *p) noexcept nogil:
    cdef uint32_t pong_s = <uint32_t>(p.last_proof_us // state.SECOND_US)
    cdef Arrivals seen = Arrivals(missed_of(s, p).look_again_s or pong_s, 0, 0, 0)
    cdef uint32_t m = p.members
    while m != srp.NONE:
        count_room(s, p, s.peers.cluster[s.peers.member[m].cluster].key, &seen)
        m = s.peers.member[m].peer_next
    return seen

cdef inline bint is_short(const Arrivals *seen, int growth) noexcept nogil:
    return growth < seen.due + seen.before_ping

cdef inline void settle(Missed *missed, const Arrivals *seen, int packets,
                        bint is_repaired) noexcept nogil:
    """Takes the size of the peer's cache, without the packets that the next pong covers.

    is_repaired: any shortfall has been dealt with, and must not show again at the next pong
    """
    cdef int least = seen.before_ping if is_repaired else 0
    missed.packets = packets - min(max(packets - missed.packets - seen.due, least), seen.early)
    missed.look_again_s = 0

cdef inline void ask_or_compare(State *s, srp.Peer *p, Missed *missed, const Arrivals *seen,
                                int packets) noexcept nogil:
    """Serves a peer that meets strangers."""
    cdef int growth = packets - missed.packets
    cdef bint has_asked_all = survey.ask_newest(s, p, seen.since_s)
    if missed.needs_comparison or (growth < seen.due and not has_asked_all):
        missed.needs_comparison = not sync.offer(s, p)
    settle(missed, seen, packets, growth < 0 or not has_asked_all)

cdef inline void hasten_look(State *s, srp.Peer *p, const Missed *missed) noexcept nogil:
    """Otherwise the next heartbeat brings it, or a check. A survey calls this when it ends."""
    if (missed.look_again_s != 0 or missed.rounds != 0) and not missed.survey.is_running:
        sync.ping_soon(s, p)

cdef inline void note_answer(State *s, srp.Peer *p, Missed *missed) noexcept nogil:
    """The peer lacks a packet, whatever its size has shown, so the last look is not settled."""
    if not 0 < missed.looks < LOOKS:
        return
    missed.answers = min(missed.answers + 1, <int>MANY_ANSWERS)
    if missed.answers > 1:
        return
    missed.look_again_s = missed.looked_since_s
    missed.packets = missed.packets_before_look
    hasten_look(s, p, missed)

cdef inline bint is_in_doubt(const Missed *missed, const Arrivals *seen, int growth) noexcept nogil:
    """Expiry also keeps a cache short, so only a peer that has answered gets a third look."""
    if missed.looks == LOOKS or not is_short(seen, growth):
        return False
    if missed.looks == 1:
        return growth >= 0 or seen.due > BURST
    return missed.answers != 0 or missed.looks > 2

cdef inline bint is_overrun(const Arrivals *seen, int packets, int growth) noexcept nogil:
    """Whether a cache seems too small for the arrivals, so that it evicts each repair again."""
    return seen.due > packets // 2 and growth < seen.due // 2

cdef inline void look(State *s, srp.Peer *p, Missed *missed, const Arrivals *seen, int packets,
                      bint has_outbox) noexcept nogil:
    """Asks a peer that is served by room about the arrivals, and compares its growth with them."""
    cdef int growth = packets - missed.packets
    # Without separate_rooms, its partners may keep passing on the packets of other rooms.
    cdef bint is_ahead = growth > seen.due + seen.early and s.limits.separate_rooms \
        and not has_outbox
    cdef bint awaits_late = is_ahead and missed.rounds == 0 and missed.look_again_s == 0
    cdef bint asks_all = missed.look_again_s == 0 or missed.answers != 0 or is_ahead \
        or is_short(seen, growth)
    cdef bint looks_again
    missed.looks += 1
    if missed.looks == LOOKS and missed.answers == MANY_ANSWERS:
        sync.resend_since(s, p, seen.since_s)  # unlike answers, this outlasts a job that gives way
    if missed.looks > 1 and missed.keeps_less and is_overrun(seen, packets, growth):
        missed.looks = LOOKS  # this look is the last one
    looks_again = awaits_late or is_in_doubt(missed, seen, growth)
    missed.looked_since_s = seen.since_s
    missed.packets_before_look = missed.packets
    missed.answers = 0
    survey.begin(s, p, &missed.survey, seen.since_s if asks_all else missed.survey.until_s)
    if looks_again:
        missed.look_again_s = seen.since_s
        if awaits_late:
            hasten_look(s, p, missed)
        return
    if growth < seen.due:
        uploads.note_success(p)
    if is_ahead:
        missed.upload.is_due = True
    settle(missed, seen, packets, True)

cdef inline void abandon(Missed *missed, int packets) noexcept nogil:
    """Ends the looks and the survey, and takes the size of the peer's cache as it is."""
    missed.packets = packets
    missed.look_again_s = 0
    missed.looks = 0
    srp.memset(&missed.survey, 0, sizeof(missed.survey))

cdef inline bint continue_survey(State *s, srp.Peer *p, Deferred *entry) noexcept nogil:
    """Returns whether the entry stays in the deferred queue."""
    cdef Missed *missed = missed_of(s, p)
    if not missed.survey.is_queued or not validation.is_validated(s, p):
        missed.survey.is_queued = False
        return False
    entry.due_us = s.now.us + survey.send_burst(s, p, &missed.survey)
    missed.survey.is_queued = missed.survey.is_running
    hasten_look(s, p, missed)
    return missed.survey.is_queued
