"""Finds the usage by which a datagram ranks at a bandwidth limit. cext/accounts.h applies it.

Addresses rank first. An address has separate accounts for what it sends, what it fetches, and its
control packets. So a call costs neither its own heartbeats nor the events that its address fetches
from the cache. Unvalidated sources share one account, because a flood may forge a new address for
each ping.

Endpoints only divide the share of their address. The light endpoints of an address rank by their
joint usage, and its other endpoints by that of the whole address. So a chat does not lose to a call
behind the same NAT, and a user who spreads a load over many ports still ranks by the sum.
"""
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from srpnode.core cimport srp
from srpnode.core.access cimport rate
from srpnode.core.state cimport Packet, State

cdef enum:
    UNVALIDATED = 0             # in place of an address and an endpoint
    USE_SHIFT = 20              # the places of a use and of a limit's key in a payer's key
    LIMIT_SHIFT = 24
    ALLOWANCE_COST = 4          # a byte counts so often, so an allowance is a quarter of the limit
    PS_PER_NS = 1000

# The accounts that an address has for each use and limit.
cdef enum:
    WHOLE_ADDRESS = 0
    LIGHT_ENDPOINTS = 1
    ALLOWANCE = 2               # no account, but a token bucket for a quarter of the limit
    FIRST_ENDPOINT = 3

ctypedef struct Payer:
    uint64_t key                # a secret hash of its address, plus the use and the limit
    uint64_t endpoint

# The accounts that a datagram is charged to.
ctypedef struct Accounts:
    srp.Account *endpoint
    srp.Account *address
    srp.Account *light          # NULL if the endpoint is not light

cdef inline bint is_payload(const uint8_t *data, uint32_t size) noexcept nogil:
    return size > srp.TYPE_OFFSET and data[srp.TYPE_OFFSET] in (srp.PUBLISH, srp.STREAM, srp.QUERY)

# --- accounts ---

cdef inline uint64_t hash_address(const State *s, uint32_t address) noexcept nogil:
    """The same as Peer.address_hash."""
    return srp.hash_word(&s.peers.key, address)

cdef inline uint64_t number_endpoint(State *s, const srp.Endpoint *at) noexcept nogil:
    """Tells the endpoints of an address apart. For IPv6, an address stands for a whole prefix."""
    if at == NULL:
        return UNVALIDATED
    return srp.endpoint_hash(&s.peers, at[0]) if srp.is_ipv6(at.addr) else at.port

cdef inline Payer find_payer(State *s, uint64_t limit_key, const srp.Endpoint *receiver,
                             bint is_control) noexcept nogil:
    """Payload is charged to the endpoint that has caused it, and all else to the receiver.

    limit_key: keeps the accounts of different limits apart. An address's limit has its hash as key.
    """
    cdef const Packet *cause = s.out.cause
    cdef const srp.Endpoint *at = receiver
    cdef uint64_t use = rate.CONTROL_USAGE if is_control else rate.FETCH_USAGE
    cdef Payer payer
    if cause != NULL and cause.sender == NULL:
        at = NULL
        payer.key = hash_address(s, UNVALIDATED)
    elif cause == NULL or is_control:
        payer.key = hash_address(s, receiver.addr)
    else:
        at = &cause.source
        payer.key = cause.sender.address_hash
        if cause.frame.type == srp.PUBLISH or cause.frame.type == srp.STREAM:
            use = rate.SEND_USAGE
        if cause.frame.type == srp.PUBLISH and cause.sender.flags & srp.PEER_INDEXED:
            payer.key = cause.subcluster  # a server carries the rooms of many users
    payer.key += use << USE_SHIFT | limit_key << LIMIT_SHIFT
    payer.endpoint = number_endpoint(s, at)
    return payer

cdef inline srp.Account *find_account(State *s, Payer payer, uint64_t which) noexcept nogil:
    """The payer's key is secret already, so a multiplication replaces a further hash."""
    cdef uint64_t key = (payer.key + which) * <uint64_t>0x9e3779b97f4a7c15
    return <srp.Account *>srp.bucket_at(&s.networks, key ^ key >> 32)

cdef inline bint is_light(uint64_t endpoint_usage, uint64_t light_usage,
                          uint64_t address_usage) noexcept nogil:
    """Whether an endpoint has less than half of its address's usage.

    That bound halves for each sixteenth of the usage that the light endpoints have together.
    Otherwise 60 equal calls would all be light, and a chat beside them would gain nothing.
    """
    if light_usage >= address_usage:
        return False
    return endpoint_usage << (1 + 16 * light_usage // address_usage) < address_usage

cdef inline uint32_t rank(State *s, Payer payer, Accounts *accounts) noexcept nogil:
    """Finds the accounts of a payer. Returns the usage by which its datagram ranks."""
    cdef uint32_t light_usage, address_usage
    accounts.light = find_account(s, payer, LIGHT_ENDPOINTS)
    accounts.endpoint = find_account(s, payer, FIRST_ENDPOINT + payer.endpoint)
    accounts.address = find_account(s, payer, WHOLE_ADDRESS)
    light_usage = srp.usage_of(accounts.light, s.now.ns)
    address_usage = srp.usage_of(accounts.address, s.now.ns)
    if is_light(srp.usage_of(accounts.endpoint, s.now.ns), light_usage, address_usage):
        return light_usage
    accounts.light = NULL
    return address_usage

cdef inline void charge(const State *s, const Accounts *accounts, uint32_t size) noexcept nogil:
    cdef int64_t now_ns = s.now.ns
    srp.add_usage(accounts.address, now_ns, size)
    srp.add_usage(accounts.endpoint, now_ns, size)
    if accounts.light != NULL:
        srp.add_usage(accounts.light, now_ns, size)

# --- the limits of the node and of an application ---

cdef inline bint allow_datagram(State *s, srp.Bucket *bucket, const srp.Rate *limit,
                                uint32_t limit_key, const srp.Endpoint *receiver,
                                const uint8_t *data, uint32_t size) noexcept nogil:
    """Takes a datagram's bytes from a limit, and charges its payer unless the limit is nearly idle.

    limit_key: 0 for the node's limit, or the slot of an application
    """
    cdef bint is_control = not is_payload(data, size)
    cdef Accounts accounts
    cdef uint32_t usage
    if rate.take(s, bucket, limit, size, rate.SIXTEENTH):
        return True
    usage = rank(s, find_payer(s, limit_key, receiver, is_control), &accounts)
    if not srp.take_fairly(bucket, limit, s.now.ns, size, usage, is_control):
        return False
    charge(s, &accounts, size)
    return True

# --- the limit of an address ---
# The bucket holds one second of the limit. Each payer may draw a part of it, plus an overdraft
# that is larger for a lighter payer. So a burst passes beside a flood. For a limit of 2 MB/s:
#
#     payer                                             part      with the largest overdraft
#     its address has lately used 500 kB or more,
#     and it exceeds its allowance of 500 kB/s          1 MB      1.5 MB
#     any other                                         1.5 MB    1.75 MB
#
# The last 250 kB are left to heartbeats.

cdef inline srp.Bucket *find_allowance(State *s, Payer payer) noexcept nogil:
    return <srp.Bucket *>find_account(s, payer, ALLOWANCE)

cdef inline bint has_allowance(State *s, Payer payer, uint32_t size) noexcept nogil:
    """Whether a payer keeps within its allowance.

    Its usage cannot tell, because that of a steady sender is up to twice its rate. The last
    sixteenth of the allowance does not count, because a flood regains some between two datagrams.
    """
    cdef srp.Bucket copy = find_allowance(s, payer)[0]
    return rate.take(s, &copy, &s.limits.address_out_bytes_per_second, ALLOWANCE_COST * size,
                     rate.ALL - rate.SIXTEENTH)

cdef inline bint take_share(State *s, srp.Bucket *bucket, Payer payer, Accounts *accounts,
                            uint32_t size, bint is_control) noexcept nogil:
    """Takes a datagram's bytes from the payer's part of the bucket, as in the table above."""
    cdef srp.Rate limit = s.limits.address_out_bytes_per_second
    cdef int64_t quarter_ns = limit.burst_ns // 4
    cdef int64_t quarter_bytes = PS_PER_NS * quarter_ns // limit.unit_ps
    cdef srp.Rate half = srp.Rate(limit.unit_ps, 2 * quarter_ns)
    cdef int64_t overdraft_ns = srp.overdraft_ns(&half, rank(s, payer, accounts), is_control)
    if srp.usage_of(accounts.address, s.now.ns) >= quarter_bytes \
            and not has_allowance(s, payer, size):
        limit.burst_ns = 2 * quarter_ns + overdraft_ns
    else:
        limit.burst_ns = 3 * quarter_ns + overdraft_ns // 2
    return rate.take(s, bucket, &limit, size, rate.ALL)

cdef inline bint allow_share(State *s, srp.Bucket *bucket, const srp.Peer *receiver,
                             const uint8_t *data, uint32_t size) noexcept nogil:
    """Takes a datagram's bytes from an address's limit, which must be set. Charges its payer."""
    cdef bint is_control = not is_payload(data, size)
    cdef Payer payer = find_payer(s, <uint32_t>receiver.address_hash, &receiver.endpoint,
                                  is_control)
    cdef Accounts accounts
    if not take_share(s, bucket, payer, &accounts, size, is_control):
        return False
    charge(s, &accounts, size)
    srp.charge(find_allowance(s, payer), &s.limits.address_out_bytes_per_second, s.now.ns,
               ALLOWANCE_COST * size)
    return True

cdef inline bint has_share(State *s, srp.Bucket bucket, const srp.Peer *receiver,
                           uint32_t size) noexcept nogil:
    """Whether allow_share() would accept payload of this size."""
    cdef Payer payer = find_payer(s, <uint32_t>receiver.address_hash, &receiver.endpoint, False)
    cdef Accounts accounts
    return take_share(s, &bucket, payer, &accounts, size, False)
