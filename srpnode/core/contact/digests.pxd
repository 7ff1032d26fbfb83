"""Digests of a client's rooms, by which a keep-alive replaces their joins and cache checks.

The client sorts its rooms into buckets, and sends two 16-bit digests for each bucket in use:

    members     the rooms, each with the members that need no further introduction (renewal.pxd)
    caches      the rooms, each with the digest of its cached packets (pages.pxd)

The node computes the same from its own tables, renews the memberships in the buckets that agree,
and names these buckets in its response. Rooms of the other buckets go on with joins and walks, so
a difference is repaired as it would be without digests. The last bucket holds the clusters.

In a federation, a client also knows members that use other servers, so it never agrees with this
node. Once a difference has outlasted two minutes of renewals, the client sends that bucket without
members. The node accepts that unless a recent renewal lacked one of its members, and the client
compares members again as soon as it loses one.

Two clients compare only which rooms they share. The salt changes each minute, so a collision does
not last.
"""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from srpnode.core cimport membership, srp, state
from srpnode.core.access cimport rate
from srpnode.core.cache cimport summary
from srpnode.core.client cimport routes
from srpnode.core.contact cimport validation
from srpnode.core.meeting cimport lookup, renewal
from srpnode.core.state cimport BUCKETS, Agreement, Route, State, Subscription, Watched

cdef enum:
    CLUSTERS = BUCKETS - 1      # their bucket
    BUCKET_BYTES = 4
    MAX_BYTES = 4 + BUCKETS * BUCKET_BYTES
    MEMBERS_MAX = 129           # nobody is introduced to all members of a larger room
    AGREED_KEEP_ALIVES = 64     # joins and walks still happen this often, in case digests mislead
    LASTING = 10                # responses in a row, after which renewals will not end a difference

ctypedef struct Digests:
    uint32_t salt
    uint32_t used               # a bit for each bucket
    uint32_t doubted            # buckets that need a join, whatever their digests say
    uint32_t sampled            # buckets with a room of which a renewal checks only some members
    uint32_t members[BUCKETS]
    uint32_t rooms[BUCKETS]     # what `members` is without any
    uint32_t caches[BUCKETS]

cdef inline uint32_t mix(uint32_t x) noexcept nogil:
    """The finalizer of MurmurHash3."""
    x = (x ^ x >> 16) * <uint32_t>0x85ebca6b
    x = (x ^ x >> 13) * <uint32_t>0xc2b2ae35
    return x ^ x >> 16

cdef inline uint32_t hash_id(uint32_t salt, const uint8_t *id) noexcept nogil:
    return mix(srp.get32(id) ^ salt)

cdef inline uint32_t bucket_of(const uint8_t *room_id) noexcept nogil:
    return srp.get32(room_id) % <uint32_t>CLUSTERS

cdef inline void start(Digests *d, uint32_t salt) noexcept nogil:
    srp.memset(d, 0, sizeof(Digests))
    d.salt = salt

cdef inline void add(Digests *d, uint32_t bucket, const uint8_t *id, uint32_t members,
                     uint32_t cache) noexcept nogil:
    cdef uint32_t name = hash_id(d.salt, id)
    d.used |= <uint32_t>1 << bucket
    d.members[bucket] += mix(name + members)
    d.rooms[bucket] += mix(name - 1)  # differs from a room whose members are all missing
    d.caches[bucket] += mix(name + cache)

cdef inline uint32_t cache_digest(State *s, uint64_t room) noexcept nogil:
    cdef const srp.Share *share = srp.store_room(&s.cache, room)
    return share.digest if share != NULL else 0

# --- the wire ---

cdef inline uint32_t on_wire(const Digests *d, uint32_t bucket) noexcept nogil:
    return d.members[bucket] >> 16 << 16 | d.caches[bucket] >> 16

cdef inline uint32_t write(const Digests *d, uint8_t *out) noexcept nogil:
    cdef uint32_t bucket, size = 4
    srp.put32(out, d.used)
    for bucket in range(BUCKETS):
        if d.used >> bucket & 1:
            srp.put32(out + size, on_wire(d, bucket))
            size += BUCKET_BYTES
    return size

cdef inline bint is_complete(const uint8_t *data, uint32_t size) noexcept nogil:
    return size >= 4 and size >= 4 + BUCKET_BYTES * <uint32_t>srp.bits_of(srp.get32(data))

cdef inline Agreement compare(const Digests *ours, const uint8_t *theirs) noexcept nogil:
    cdef uint32_t bucket, difference, used = srp.get32(theirs)
    cdef Agreement same = Agreement(0, 0)
    for bucket in range(BUCKETS):
        difference = on_wire(ours, bucket)
        if used >> bucket & 1:
            theirs += BUCKET_BYTES
            difference ^= srp.get32(theirs)
        same.members |= <uint32_t>(difference >> 16 == 0) << bucket
        same.caches |= <uint32_t>(<uint16_t>difference == 0) << bucket
    same.members &= ~ours.doubted
    return same

# --- a client and its node ---

cdef inline bint is_first_of_cluster(const State *s, const Subscription *own) noexcept nogil:
    cdef const Subscription *other = s.subscriptions.item
    while not other.used or other.cluster != own.cluster:
        other += 1
    return other == own

cdef inline void count_differences(Watched *node, Agreement same) noexcept nogil:
    """From LASTING on, both forms take turns until one agrees: a node may refuse either."""
    cdef uint32_t bucket
    cdef uint8_t *count
    for bucket in range(CLUSTERS):
        count = &node.differences[bucket]
        if not same.members >> bucket & 1:
            count[0] = LASTING if count[0] > LASTING else count[0] + 1
        elif count[0] != LASTING:
            count[0] = 0

cdef inline void omit_members(Digests *d, Watched *node, const uint16_t *settled) noexcept nogil:
    """Leaves the members out of the buckets whose difference lasts.

    settled: the number of members in each bucket
    """
    cdef uint32_t bucket
    for bucket in range(CLUSTERS):
        if settled[bucket] < node.settled[bucket]:
            node.differences[bucket] = 0
        node.settled[bucket] = settled[bucket]
        if node.differences[bucket] == LASTING:
            d.members[bucket] = d.rooms[bucket]

cdef inline void add_own_rooms(State *s, Digests *d, Watched *node) noexcept nogil:
    cdef uint32_t members[state.ROOMS_MAX]
    cdef uint16_t settled[BUCKETS]
    cdef uint32_t i
    cdef state.Rooms rooms
    cdef const Route *r
    cdef const Subscription *own
    srp.memset(members, 0, sizeof(members))
    srp.memset(settled, 0, sizeof(settled))
    for i in range(s.routing.high):
        r = &s.routing.route[i]
        rooms = r.announced
        while r.used and routes.has_any(&rooms):
            own = routes.take_next(s, &rooms)
            if renewal.is_settled(s, r, own):
                members[own - s.subscriptions.item] += hash_id(d.salt, r.id)
                settled[bucket_of(own.subcluster_id)] += 1
    for i in range(s.subscriptions.high):
        own = &s.subscriptions.item[i]
        if not own.used:
            continue
        add(d, bucket_of(own.subcluster_id), own.subcluster_id, members[i],
            cache_digest(s, own.subcluster))
        if is_first_of_cluster(s, own):
            add(d, CLUSTERS, own.cluster_id, 0, 0)
    omit_members(d, node, settled)

cdef inline uint32_t hash_ring(State *s, const Digests *d, uint32_t first,
                               const srp.Peer *asker) noexcept nogil:
    """Hashes the members of one ring that a renewal would introduce."""
    cdef uint32_t total = 0
    cdef uint32_t at = first
    cdef const srp.Peer *p
    while at != srp.NONE:
        p = &s.peers.peer[s.peers.member[at].peer]
        if p != asker and p.flags & srp.PEER_LIVE and p.flags & srp.PEER_NAMED \
                and validation.is_validated(s, p) and renewal.is_heard(s, p):
            total += hash_id(d.salt, p.id)
        at = s.peers.member[at].ring_next
        if at == first:
            break
    return total

cdef inline uint32_t bucket_at_node(const srp.Cluster *c) noexcept nogil:
    return bucket_of(c.prefix) if c.key & srp.ROOM_BIT else <uint32_t>CLUSTERS

cdef inline bint add_membership(State *s, Digests *d, srp.Peer *p, uint32_t at) noexcept nogil:
    """Returns False if the budget for hashing is half used up: the rest is for catching up."""
    cdef const srp.Member *m = &s.peers.member[at]
    cdef const srp.Cluster *c = &s.peers.cluster[m.cluster]
    cdef uint32_t bucket = bucket_at_node(c)
    cdef uint32_t members = 0
    cdef bint is_room = bucket != CLUSTERS
    cdef bint is_listed = is_room and c.members <= MEMBERS_MAX
    cdef uint32_t work = c.members if is_listed else 1
    if not summary.allow_work(s, p, work, rate.HALF):
        return False
    if is_listed:
        members = hash_ring(s, d, c.ring, p) + hash_ring(s, d, c.crowd, p)
    # Only a join passes new access rules, reaches another node, and puts an evicted tag back.
    if is_listed != is_room or m.renewed_s < s.rejoin_before_s or lookup.is_evicted(s, at):
        d.doubted |= <uint32_t>1 << bucket
    if c.members > 2 * s.limits.introductions + 1:
        d.sampled |= <uint32_t>1 << bucket
    add(d, bucket, c.prefix, members, cache_digest(s, c.key) if is_room else 0)
    return True

cdef inline Agreement renew_at_node(State *s, srp.Peer *p, uint32_t salt,
                                    const uint8_t *theirs) noexcept nogil:
    cdef uint32_t at = p.members
    cdef srp.Member *m
    cdef Digests ours
    cdef Agreement same
    start(&ours, salt)
    while at != srp.NONE:
        if not add_membership(s, &ours, p, at):
            return Agreement(0, 0)
        at = s.peers.member[at].peer_next
    same = compare(&ours, theirs)
    if ~same.members != 0 and p.lacking == 0:
        srp.memcpy(ours.members, ours.rooms, sizeof(ours.members))
        same.members |= compare(&ours, theirs).members & ~ours.sampled
    at = p.members
    while at != srp.NONE:
        m = &s.peers.member[at]
        if same.members >> bucket_at_node(&s.peers.cluster[m.cluster]) & 1:
            m.renewed_s = s.now.s
        at = m.peer_next
    return same

cdef inline bint are_members_agreed(const State *s, const Subscription *own) noexcept nogil:
    """Whether a renewal would change nothing at any node that is up."""
    cdef uint32_t i, wanted = <uint32_t>1 << bucket_of(own.subcluster_id) | <uint32_t>1 << CLUSTERS
    for i in range(s.bootstrap.count):
        if s.bootstrap.node[i].is_up and s.bootstrap.node[i].same.members & wanted != wanted:
            return False
    return s.bootstrap.up != 0

cdef inline bint is_cache_agreed(State *s, const Subscription *own,
                                 const srp.Peer *p) noexcept nogil:
    cdef const state.Watched *node = state.find_watched(s, p)
    return node != NULL and node.same.caches >> bucket_of(own.subcluster_id) & 1

cdef inline int64_t respite_us(const State *s) noexcept nogil:
    return AGREED_KEEP_ALIVES * s.keep_alive_us

# --- two clients ---

cdef inline void add_shared_rooms(State *s, Digests *d, const srp.Peer *p) noexcept nogil:
    cdef uint32_t i
    cdef const Subscription *own
    for i in range(s.subscriptions.high):
        own = &s.subscriptions.item[i]
        if own.used and membership.is_member(s, p, own.subcluster):
            add(d, bucket_of(own.subcluster_id), own.subcluster_id, 0, 0)

cdef inline void renew_shared_rooms(State *s, srp.Peer *p, Agreement same) noexcept nogil:
    """If all buckets agree, this spares both ends the greetings of paths.renew_memberships."""
    cdef Route *r = routes.find(s, p.id)
    cdef uint32_t i
    cdef const Subscription *own
    if ~same.members != 0:
        return
    for i in range(s.subscriptions.high):
        own = &s.subscriptions.item[i]
        if own.used and membership.is_member(s, p, own.subcluster):
            membership.note_member(s, p, own)
        elif own.used and r != NULL and routes.has(s, &r.shared, own):
            r = NULL  # the greetings also remove this room from the route
    if r != NULL:
        r.renewed_us = s.now.us
