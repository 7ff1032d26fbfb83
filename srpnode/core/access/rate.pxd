"""Rate limits: token buckets of one number each (cext/table.h)."""
from libc.stdint cimport uint32_t, uint64_t

from srpnode.core cimport srp
from srpnode.core.state cimport State

# Each network (/24) and each address has a bucket for each of these uses.
cdef enum:
    PUBLISHES = 1               # publishes received from a network
    COPIES = 2                  # copies of a packet to a network that already got two
    PROBES = 3                  # datagrams to addresses of a network that other peers told us
    UPLOADS = 4                 # packets that an endpoint is invited to send
    EVENTS = 5                  # packets of a network that a slow program has not read yet
    PINGS = 6                   # pings received from validated peers of a network
    REPAIRS = 7                 # packets that summaries show a configured peer to lack
    NAMES = 8                   # further names that an endpoint takes
    QUESTIONS = 9               # questions of an endpoint
    FAILURES = 10               # refused tokens of an endpoint
    SEND_USAGE = 11             # these three are accounts, not buckets (fairness.pxd)
    FETCH_USAGE = 12
    CONTROL_USAGE = 13
    WORK = 14                   # summaries and pages for an address
    HELD_LISTS = 15             # no bucket: when an endpoint's last list is due (outbox_lists.pxd)

# The part of a bucket that a caller may use, in sixteenths. The rest remains for other callers.
cdef enum:
    ALL = 16
    NEARLY_ALL = 14
    MOST = 12
    HALF = 8
    QUARTER = 4
    SIXTEENTH = 1

cdef inline bint take(State *s, srp.Bucket *bucket, const srp.Rate *rate, uint32_t units,
                      uint32_t part) noexcept nogil:
    """Takes units, unless the caller's part of the bucket is used up."""
    return srp.take(bucket, rate, s.now.ns, units, ALL - part)

cdef inline bint take_share(State *s, srp.Bucket *common, srp.Bucket *own, const srp.Rate *limit,
                            uint32_t units, uint32_t part) noexcept nogil:
    """Takes units of a bucket that all peers share.

    One peer may use as many at once, but then only an eighth of the rate. If it has used an eighth
    of its own bucket, it leaves half of the common one to others.
    """
    cdef srp.Rate eighth
    cdef bint has_used_much
    eighth.unit_ps = 8 * limit.unit_ps
    eighth.burst_ns = 8 * limit.burst_ns
    has_used_much = own[0] - s.now.ns > limit.burst_ns
    return take(s, own, &eighth, units, part) \
        and take(s, common, limit, units, min(part, <uint32_t>HALF) if has_used_much else part)

cdef inline void charge(State *s, srp.Bucket *bucket, const srp.Rate *rate,
                        uint32_t units) noexcept nogil:
    """Takes units of something that is not refused."""
    srp.charge(bucket, rate, s.now.ns, units)

cdef inline srp.Bucket *of_address(State *s, uint32_t addr, uint32_t use) noexcept nogil:
    return srp.bucket_at(&s.networks, srp.hash_word(&s.key, addr | <uint64_t>use << 32))

cdef inline srp.Bucket *of_endpoint(State *s, srp.Endpoint at, uint32_t use) noexcept nogil:
    return srp.bucket_at(&s.networks, srp.endpoint_hash(&s.peers, at) ^ use)

cdef inline srp.Bucket *of_network(State *s, uint32_t addr, uint32_t use) noexcept nogil:
    return of_address(s, srp.network_of(addr), use)
