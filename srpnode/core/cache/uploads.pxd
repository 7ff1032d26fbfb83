"""Invites a peer that is served by room to send us its cache, if that has packets that we lack.

We cannot ask which packets those are. An empty summary makes the peer send all that it has received
in six hours, and we relay each one that we do not know. If we have forgotten old packets, these
would come back as new ones, evict others, and never stop. So a surplus gets an invitation only

    while we refill             We have started without a cache, and still have room.
    if we remember all IDs      of those six hours, so that we refuse the old packets.
    if it is small              Few old packets can come back.

A peer with an outbox delivers its own events, so it is invited only while we refill.
"""
from libc.stdint cimport INT32_MAX, int64_t, uint32_t

from srpnode.core cimport srp, state
from srpnode.core.access cimport permissions, rate
from srpnode.core.cache cimport summary
from srpnode.core.state cimport Packet, State, Upload

cdef enum:
    OFFERED_S = 21600           # a reference peer offers a packet for so long after it has got it
    HAS_OUTBOX = 1              # in usr2 of a pong of socket-relay.js
    SMALL_SURPLUS = 32
    DIGITS = 16                 # an invitation has one summary for each first digit of packet IDs
    PEER_PER_MINUTE = 512       # packets; half of the default of replicated_per_minute
    ALL_PER_MINUTE = 6000
    UNKNOWN_WEIGHT = 5          # a packet that we lack costs so much more, because it is relayed

# --- what the cache would recognise ---

cdef inline uint32_t started_s(const State *s) noexcept nogil:
    return <uint32_t>(s.me.started_us // state.SECOND_US)

cdef inline bint is_refilling(const State *s) noexcept nogil:
    """Whether peers may have current packets from before our start, and nobody else brings them."""
    return not s.publish.has_restored and s.publish.evicted_age_s == 0 \
        and s.now.s - started_s(s) < min(s.publish.ttl_s, <uint32_t>OFFERED_S)

cdef inline bint remembers_all(const State *s) noexcept nogil:
    return s.publish.ttl_s >= OFFERED_S and <int>(s.now.s - s.cache.forgotten_until_s) >= 0

cdef inline bint has_room(const State *s) noexcept nogil:
    return s.cache.blocks_used < s.cache.blocks // 4 * 3

cdef inline void note_first_eviction(State *s, const srp.Entry *victim) noexcept nogil:
    """A restart hands over no IDs, so we lack those that the last process had evicted."""
    if <int>(victim.arrived_s - started_s(s)) < 0:
        srp.store_note_forgotten(&s.cache, victim.arrived_s)

cdef inline void note_surplus(State *s, int surplus) noexcept nogil:
    """Until the first eviction, a surplus without room is packets whose IDs we will never have."""
    if surplus > SMALL_SURPLUS and not has_room(s) and s.publish.evicted_age_s == 0:
        srp.store_note_forgotten(&s.cache, started_s(s))

cdef inline bint is_returned(const State *s, const Packet *packet) noexcept nogil:
    """Whether a peer sends back a copy from our cache, which may have expired here since."""
    return packet.frame.hops >= srp.HOPS_MAX and not is_refilling(s) \
        and summary.is_served_by_room(s, packet.sender)

# --- invitations ---

cdef inline bint has_outbox(const Packet *pong) noexcept nogil:
    cdef srp.Span mark = pong.frame.field[srp.USR2]
    return mark.len == 1 and pong.data[mark.at] == HAS_OUTBOX

cdef inline void expect(Upload *upload) noexcept nogil:
    upload.surplus_max = INT32_MAX

cdef inline bint is_expected(const Upload *upload) noexcept nogil:
    return upload.surplus_max != 0

cdef inline bint is_welcome(const State *s, int surplus, bint has_own_outbox) noexcept nogil:
    if is_refilling(s) and has_room(s):
        return True
    return not has_own_outbox and (surplus <= SMALL_SURPLUS or remembers_all(s))

cdef inline bint allow_digit(State *s, const srp.Peer *p, int packets, int surplus) noexcept nogil:
    """Paces the uploads of one peer, and those of all peers. The rest waits for the next pong."""
    cdef srp.Rate own = srp.rate_of(PEER_PER_MINUTE, 1000 * <int64_t>state.MINUTE_US)
    cdef srp.Rate common = srp.rate_of(ALL_PER_MINUTE, 1000 * <int64_t>state.MINUTE_US)
    cdef int unknown = min(surplus, packets) if is_refilling(s) else 0
    return rate.take(s, rate.of_endpoint(s, p.endpoint, rate.UPLOADS), &own,
                     packets // DIGITS + 1, rate.ALL) \
        and rate.take(s, &s.sync.uploads, &common,
                      (packets + UNKNOWN_WEIGHT * unknown) // DIGITS + 1, rate.ALL)

cdef inline void invite(State *s, srp.Peer *p, Upload *upload, int packets, int surplus,
                        bint has_own_outbox) noexcept nogil:
    """Begins, continues or ends an upload that is expected.

    packets: the size of the peer's cache. surplus: by how many it exceeds its rooms here
    """
    note_surplus(s, surplus)
    if not 0 < surplus <= upload.surplus_max or not is_welcome(s, surplus, has_own_outbox):
        upload[0] = Upload(0, 0)
        return
    if permissions.is_shut_out(s, p) or (upload.digit == 0 and s.now.us < p.next_sync_us):
        return
    while upload.digit < DIGITS:
        if not allow_digit(s, p, packets, surplus) or not summary.send_empty(s, p, upload.digit):
            return
        if upload.digit == 0:
            summary.note_start(s, p)
        upload.digit += 1
    # Packets may be lost, so it is invited again. But expired ones are a surplus for ever.
    upload[0] = Upload(surplus // 2, 0)
