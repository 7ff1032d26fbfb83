"""Asks for the packets that we missed while we were away, in rounds of summaries.

A client holds the newest packets, and older ones whose packetId is near to its peerId. So no peer
has all packets. A round asks one peer for each first digit of packetIds, a peer whose peerId is
near to it. The next round comes soon if many packets came, and later if not.
"""
from libc.stdint cimport int64_t, uint8_t, uint32_t

from srpnode.core cimport counters, srp, state
from srpnode.core.cache cimport summary, sync
from srpnode.core.contact cimport validation
from srpnode.core.state cimport State

cdef enum:
    FIRST_ROUND_US = 2000000    # after the start, or after a time without datagrams
    DIGIT_US = 250000           # from one digit to the next
    PAUSE_US = 4000000          # after a round with many packets …
    PAUSE_MAX_US = 600000000    # … doubles after each other round, up to this
    MUCH = 16                   # a round with so many packets has many
    FLOWING_US = 3000000        # time without packets after which a digit is asked for again
    SAMPLE = 24                 # peers looked at for one digit

cdef inline srp.Peer *find_holder(State *s, uint32_t digit) noexcept nogil:
    """Looks at some random peers for the one whose peerId is nearest to a digit.

    Returns NULL if none of them has another cache than we.
    """
    cdef uint32_t _, at, far
    cdef uint32_t n = s.peers.live_count + s.peers.indexed_count
    cdef uint32_t best_far = 16
    cdef srp.Peer *p
    cdef srp.Peer *best = NULL
    if n == 0:
        return NULL
    for _ in range(SAMPLE):
        at = state.draw_below(s, n)
        p = &s.peers.peer[s.peers.live[at] if at < s.peers.live_count
                          else s.peers.indexed[at - s.peers.live_count]]
        far = (p.id[0] >> 4) ^ digit
        if far < best_far and p.summary != 0 and not summary.is_same_at(s, p) \
                and validation.is_validated(s, p) and sync.may_start(s, p) \
                and not validation.is_silent(s, p):
            best = p
            best_far = far
    return best

cdef inline void begin_rounds(State *s) noexcept nogil:
    """Starts a round soon, because we may have missed packets."""
    s.backfill.pause_us = PAUSE_US
    s.backfill.digit = 0
    s.backfill.came = 0
    s.backfill.source = 0
    state.wake(s, state.BACKFILL, s.now.us + FIRST_ROUND_US)

cdef inline int64_t take_up_offer(State *s) noexcept nogil:
    """Compares caches with the last peer that offered while another peer sent us its packets."""
    cdef srp.Peer *p = srp.peer_of(&s.peers, s.backfill.next)
    if s.now.us < s.backfill.until_us:
        return s.backfill.until_us
    s.backfill.next = 0
    if p != NULL and validation.is_validated(s, p):
        p.next_sync_us = 0
        sync.offer(s, p)
    return s.now.us + state.MINUTE_US

cdef inline int64_t ask_next(State *s) noexcept nogil:
    """Asks a peer for the packets of the next digit."""
    cdef uint32_t digit = (s.backfill.digit + s.me.peer_id[0]) & 15
    cdef srp.Prefix prefix
    cdef srp.Peer *p
    if s.peers.live_count + s.peers.indexed_count == 0:
        return s.now.us + PAUSE_MAX_US  # the first datagram of a peer starts a round
    if s.backfill.asked[digit].came == 0 or s.now.us - s.backfill.asked[digit].at_us > FLOWING_US:
        s.backfill.asked[digit].came = 0
        prefix.len = 1
        prefix.digit[0] = <uint8_t>digit
        p = find_holder(s, digit)
        if p != NULL and summary.send(s, p, &prefix):
            s.backfill.asked[digit].peer = srp.handle_of(&s.peers, p)
            s.backfill.asked[digit].at_us = s.now.us
    s.backfill.digit += 1
    if s.backfill.digit < 16:
        return s.now.us + DIGIT_US
    s.counter[counters.SYNC_ROUNDS] += 1
    s.backfill.pause_us = PAUSE_US if s.backfill.came >= MUCH else min(2 * s.backfill.pause_us,
                                                                       <int64_t>PAUSE_MAX_US)
    s.backfill.digit = 0
    s.backfill.came = 0
    return s.now.us + s.backfill.pause_us
