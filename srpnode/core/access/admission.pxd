"""Rate limits for unvalidated sources and for peers. __init__.py lists them by packet type.

Pings and joins of unvalidated sources share a budget, `unvalidated_per_second`:
* Three eighths are for everybody.
* Half is for endpoints that were refused three times in the last seconds. A client asks six times
  in four seconds. Forged sources rarely do.
* An eighth is for addresses of validated peers, because a client also uses a probe socket.

While the driver is overloaded the budget is halved each quarter of a second. It grows back slowly.
"""
from libc.stdint cimport int64_t, uint32_t, uint64_t

from srpnode.core cimport counters, srp, state
from srpnode.core.access cimport rate
from srpnode.core.state cimport Packet, Refused, State

cdef enum:
    # Eighths of the budget.
    EVERYBODY = 3
    RETRIES = 4
    NEIGHBOURS = 1
    REFUSED_US = 4000000
    REFUSALS = 3
    # Parts of unvalidated_per_second.
    WHOLE = 1024
    LEAST = WHOLE // 32
    GROWTH = WHOLE // 64        # in each second
    CHECK_US = 250000
    BURST_NS = 15625000         # a longer burst would delay all answers
    BURST_LEAST = 16
    LINE_BITS = 512             # size of a cache line
    PINGS_PER_SECOND = 1000     # of validated peers in one network
    BACKLOGGED_PER_SECOND = 10  # their responses hold at most 100 kB of the send buffer

# --- refused endpoints ---

cdef inline void turn_filters(State *s, Refused *r) noexcept nogil:
    """Starts a new period, and forgets endpoints that were refused before the last one."""
    cdef uint64_t *older = r.before
    cdef size_t size = (<size_t>r.mask + 1) // 8
    if s.now.us - r.turned_us < REFUSED_US:
        return
    if r.before_used:
        srp.memset(older, 0, size)
    if s.now.us - r.turned_us >= 2 * REFUSED_US and r.recent_used:
        srp.memset(r.recent, 0, size)
        r.recent_used = False
    r.before = r.recent
    r.before_used = r.recent_used
    r.recent = older
    r.recent_used = False
    r.turned_us = s.now.us

cdef inline bint has_mark(const Refused *r, const uint64_t *bits, uint64_t mark) noexcept nogil:
    cdef uint32_t line = <uint32_t>mark & r.mask & ~<uint32_t>(LINE_BITS - 1), i, bit
    for i in range(3):
        bit = line | (<uint32_t>(mark >> (32 + 9 * i)) & (LINE_BITS - 1))
        if not (bits[bit >> 6] >> (bit & 63)) & 1:
            return False
    return True

cdef inline void add_mark(Refused *r, uint64_t mark) noexcept nogil:
    cdef uint32_t line = <uint32_t>mark & r.mask & ~<uint32_t>(LINE_BITS - 1), i, bit
    for i in range(3):
        bit = line | (<uint32_t>(mark >> (32 + 9 * i)) & (LINE_BITS - 1))
        r.recent[bit >> 6] |= <uint64_t>1 << (bit & 63)
    r.recent_used = True

cdef inline uint64_t mark_of(uint64_t endpoint, uint32_t refusals) noexcept nogil:
    """What the filters hold for an endpoint that was refused so many times: always in one line."""
    return endpoint + (<uint64_t>refusals * <uint64_t>0x9e3779b9 << 32)

cdef inline uint32_t count_refusals(const Refused *r, uint64_t endpoint) noexcept nogil:
    """How often an endpoint was refused in this period and in the last one, up to REFUSALS."""
    cdef uint32_t n = 0
    while n < REFUSALS and (has_mark(r, r.recent, mark_of(endpoint, n + 1))
                            or has_mark(r, r.before, mark_of(endpoint, n + 1))):
        n += 1
    return n

# --- the budget for unvalidated sources ---

cdef inline void start(State *s) noexcept nogil:
    s.admission.part = WHOLE
    s.admission.refused.turned_us = s.now.us
    s.admission.checked_us = s.now.us
    s.admission.grown_us = s.now.us

cdef inline uint32_t allowed_per_second(State *s) noexcept nogil:
    """The present budget. 0: unlimited."""
    cdef int64_t second_ps = 1000000000000
    cdef int64_t unit_ps = s.limits.unvalidated_per_second.unit_ps
    if unit_ps == 0:
        return 0
    return <uint32_t>max(second_ps // unit_ps * s.admission.part // WHOLE, <int64_t>1)

cdef inline srp.Rate part_of_budget(State *s, uint32_t eighths) noexcept nogil:
    cdef srp.Rate part = s.limits.unvalidated_per_second
    part.unit_ps = part.unit_ps * 8 // eighths * WHOLE // s.admission.part
    part.burst_ns = max(<int64_t>BURST_NS, part.unit_ps * BURST_LEAST // 1000)
    return part

cdef inline void adapt_budget(State *s, bint is_overloaded) noexcept nogil:
    """Halves the budget while the driver is overloaded. Otherwise lets it grow.

    The budget stays if few were admitted, because they did not cause the load.
    """
    cdef int64_t elapsed_us = s.now.us - s.admission.checked_us
    cdef int64_t idle_s = (s.now.us - s.admission.grown_us) // state.SECOND_US
    cdef int64_t few = <int64_t>allowed_per_second(s) * LEAST // s.admission.part * EVERYBODY // 8
    if elapsed_us >= CHECK_US:
        s.admission.is_busy = s.admission.admitted * <int64_t>state.SECOND_US > few * elapsed_us
        s.admission.checked_us = s.now.us
        s.admission.admitted = 0
    if is_overloaded:
        s.admission.grown_us = s.now.us
        if s.admission.is_busy and s.admission.part > <uint32_t>LEAST:
            s.admission.part = max(s.admission.part // 2, <uint32_t>LEAST)
            s.admission.is_busy = False  # the next cut waits until this one has had an effect
            s.counter[counters.ADMISSION_CUTS] += 1
    elif idle_s > 0:
        s.admission.part = <uint32_t>min(s.admission.part + GROWTH * idle_s, <int64_t>WHOLE)
        s.admission.grown_us = s.now.us

# --- unvalidated sources ---
cdef inline bint take_share(State *s, srp.Bucket *bucket, uint32_t eighths) noexcept nogil:
    cdef srp.Rate part = part_of_budget(s, eighths)
    return rate.take(s, bucket, &part, 1, rate.ALL)

cdef inline bint admit_subnet(State *s, srp.Endpoint source) noexcept nogil:
    """Whether a server has room for a response that may wait for ARP (counted if not).

    A response to an unused address of our subnet stays in the send buffer for three seconds. So
    new addresses there get only half of the buffer, and forged ones cannot silence the node.
    Beyond that half a few still pass, because a congested link fills the buffer too.
    """
    cdef srp.Rate few = srp.rate_of(BACKLOGGED_PER_SECOND, 1000 * <int64_t>state.SECOND_US)
    if s.is_client or source.addr == source.local \
            or not srp.may_be_on_link(source.addr, source.local) \
            or srp.tally_get(&s.peers.addresses, source.addr) != 0:
        return True
    if s.admission.is_backlogged and not rate.take(s, &s.admission.subnet, &few, 1, rate.ALL):
        state.drop(s, counters.DROP_SUBNET_BACKLOG)
        return False
    s.admission.has_answered_subnet = True
    return True

cdef inline bint admit_source(State *s, srp.Endpoint source, uint64_t endpoint) noexcept nogil:
    """Whether a ping or join of an unvalidated source is answered. endpoint: hash of the source."""
    cdef Refused *r = &s.admission.refused
    cdef bint admitted
    if s.limits.unvalidated_per_second.unit_ps == 0:
        return True
    adapt_budget(s, False)
    turn_filters(s, r)
    admitted = take_share(s, &s.admission.everybody, EVERYBODY)
    if not admitted:
        if srp.tally_get(&s.peers.addresses, source.addr) != 0:
            admitted = take_share(s, &s.admission.neighbours, NEIGHBOURS)
        elif count_refusals(r, endpoint) == REFUSALS:
            admitted = take_share(s, &s.admission.retries, RETRIES)
    if admitted:
        s.admission.admitted += 1
    else:
        add_mark(r, mark_of(endpoint, min(count_refusals(r, endpoint) + 1, <uint32_t>REFUSALS)))
        state.drop(s, counters.DROP_RATE_UNVALIDATED)
    return admitted

# --- validated peers ---

cdef inline bint admit_ping(State *s, const Packet *packet, uint64_t endpoint) noexcept nogil:
    """Whether a ping of a validated peer is answered (counted if not).

    Pings above the usual rate of a network share the budget of unvalidated sources. An attacker
    can easily validate some endpoints.
    """
    cdef srp.Rate usual = srp.rate_of(PINGS_PER_SECOND, 1000 * <int64_t>state.SECOND_US)
    return rate.take(s, rate.of_network(s, packet.source.addr, rate.PINGS), &usual, 1, rate.ALL) \
        or admit_source(s, packet.source, endpoint)

cdef inline bint admit_packet(State *s, const Packet *packet) noexcept nogil:
    """Whether the sender of a packet that we relay is within its limit (counted if not).

    Indexed peers have a higher limit, because they relay packets of many publishers. All peers
    share a reserve above their own limits, so that a few forged packets do not silence a peer.
    Questions cannot use the reserve, because answers are larger. They have a bucket of their own.
    Otherwise forged publishes would use it up.
    """
    cdef const srp.Rate *limit = &s.limits.replicated_per_minute
    cdef srp.Bucket *used = &packet.sender.received
    if packet.frame.type == srp.QUERY:
        used = rate.of_endpoint(s, packet.source, rate.QUESTIONS)
    if packet.sender.flags & srp.PEER_INDEXED:
        limit = &s.limits.introducer_per_minute
    if rate.take(s, used, limit, 1, rate.ALL):
        return True
    if packet.frame.type != srp.QUERY \
            and rate.take(s, &s.admission.excess, &s.limits.introducer_per_minute, 1, rate.ALL):
        return True
    state.drop(s, counters.DROP_RATE_ENDPOINT)
    return False
