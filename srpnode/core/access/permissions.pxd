"""Which addresses and clusters we serve, by the operator's rules and by a peer's token."""
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from srpnode.core cimport counters, membership, srp, state
from srpnode.core.access cimport cluster_rules
from srpnode.core.cache cimport archive
from srpnode.core.state cimport Packet, State


cdef inline bint is_in_ranges(const srp.Edge *edge, uint32_t edges,
                              const srp.Endpoint *at) noexcept nogil:
    if srp.is_ipv6(at.addr):
        return srp.is_in_ranges(edge, edges, srp.ipv6_edge(at.addr6))
    return srp.is_in_ranges(edge, edges, srp.ipv4_edge(at.addr))

cdef inline bint is_source_denied(State *s, const srp.Endpoint *source) noexcept nogil:
    """Applies the prefix rules. They spare our siblings, but no other port of this machine."""
    cdef const srp.Peer *p
    if s.denied.edges == 0 or not is_in_ranges(s.denied.edge, s.denied.edges, source):
        return False
    p = srp.peer_at(&s.peers, srp.endpoint_hash(&s.peers, source[0]), source[0])
    return p == NULL or not p.is_sibling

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

cdef inline bint is_room_allowed(const State *s, const Packet *packet, const uint8_t *cluster,
                                 const uint8_t *room) noexcept nogil:
    """Applies the cluster rules. The IDs have 32 bytes; room may be NULL."""
    cdef uint32_t rule = cluster_rules.find(&s.rules, cluster, room)
    if rule == cluster_rules.NO_RULE:
        return is_allowed_unless_listed(s, packet)
    return s.rules.cluster_allow[rule]

cdef inline bint is_cluster_allowed(const State *s, const Packet *packet,
                                    const uint8_t *cluster) noexcept nogil:
    """The same for a packet's own room. cluster: the packet's ID, padded to 32 bytes"""
    cdef srp.Span u = packet.frame.field[srp.SUBCLUSTER_ID]
    return is_room_allowed(s, packet, cluster, packet.data + u.at if u.len == 32 else NULL)

cdef inline bint is_event(const Packet *packet) noexcept nogil:
    return packet.frame.type == srp.PUBLISH or archive.is_copy_for_link(packet)

cdef inline bint is_served(const State *s, const Packet *packet) noexcept nogil:
    """Applies the cluster rules and the sender's token, after membership.find_clusters()."""
    if (s.rules.clusters == 0 and not s.access.confines) \
            or (packet.cluster == 0 and not is_event(packet)):
        return True
    if s.access.confines and is_outside_issuer(s, packet.sender, packet):
        return False
    if packet.cluster == 0:
        return is_allowed_unless_listed(s, packet)
    return is_cluster_allowed(s, packet, packet.named)

cdef inline bint allow_stream(State *s, Packet *stream) noexcept nogil:
    """The usual stream is judged without its cluster hashes, which cost more than the rules."""
    cdef srp.Span c = stream.frame.field[srp.CLUSTER_ID]
    if c.len == 32 and confinement_of(s, stream.sender) == 0:
        return is_cluster_allowed(s, stream, stream.data + c.at)
    membership.find_clusters(s, stream)
    return allow_receiver(s, stream) and is_served(s, stream)

cdef inline bint check_cluster(State *s, Packet *packet) noexcept nogil:
    """Returns False (counted) if a rule refuses the cluster of a packet.

    Sets its cluster hashes, unless it is a stream. Pings, pongs and packets without a cluster ID
    belong to all.
    """
    cdef bint allowed
    if packet.frame.type == srp.PING or packet.frame.type == srp.PONG:
        return True
    if packet.frame.type == srp.STREAM:
        allowed = allow_stream(s, packet)
    else:
        membership.find_clusters(s, packet)
        allowed = is_served(s, packet)
    if not allowed:
        state.drop(s, counters.DROP_DENIED_CLUSTER)
    return allowed
