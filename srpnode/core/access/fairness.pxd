"""Divides a bandwidth limit, so that its heaviest users lose first.

Heavy users may empty the limit's bucket, which holds one second. Lighter users may overdraw it, by
a further sixteenth for each halving of their recent usage, and by half a second at most. Heavy
users then wait until the overdraft is repaid, so the rate holds.

An address has separate accounts for what it sends, what it fetches, and its control packets. So a
call costs neither its own heartbeats nor the events that its address fetches from the cache.
Unvalidated sources share one account, because a flood may forge a new address for each ping.
"""
from libc.stdint cimport int64_t, uint8_t, uint32_t

from srpnode.core cimport srp, state
from srpnode.core.access cimport rate
from srpnode.core.state cimport Packet, State

cdef enum:
    SECOND_NS = 1000 * state.SECOND_US
    LIGHT_BITS = 23             # a usage below 2**23 ns, which is 8 ms, is the lightest
    HALVINGS = 7                # from a usage of one second down to that
    LIMIT_SHIFT = 8             # in the key of an account, above the uses of rate.pxd
    UNVALIDATED = 0             # in place of an address

cdef inline bint is_payload(const uint8_t *data, uint32_t size) noexcept nogil:
    return size > srp.TYPE_OFFSET and data[srp.TYPE_OFFSET] in (srp.PUBLISH, srp.STREAM, srp.QUERY)

# --- accounts ---
# Usage is the time that the limit needs for an account's bytes, and halves each second. An account
# has the place of a bucket: it holds the start of the last second in use, plus the usage.

cdef inline srp.Bucket *find_account(State *s, uint32_t limit_number, uint32_t receiver,
                                     bint is_control) noexcept nogil:
    """Payload is charged to the address that has caused it, and all else to the receiver."""
    cdef const Packet *cause = s.out.cause
    cdef uint32_t payer = receiver
    cdef uint32_t use = rate.CONTROL_USAGE if is_control else rate.FETCH_USAGE
    if cause != NULL and cause.sender == NULL:
        payer = UNVALIDATED
    elif cause != NULL and not is_control:
        payer = cause.source.addr
        if cause.frame.type == srp.PUBLISH or cause.frame.type == srp.STREAM:
            use = rate.SEND_USAGE
        if cause.frame.type == srp.PUBLISH and cause.sender.flags & srp.PEER_INDEXED:
            payer = <uint32_t>cause.subcluster  # a server carries the rooms of many users
    return rate.of_address(s, payer, use | limit_number << LIMIT_SHIFT)

cdef inline int64_t read_usage_ns(const State *s, const srp.Bucket *account) noexcept nogil:
    cdef int64_t idle_s = s.now.ns // SECOND_NS - account[0] // SECOND_NS
    return (account[0] % SECOND_NS) >> min(idle_s, <int64_t>(LIGHT_BITS + HALVINGS))

cdef inline void write_usage(const State *s, srp.Bucket *account, int64_t usage_ns) noexcept nogil:
    account[0] = s.now.ns - s.now.ns % SECOND_NS + min(usage_ns, <int64_t>(SECOND_NS - 1))

# --- sending ---

cdef inline uint32_t overdraft_of(int64_t usage_ns, bint is_control) noexcept nogil:
    """In sixteenths of the bucket. Control packets go before payload with the same usage."""
    cdef uint32_t halvings = HALVINGS - srp.digits_of(<uint32_t>(usage_ns >> LIGHT_BITS))
    return min(2 * halvings, <uint32_t>rate.HALF) if is_control else halvings

cdef inline bint allow_datagram(State *s, srp.Bucket *bucket, const srp.Rate *limit,
                                uint32_t limit_number, uint32_t receiver, const uint8_t *data,
                                uint32_t size) noexcept nogil:
    """Takes a datagram's bytes from a limit that is set.

    limit_number: keeps the accounts of different limits apart
    """
    cdef bint is_control = not is_payload(data, size)
    cdef srp.Bucket *account = find_account(s, limit_number, receiver, is_control)
    cdef int64_t usage_ns = read_usage_ns(s, account)
    cdef srp.Rate extended = limit[0]
    extended.burst_ns += limit.burst_ns // rate.ALL * overdraft_of(usage_ns, is_control)
    if not rate.take(s, bucket, &extended, size, rate.ALL):
        return False
    write_usage(s, account, usage_ns + limit.unit_ps * size // 1000)
    return True
