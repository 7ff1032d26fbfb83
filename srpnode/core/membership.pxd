"""Which peers are members of which clusters and subclusters.

A node learns it from joins. A peer of an application also learns it from connection pings and
introductions, but only for subclusters that it has joined itself.

A node serves cluster IDs of 1 to 32 bytes. IDs that differ only in trailing zeros are one cluster,
so rules and quotas cannot be evaded. Their subclusters differ, as they do for the peers.
"""
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from srpnode.core cimport counters, srp
from srpnode.core.cache cimport changes
from srpnode.core.client cimport routes
from srpnode.core.control cimport events
from srpnode.core.state cimport Names, Packet, State, Subscription

cdef enum:
    STALE_KEEP_ALIVES = 16      # some peers renew their join only every eighth keep-alive
    # Others forget a membership after eight minutes by default, whatever our own keep-alive is.
    RENEWAL_MAX_US = 240000000
    CLIENT_KEEP_ALIVE_MAX_US = 90000000  # a longer one saves nothing: the nodes would ping us

cdef inline Subscription *find_subscription(State *s, const uint8_t *cluster,
                                            const uint8_t *subcluster) noexcept nogil:
    """Our subscription to a subcluster, or NULL. cluster, subcluster: ids of 32 bytes"""
    cdef uint32_t i
    cdef Subscription *own
    for i in range(s.subscriptions.high):
        own = &s.subscriptions.item[i]
        if own.used and srp.is_same_id(own.subcluster_id, subcluster) \
                and srp.is_same_id(own.cluster_id, cluster):
            return own
    return NULL

cdef inline Subscription *find_for_packet(State *s, const Packet *packet) noexcept nogil:
    cdef srp.Span c = packet.frame.field[srp.CLUSTER_ID]
    cdef srp.Span u = packet.frame.field[srp.SUBCLUSTER_ID]
    cdef uint8_t cluster[32]
    if c.len != s.me.cluster_bytes or u.len != 32:
        return NULL
    srp.pad_id(cluster, packet.data + c.at, c.len)
    return find_subscription(s, cluster, packet.data + u.at)

cdef inline Subscription *subscription_of(State *s, const Packet *packet) noexcept nogil:
    """Our subscription to the subcluster of a packet, or NULL. A node spares the call."""
    return find_for_packet(s, packet) if s.subscriptions.count != 0 else NULL

cdef inline void find_clusters(State *s, Packet *packet) noexcept nogil:
    """Sets the hashes of a packet's cluster and subcluster, unless the last packet had the same.

    If the packet has a cluster, packet.named then starts with its padded ID.
    """
    cdef srp.Span c = packet.frame.field[srp.CLUSTER_ID]
    cdef srp.Span u = packet.frame.field[srp.SUBCLUSTER_ID]
    cdef const uint8_t *ids = packet.data + c.at
    cdef bint both = c.len == 32 and u.len == 32
    if both and packet.subcluster != 0 and srp.memcmp(packet.named, ids, sizeof(packet.named)) == 0:
        return
    packet.cluster = 0
    packet.subcluster = 0
    if c.len != 32 and ((s.is_client and c.len != s.me.cluster_bytes)
                        or srp.is_unset(packet.data, c)):
        return  # the next packet computes its own
    if both:
        srp.memcpy(packet.named, ids, sizeof(packet.named))
    else:
        srp.pad_id(packet.named, ids, c.len)
        # Matches no later packet, because the length between the two ids is zero.
        srp.memset(packet.named + 32, 0, 2)
    packet.cluster = srp.cluster_key(&s.peers, packet.named, 32, NULL, 0)
    if not srp.is_unset(packet.data, u):
        packet.subcluster = srp.cluster_key(&s.peers, ids, c.len, packet.data + u.at, u.len)

cdef inline bint read_kept(State *s, Packet *packet, srp.Peer *sender, uint8_t *data,
                           uint32_t size) noexcept nogil:
    """Reads a stored datagram as if it had just come from this peer.

    sender: NULL for our own packets
    """
    packet.data = data
    packet.size = size
    packet.sender = sender
    if sender != NULL:
        packet.source = sender.endpoint
    packet.subcluster = 0
    packet.content = 0
    packet.entry = srp.NONE
    packet.quiet = False
    packet.reply_bytes = 0
    if srp.decode(data, size, &packet.frame) != srp.OK \
            or srp.read_message(data, &packet.frame, &packet.message) != srp.OK:
        return False
    find_clusters(s, packet)
    return True

cdef inline void add(State *s, srp.Peer *p, uint64_t key, const uint8_t *id,
                     uint32_t size) noexcept nogil:
    """Makes a peer a member of a cluster or subcluster, or renews its membership."""
    cdef uint32_t cluster = srp.get_cluster(&s.peers, key, id, size)
    if cluster == srp.NONE:
        s.counter[counters.CLUSTER_TABLE_FULL] += 1
        return
    if s.peers.cluster[cluster].members == 0 and not s.is_client:
        changes.begin_room(s, cluster)
    if not srp.add_member(&s.peers, p, cluster, s.now.s):
        s.counter[counters.MEMBER_TABLE_FULL] += 1
        srp.release_cluster(&s.peers, cluster)

cdef inline void end_stale(State *s, srp.Peer *p) noexcept nogil:
    """Ends memberships that a peer does not renew."""
    srp.leave_stale(&s.peers, p,
                    s.now.s - <uint32_t>(STALE_KEEP_ALIVES * s.keep_alive_us // 1000000))

cdef inline srp.Member *find(State *s, const srp.Peer *p, uint64_t key) noexcept nogil:
    """A peer's membership of a cluster or subcluster, or NULL."""
    cdef uint32_t cluster = srp.find_cluster(&s.peers, key)
    return srp.membership(&s.peers, p, cluster) if cluster != srp.NONE else NULL

cdef inline bint is_member(State *s, const srp.Peer *p, uint64_t key) noexcept nogil:
    return find(s, p, key) != NULL

cdef inline void forget_meetings(State *s, const srp.Peer *p) noexcept nogil:
    """The peer has lost its partners, so its next join of each room counts as its first."""
    cdef uint32_t at = p.members
    while at != srp.NONE:
        s.peers.member[at].has_met = False
        at = s.peers.member[at].peer_next

cdef inline bint is_in_a_room(const State *s, const srp.Peer *p) noexcept nogil:
    cdef uint32_t at = p.members
    while at != srp.NONE:
        if s.peers.cluster[s.peers.member[at].cluster].key & srp.ROOM_BIT:
            return True
        at = s.peers.member[at].peer_next
    return False

cdef inline uint64_t room_of(const Packet *packet) noexcept nogil:
    """The key of a packet's subcluster, or of its cluster if it has none."""
    return packet.subcluster if packet.subcluster != 0 else packet.cluster

cdef inline bint has_joined(State *s, const srp.Peer *p, const Packet *join) noexcept nogil:
    """Whether a peer is a member of the subcluster of a join, or of the cluster if it has none."""
    return is_member(s, p, room_of(join))

cdef inline void add_by_join(State *s, Packet *packet) noexcept nogil:
    """Makes the sender of a join a member of the cluster and subcluster in it."""
    cdef srp.Span c = packet.frame.field[srp.CLUSTER_ID]
    cdef srp.Span u = packet.frame.field[srp.SUBCLUSTER_ID]
    if packet.sender.flags & srp.PEER_INDEXED:
        return
    packet.sender.is_unlisted = False  # the join has passed the rules
    add(s, packet.sender, packet.cluster, packet.data + c.at, c.len)
    if packet.subcluster != 0:
        add(s, packet.sender, packet.subcluster, packet.data + u.at, u.len)

cdef inline void tell(State *s, srp.Peer *p, const Subscription *own) noexcept nogil:
    """Tells the application of a member, which it may know already."""
    cdef Names names
    srp.copy_id(names.peer_id, p.id)
    srp.copy_id(names.cluster_id, own.cluster_id)
    srp.copy_id(names.subcluster_id, own.subcluster_id)
    events.tell_joined(s, p.endpoint, p.nat_type, routes.note_member(s, p, own), &names)

cdef inline void tell_all(State *s, srp.Peer *p) noexcept nogil:
    """Tells the application of a member that has its name back."""
    cdef uint32_t i
    cdef const Subscription *own
    for i in range(s.subscriptions.high):
        own = &s.subscriptions.item[i]
        if own.used and is_member(s, p, own.subcluster):
            tell(s, p, own)

cdef inline void note_member(State *s, srp.Peer *p, const Subscription *own) noexcept nogil:
    """Makes a validated peer a member of one of our subclusters. own: NULL changes nothing"""
    if own == NULL or p.flags & srp.PEER_INDEXED:
        return
    if not is_member(s, p, own.subcluster):
        tell(s, p, own)
    add(s, p, own.cluster, own.cluster_id, 32)
    add(s, p, own.subcluster, own.subcluster_id, 32)

cdef inline bint is_unwanted(State *s, const Packet *packet) noexcept nogil:
    return s.me.is_metered and subscription_of(s, packet) == NULL
