"""Checks whether a peer that is served by room has all packets of its rooms, and no others.

A check follows a new room, a start or an outage, and compares the size of the peer's cache with
that of its rooms here:

    smaller         It gets its rooms again.
    larger          Its size may hide a loss, so it gets the newest packets once more. So does a
                    peer that has evicted packets. It may be invited to upload (uploads.pxd).

Each round of a check lowers `Missed.rounds`, or waits for a survey that is already running. The
check has ended when `rounds` is 0.
"""
from libc.stdint cimport uint32_t, uint64_t

from srpnode.core cimport membership, srp, state
from srpnode.core.cache cimport jobs, push, summary, sync, uploads
from srpnode.core.cache.looks cimport Arrivals, count_arrivals, missed_of
from srpnode.core.cache.push cimport FULL_PACKETS, RETURN_PACKETS
from srpnode.core.state cimport Missed, State

cdef enum:
    EVICTED_PACKETS = FULL_PACKETS // 8 * 7  # remain after socket-relay.js has evicted
    ROUNDS = 4                  # Each round of a check but the last may resend the rooms.
    ALL_ROOMS = 255
    FEW_PACKETS = 4             # A new room resends at least this many, in case all were lost.
    HASTENED_PACKETS = 4096     # Without a limit, forged joins could hold up a peer's own rooms.

cdef inline void note_shrinking(Missed *missed, int packets) noexcept nogil:
    if packets < missed.packets // 4 * 3:
        missed.keeps_less = False  # The program has restarted: evictions remove fewer packets.
    elif packets < missed.packets and missed.rounds == 0:
        missed.keeps_less = True

cdef inline int count_packets(State *s, const srp.Peer *p, bint are_retained) noexcept nogil:
    """Counts the current or the retained packets of a peer's rooms, up to FULL_PACKETS."""
    cdef uint32_t at, m = p.members
    cdef uint64_t room
    cdef int count = 0
    while m != srp.NONE:
        room = s.peers.cluster[s.peers.member[m].cluster].key
        at = push.newest_of(s, srp.retained_room(room) if are_retained else room)
        while at != srp.NONE and count < FULL_PACKETS:
            at = s.cache.entry[at].room_older
            count += 1
        m = s.peers.member[m].peer_next
    return count

cdef inline void resend_gained(State *s, srp.Peer *p, const Missed *missed,
                               int gained) noexcept nogil:
    """Sends the packets that the peer has gained during its check, and any lost between them."""
    cdef int least = 0 if missed.rooms == ALL_ROOMS else FEW_PACKETS
    sync.resend_newest(s, p, missed.rooms, max(2 * gained, least))

cdef inline void resend_unsaved(State *s, srp.Peer *p, Missed *missed, int packets) noexcept nogil:
    """An older saved state lacks the newest packets. A surplus or evictions would hide that."""
    cdef Arrivals seen = count_arrivals(s, p)
    cdef int expected = missed.packets + seen.due + seen.early
    if packets < missed.packets and (missed.keeps_less or expected > count_packets(s, p, False)):
        sync.resend_newest(s, p, ALL_ROOMS, expected - packets)
        # The check then resends the newest packets, even if the peer has gained none of these.
        missed.packets_at_check = min(missed.packets_at_check, packets - 1)

cdef inline void check_size(State *s, srp.Peer *p, Missed *missed, const Arrivals *seen,
                            int packets) noexcept nogil:
    """Does one round of a check."""
    cdef int held = count_packets(s, p, False)
    cdef int lacking = held - (seen.early - seen.before_ping) - packets
    cdef bint are_new = lacking <= seen.due + seen.before_ping  # it may lack only new packets
    if lacking < 0 or packets >= EVICTED_PACKETS or missed.keeps_less:
        missed.rounds = 0
        resend_gained(s, p, missed, packets - missed.packets_at_check)
    elif lacking <= 0:
        missed.rounds = 0
    elif missed.survey.is_running and missed.survey.until_s != s.now.s and are_new:
        return  # the survey of an earlier pong may bring them
    elif missed.rounds == 1:
        missed.rounds = 0
        missed.keeps_less = True
    elif missed.rounds == ROUNDS and are_new:
        missed.rounds -= 1
        sync.ping_soon(s, p)
    else:
        missed.rounds -= 1
        sync.owe_rooms(s, p, jobs.WHOLE)

cdef inline void check_surplus(State *s, srp.Peer *p, Missed *missed, const Arrivals *seen,
                               int packets, bint has_outbox) noexcept nogil:
    cdef int surplus = packets - count_packets(s, p, False)
    cdef int retained = count_packets(s, p, True)
    if surplus >= retained:
        surplus -= retained  # version 0.6.0-rc.8 drops them after a minute, and 0.5.4 keeps them
    if surplus <= 0 < surplus + seen.early:
        return  # the packets in flight decide
    if uploads.invite(s, p, &missed.upload, min(packets, <int>FULL_PACKETS), surplus, has_outbox):
        sync.ping_soon(s, p)  # the pong follows the burst

cdef inline void expect_check(Missed *missed) noexcept nogil:
    """The check follows the peer's job, or else its next pong."""
    if missed.rounds == 0:  # further rounds could keep a running check going for ever
        missed.packets_at_check = missed.packets
        missed.rooms = 0
        missed.rounds = ROUNDS

cdef inline void note_new_room(State *s, const srp.Peer *p, uint64_t room) noexcept nogil:
    """A room with packets adds one round to a running check."""
    cdef Missed *missed = missed_of(s, p)
    expect_check(missed)
    missed.rooms = min(missed.rooms + 1, <int>ALL_ROOMS)
    if push.newest_of(s, room) != srp.NONE:
        missed.rounds = min(missed.rounds + 1, <int>ROUNDS)

cdef inline void allow_hastening(Missed *missed, bint has_outbox) noexcept nogil:
    """A peer without an outbox needs space for the packets, or it would deliver them twice."""
    cdef int space = HASTENED_PACKETS if has_outbox else FULL_PACKETS - missed.packets
    if missed.packets > RETURN_PACKETS and space > 0:
        missed.packets_to_hasten = min(space, <int>HASTENED_PACKETS)

cdef inline void hasten_newest(State *s, srp.Peer *p, uint64_t room) noexcept nogil:
    """A peer that returns with a large cache lacks a room's newest packets, so they go first."""
    cdef Missed *missed = missed_of(s, p)
    cdef srp.Member *m = membership.find(s, p, room)
    cdef bint has_just_come = (s.now.us - p.added_us) // state.SECOND_US < push.OUTAGE_S
    if has_just_come and missed.packets_to_hasten >= RETURN_PACKETS \
            and summary.is_served_by_room(s, p) and m != NULL and m.owed & jobs.WHOLE:
        push.pause_whole_room(s, p)
        missed.packets_to_hasten -= push.mark_recent(s, m, s.now.s, RETURN_PACKETS, RETURN_PACKETS)

cdef inline void begin_check(State *s, srp.Peer *p) noexcept nogil:
    """The peer has started or has had an outage, so either of us may lack packets."""
    cdef Missed *missed = missed_of(s, p)
    expect_check(missed)
    if p.members != srp.NONE:
        missed.rooms = ALL_ROOMS
    missed.upload.is_due = True
    sync.ping_soon(s, p)
