"""What the addresses and NATs of two peers mean for the path between them."""
from libc.stdint cimport uint32_t

from srpnode.core cimport srp, state
from srpnode.core.state cimport State

# How one end of a pair connects to the other. core/client/punch.pxd describes and runs these.
cdef enum:
    DIRECT = 1
    OPEN = 2
    CONNECT = 3
    PROXY = 4

# --- addresses ---

cdef inline bint are_in_one_scope(const State *s, uint32_t a, uint32_t b) noexcept nogil:
    """Whether two addresses are both public, both private or both loopback.

    Only then can each peer use the other's address: a private address names another machine in each
    private network. Browser sessions and IPv6 peers have the scope of our own address.
    """
    return srp.scope_of(state.outside_address(s, a)) == srp.scope_of(state.outside_address(s, b))

cdef inline bint is_private(const State *s, const srp.Peer *p) noexcept nogil:
    return srp.scope_of(state.outside_address(s, p.endpoint.addr)) == srp.SCOPE_PRIVATE

cdef inline bint is_in_inner_subnet(const State *s, const srp.Peer *p) noexcept nogil:
    """Whether a private peer sends to our public address, as a container on this machine does."""
    return s.inner.count != 0 and is_private(s, p) \
        and srp.scope_of(p.endpoint.local) == srp.SCOPE_PUBLIC

cdef inline bint may_be_bridged(const State *s, const srp.Peer *a,
                                const srp.Peer *b) noexcept nogil:
    """Whether we are a public node, with one peer in our private network and one public peer."""
    cdef const srp.Peer *outer = b if is_private(s, a) else a
    return not s.is_client and srp.scope_of(s.me.address) == srp.SCOPE_PUBLIC \
        and is_private(s, a) != is_private(s, b) \
        and are_in_one_scope(s, outer.endpoint.addr, s.me.address)

# --- NATs ---

cdef inline int strategy_for(unsigned int ours, unsigned int theirs) noexcept nogil:
    if srp.nat_is_hard(theirs):
        if srp.nat_is_hard(ours):
            return PROXY
        return DIRECT if srp.nat_lets_address_in(ours) else OPEN
    if srp.nat_is_hard(ours) and not srp.nat_lets_address_in(theirs):
        return CONNECT
    return DIRECT

cdef inline bint needs_pool(const srp.Peer *a, const srp.Peer *b) noexcept nogil:
    """Whether a pair has to guess ports, because one NAT is hard and the other port-restricted."""
    cdef int strategy = strategy_for(a.nat_type, b.nat_type)
    return (strategy == OPEN or strategy == CONNECT) \
        and not srp.is_ipv6(a.endpoint.addr) and not srp.is_ipv6(b.endpoint.addr)

cdef inline bint are_both_hard(const srp.Peer *a, const srp.Peer *b) noexcept nogil:
    return srp.nat_is_hard(a.nat_type) and srp.nat_is_hard(b.nat_type)

cdef inline bint meets_by_pong(const srp.Peer *p, const srp.Peer *other) noexcept nogil:
    """Whether a peer hears of another only by a pong, which names no room.

    This is so if it is behind a hard NAT, and the other's NAT lets its pings in.
    """
    return srp.nat_is_hard(p.nat_type) and not srp.nat_is_hard(other.nat_type) \
        and srp.nat_lets_address_in(other.nat_type)

# --- paths ---

cdef inline bint has_only_relay(const State *s, const srp.Peer *a,
                                const srp.Peer *b) noexcept nogil:
    return are_both_hard(a, b) \
        or srp.is_ipv6(a.endpoint.addr) != srp.is_ipv6(b.endpoint.addr) \
        or is_private(s, a) != is_private(s, b)

cdef inline bint may_fall_back(const srp.Peer *a, const srp.Peer *b) noexcept nogil:
    """Whether hole punching often fails: it guesses ports, or needs a router with hairpinning."""
    return needs_pool(a, b) \
        or (a.endpoint.addr == b.endpoint.addr and a.nat_type != srp.NAT_UNRESTRICTED)

cdef inline bint may_need_relay(const State *s, const srp.Peer *a,
                                const srp.Peer *b) noexcept nogil:
    return has_only_relay(s, a, b) or may_fall_back(a, b)
