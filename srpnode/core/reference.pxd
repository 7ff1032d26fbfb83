"""Recognises reference peers, and predicts how a pair of peers will connect."""
from srpnode.core cimport counters, presence, rate, srp
from srpnode.core.client cimport punch
from srpnode.core.state cimport State

cdef inline bint is_reference(const srp.Peer *p) noexcept nogil:
    """Whether a peer is a reference peer. All our releases send cookies, and it sends none."""
    return p.cookie == srp.NO_COOKIE and not p.has_traits and p.traits == 0

cdef inline bint ignores_joins(const srp.Peer *p) noexcept nogil:
    """Whether a peer is version 0.5.4, for which a join shows neither a member nor a sign of life.

    That version's own joins lack the field "key". A peer of another server may have sent us only
    responses to a rendezvous, which lack it in every version.
    """
    return is_reference(p) and p.claim != presence.UNKNOWN and not p.has_join_key

cdef inline bint heeds_joins(const srp.Peer *p) noexcept nogil:
    """Whether a peer is a reference peer that is not known to be version 0.5.4."""
    return is_reference(p) and not ignores_joins(p)

cdef inline bint are_both_hard(const srp.Peer *a, const srp.Peer *b) noexcept nogil:
    return srp.nat_is_hard(a.nat_type) and srp.nat_is_hard(b.nat_type)

cdef inline bint may_use_relay(const srp.Peer *a, const srp.Peer *b) noexcept nogil:
    """Whether hole punching often fails: it guesses ports, or needs a router with hairpinning."""
    return punch.needs_pool(a, b) \
        or (a.endpoint.addr == b.endpoint.addr and a.nat_type != srp.NAT_UNRESTRICTED)

cdef inline bint meets_by_pong(const srp.Peer *p, const srp.Peer *other) noexcept nogil:
    """Whether a peer hears of another only by a pong, which names no cluster.

    This is so if it is behind a hard NAT, and pings a peer behind an easy one.
    """
    return srp.nat_is_hard(p.nat_type) and not srp.nat_is_hard(other.nat_type) \
        and srp.nat_lets_address_in(other.nat_type)

cdef inline bint may_miss_rooms(const srp.Peer *p) noexcept nogil:
    """Whether a peer is behind a hard NAT, and may be version 0.5.4.

    Such a peer learns a partner's room only from their first introduction. We do not know the
    version of a peer that has not joined yet, or that sends its joins to another server.
    """
    return srp.nat_is_hard(p.nat_type) and is_reference(p) and not p.has_join_key

cdef inline bint allow_notice(State *s, srp.Peer *to) noexcept nogil:
    """Whether a peer may get a reminder or a relay pong (counted if not).

    The packets that cause them may be forged. So they count as introductions, and leave most of
    that limit to real introductions.
    """
    if rate.take(s, &to.introductions, &s.limits.introductions_per_minute, 1, rate.QUARTER):
        return True
    s.counter[counters.INTRODUCTIONS_FULL] += 1
    return False
