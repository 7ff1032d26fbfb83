"""Which addresses and clusters we serve, by the operator's rules and by a peer's token."""
from libc.stdint cimport uint32_t, uint64_t

from srpnode.core cimport counters, ipv6, membership, srp, state
from srpnode.core.state cimport Packet, Rules, State

cdef enum:
    SHORT_ID_BYTES = 8

cdef inline bint is_prefix_allowed(const Rules *rules, const srp.Endpoint *at) noexcept nogil:
    """Applies the first rule that matches the address."""
    cdef uint32_t i
    for i in range(rules.prefixes):
        if rules.is_ipv6[i] != srp.is_ipv6(at.addr):
            continue
        if ipv6.is_in_prefix(at.addr6, rules.addr6[i], rules.mask[i]) if rules.is_ipv6[i] \
                else (at.addr & rules.mask[i]) == rules.addr[i]:
            return rules.allow[i]
    return rules.default_allow

cdef inline bint matches_cluster_rule(const State *s, const Packet *packet,
                                      uint32_t i) noexcept nogil:
    """A short rule also matches a subcluster, because the list of peers shows both kinds alike."""
    cdef srp.Span u = packet.frame.field[srp.SUBCLUSTER_ID]
    if not s.rules.cluster_is_short[i]:
        return srp.is_same_id(s.rules.cluster[i], packet.named)
    return srp.memcmp(s.rules.cluster[i], packet.named, SHORT_ID_BYTES) == 0 \
        or (u.len == 32 and srp.memcmp(s.rules.cluster[i], packet.data + u.at, SHORT_ID_BYTES) == 0)

cdef inline bint is_allowed_unless_listed(const State *s, const Packet *packet) noexcept nogil:
    """A token passes the list of allowed clusters, and so do the servers that relay its packets.

    The join of an unvalidated source is checked again when its token is known.
    """
    cdef const srp.Peer *p = packet.sender
    return not s.rules.clusters_allow \
        or (s.access.checks_tokens and (p == NULL or p.issuer != 0 or p.flags & srp.PEER_INDEXED))

cdef inline uint64_t confinement_of(const State *s, const srp.Peer *p) noexcept nogil:
    """Issuer.clusters of a peer's token. 0: it is not confined."""
    return s.access.settings.issuer[p.issuer - 1].clusters if p != NULL and p.issuer != 0 else 0

cdef inline bint is_outside_issuer(const State *s, const srp.Peer *p,
                                   const Packet *packet) noexcept nogil:
    """Whether a peer's token is confined to other clusters than the packet's.

    The packet must have passed membership.find_clusters().
    """
    cdef uint64_t left = confinement_of(s, p)
    cdef uint32_t i = 0
    while left != 0:
        if left & 1 and packet.cluster != 0 \
                and srp.is_same_id(s.access.settings.cluster[i], packet.named):
            return False
        left >>= 1
        i += 1
    return i != 0

cdef inline bint is_entitled(const State *s, const srp.Peer *p) noexcept nogil:
    """Whether a peer has a token or has joined a listed cluster, if we serve only such peers."""
    return not s.rules.clusters_allow or p.issuer != 0 or p.flags & srp.PEER_INDEXED \
        or (p.members != srp.NONE and not p.is_unlisted)

cdef inline bint is_shut_out(const State *s, const srp.Peer *p) noexcept nogil:
    """Whether a peer is not entitled, and its last join was refused.

    A missing membership alone proves nothing. An honest reference peer has none at an identity that
    its join has missed, or after our restart, and then meets its members as a stranger.
    """
    return s.rules.clusters_allow and p.is_refused and not is_entitled(s, p)

cdef inline bint may_read(const State *s, const srp.Peer *p, const Packet *packet) noexcept nogil:
    """Whether a peer gets a packet that it has asked for."""
    return not is_shut_out(s, p) and not is_outside_issuer(s, p, packet)

cdef inline bint allow_receiver(State *s, const Packet *stream) noexcept nogil:
    """A confined peer reaches only the peers of its applications.

    Renews the receiver's membership, because a client of another server joins here only once.
    """
    cdef srp.Span to = stream.frame.field[srp.USR3]
    cdef uint64_t left = confinement_of(s, stream.sender)
    cdef uint32_t i = 0
    cdef uint64_t key
    cdef srp.Peer *p = NULL
    if left != 0 and to.len == 32:
        p = srp.peer_named(&s.peers, stream.data + to.at)
    if p == NULL or left & confinement_of(s, p):
        return True
    while left != 0:
        if left & 1:
            key = srp.cluster_key(&s.peers, s.access.settings.cluster[i], 32, NULL, 0)
            if membership.is_member(s, p, key):
                membership.add(s, p, key, s.access.settings.cluster[i], 32)
                return True
        left >>= 1
        i += 1
    return False

cdef inline bint check_cluster(State *s, Packet *packet) noexcept nogil:
    """Sets the cluster hashes of a packet. Returns False (counted) if a rule refuses the cluster.

    Pings, pongs and packets without a cluster ID belong to all.
    """
    cdef uint32_t i
    cdef bint allowed
    if packet.frame.type == srp.PING or packet.frame.type == srp.PONG:
        return True
    if packet.frame.type == srp.STREAM and not allow_receiver(s, packet):
        state.drop(s, counters.DROP_DENIED_CLUSTER)
        return False
    membership.find_clusters(s, packet)
    if (s.rules.clusters == 0 and not s.access.confines) \
            or (packet.cluster == 0 and packet.frame.type != srp.PUBLISH):
        return True
    allowed = is_allowed_unless_listed(s, packet)
    for i in range(s.rules.clusters):
        if packet.cluster != 0 and matches_cluster_rule(s, packet, i):
            allowed = s.rules.cluster_allow[i]
            break
    allowed = allowed and not (s.access.confines and is_outside_issuer(s, packet.sender, packet))
    if not allowed:
        state.drop(s, counters.DROP_DENIED_CLUSTER)
    return allowed
