"""Events for the driver, in a ring of records.

The EVENTS command reads the ring, and unpack_events() of node.pyx decodes it.

A record is a u16 (size of the rest), a u8 (kind) and a body.
"""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from srpnode.core cimport counters, dedup, ipv6, srp, state
from srpnode.core.access cimport rate
from srpnode.core.state cimport Names, Packet, State

cdef enum:
    # For the operator. Body: reason u8, wall_ms i64, Endpoint, peerId, a token's claims if any.
    VALIDATED = 1
    CONNECTED = 2
    GONE = 3
    NAME_MOVED = 4
    NAME_TAKEN = 5
    REFUSED = 6
    SEEN = 7                    # the endpoint is ours, as this peer sees it
    CLUSTER_REFUSED = 9         # in place of claims: the padded cluster ID of a join
    WRONG_VERSION = 10          # in place of claims: the two bytes of a packet's version
    MISADDRESSED = 11           # in place of REFUSED: a token's valid proof names another endpoint
    # For programs.
    # READY: nat_type u8, our Endpoint, and for each of two reflectors: its Endpoint, our Endpoint
    # as it sees us, u8 (1: its datagrams from another port arrived)
    READY = 16
    JOINED = 17                 # nat_type u8, direct u8, Endpoint, peerId, cluster, subcluster
    LEFT = 18                   # peerId
    PACKET = 19                 # Endpoint of the sender, datagram
    STREAMED = 20               # the same
    ANSWERED = 21               # the same
    PATH = 22                   # direct u8, Endpoint, peerId
    NODE = 23                   # u8 (1: this bootstrap node answers), max_datagram u16, peerId
    SKIPPED = 24                # subcluster, whose cached packets did not all reach us
    CLAIMED = 30                # claim u8 (presence.pxd), peerId, subcluster
    SYNCED = 31                 # u8 (1: we have all that a node holds), subcluster
    VERDICT = 32                # u8 (verdicts.pxd), peerId of a node, subcluster if of a join
    READ = 33                   # since, read and reach u32 (visits.pxd), u8 (1: more), subcluster
    STATES = 34                 # the items of a response of outbox_lists.pxd
    FETCHING = 35               # subcluster, whose missed packets we have requested
    PAGE = 36                   # u8 (1: more), subcluster, the short IDs of a finished page

cdef enum:
    NOTES_PER_MINUTE = 4        # of one kind
    REPEAT_NOTE_MS = 600000     # the least time between two notes of the same value

ctypedef struct Record:
    uint16_t size               # of the rest
    uint8_t kind
    uint8_t body[152]

cdef inline void copy_in(State *s, const void *data, uint32_t size) noexcept nogil:
    cdef uint32_t at = s.events.tail % s.events.size
    cdef uint32_t first = min(s.events.size - at, size)
    srp.memcpy(s.events.data + at, data, first)
    srp.memcpy(s.events.data, <const uint8_t *>data + first, size - first)
    s.events.tail += size

cdef inline bint has_room(State *s, uint32_t size) noexcept nogil:
    return s.events.size - (s.events.tail - s.events.head) >= size

cdef inline void add(Record *r, const void *data, uint32_t size) noexcept nogil:
    srp.memcpy(r.body + r.size - 1, data, size)
    r.size += <uint16_t>size

cdef inline Record begin(uint8_t kind) noexcept nogil:
    cdef Record r
    r.size = 1
    r.kind = kind
    return r

cdef inline bint put(State *s, Record *r, const void *data, uint32_t size) noexcept nogil:
    """Appends a record that ends with `data`. Returns False (counted) if there is no room."""
    cdef uint32_t head = 2 + r.size
    if not has_room(s, head + size):
        state.drop(s, counters.DROP_EVENTS_FULL)
        return False
    r.size += <uint16_t>size
    copy_in(s, &r.size, 2)
    copy_in(s, &r.kind, head - 2)
    if size != 0:
        copy_in(s, data, size)
    return True

cdef inline void log(State *s, uint8_t kind, uint8_t reason, srp.Endpoint at,
                     const uint8_t *peer_id, const void *claims = NULL,
                     uint32_t claims_size = 0) noexcept nogil:
    """Tells the operator of an event. Such events use at most half of the ring."""
    cdef uint8_t nobody[32]
    cdef Record r = begin(kind)
    if s.is_client:
        return
    if not has_room(s, s.events.size // 2):
        state.drop(s, counters.DROP_EVENTS_FULL)
        return
    add(&r, &reason, 1)
    add(&r, &s.now.wall_ms, 8)
    add(&r, &at, sizeof(srp.Endpoint))
    srp.memset(nobody, 0, sizeof(nobody))
    add(&r, peer_id if peer_id != NULL else <const uint8_t *>nobody, 32)
    put(s, &r, claims, claims_size)

cdef inline void note(State *s, uint8_t kind, srp.Bucket *bucket, const Packet *packet,
                      const uint8_t *peer_id, const uint8_t *value, uint32_t size) noexcept nogil:
    """Tells the operator of a value in a packet that anybody can send, but only seldom."""
    cdef srp.Rate limit = srp.rate_of(NOTES_PER_MINUTE, 1000 * <int64_t>state.MINUTE_US)
    cdef uint64_t key = srp.hash(&s.key, value, size) + kind
    if dedup.was_seen(s, &s.dedup.others, key) or not rate.take(s, bucket, &limit, 1, rate.ALL):
        return
    dedup.remember(s, &s.dedup.others, key, REPEAT_NOTE_MS)
    log(s, kind, 0, packet.source, peer_id, value, size)

cdef inline void note_refused_cluster(State *s, const Packet *join) noexcept nogil:
    note(s, CLUSTER_REFUSED, &s.events.refused_clusters, join, join.sender.id, join.named, 32)

cdef inline void note_wrong_version(State *s, const Packet *packet) noexcept nogil:
    note(s, WRONG_VERSION, &s.events.wrong_versions, packet, NULL,
         packet.data + srp.VERSION_OFFSET, 2)

cdef inline void tell_joined(State *s, srp.Endpoint at, uint8_t nat_type, bint direct,
                             const Names *names) noexcept nogil:
    """A peer is a member of one of our subclusters. direct: it is reached without a proxy."""
    cdef Record r = begin(JOINED)
    cdef uint8_t is_direct = direct
    add(&r, &nat_type, 1)
    add(&r, &is_direct, 1)
    add(&r, &at, sizeof(srp.Endpoint))
    put(s, &r, names, sizeof(Names))

cdef inline bint tell_skipped(State *s, const uint8_t *subcluster_id) noexcept nogil:
    cdef Record r = begin(SKIPPED)
    return put(s, &r, subcluster_id, 32)

cdef inline void tell_left(State *s, const uint8_t *peer_id) noexcept nogil:
    cdef Record r = begin(LEFT)
    put(s, &r, peer_id, 32)

cdef inline bint tell_synced(State *s, const uint8_t *subcluster_id,
                             uint8_t is_complete) noexcept nogil:
    cdef Record r = begin(SYNCED)
    add(&r, &is_complete, 1)
    return put(s, &r, subcluster_id, 32)

cdef inline void tell_fetching(State *s, const uint8_t *subcluster_id) noexcept nogil:
    cdef Record r = begin(FETCHING)
    put(s, &r, subcluster_id, 32)

cdef inline void tell_page(State *s, const uint8_t *subcluster_id,
                           const state.Walk *walk) noexcept nogil:
    cdef Record r = begin(PAGE)
    cdef uint8_t has_more = walk.has_more
    add(&r, &has_more, 1)
    add(&r, subcluster_id, 32)
    put(s, &r, walk.short_ids, walk.count * srp.SHORT_ID_BYTES)

cdef inline void tell_read(State *s, const uint8_t *subcluster_id, uint32_t since_s,
                           const state.Walk *walk) noexcept nogil:
    cdef Record r = begin(READ)
    cdef uint8_t times[13]
    srp.put32(times, since_s)
    srp.put32(times + 4, walk.read_s)
    srp.put32(times + 8, walk.reach_s)
    times[12] = walk.has_more
    add(&r, times, sizeof(times))
    put(s, &r, subcluster_id, 32)

cdef inline void tell_states(State *s, const uint8_t *items, uint32_t size) noexcept nogil:
    cdef Record r = begin(STATES)
    put(s, &r, items, size)

cdef inline bint tell_verdict(State *s, const srp.Peer *node, uint8_t code,
                              const uint8_t *subcluster_id) noexcept nogil:
    cdef Record r = begin(VERDICT)
    add(&r, &code, 1)
    add(&r, node.id, 32)
    return put(s, &r, subcluster_id, 32 if subcluster_id != NULL else 0)

cdef inline void tell_path(State *s, const uint8_t *peer_id, uint8_t is_direct,
                           srp.Endpoint at) noexcept nogil:
    cdef Record r = begin(PATH)
    add(&r, &is_direct, 1)
    add(&r, &at, sizeof(srp.Endpoint))
    put(s, &r, peer_id, 32)

cdef inline void tell_node(State *s, const srp.Peer *p, uint8_t is_up) noexcept nogil:
    cdef Record r = begin(NODE)
    add(&r, &is_up, 1)
    add(&r, &p.max_datagram, 2)
    put(s, &r, p.id, 32)

cdef inline bint tell_packet(State *s, uint8_t kind, Packet *packet) noexcept nogil:
    """Hands a packet to the program. Returns False (counted) if there is no room.

    If half of the ring is full, each network has a rate limit. Configured peers have none, because
    they relay packets of many networks.
    """
    cdef Record r = begin(kind)
    if not has_room(s, s.events.size // 2) \
            and packet.sender != NULL and not packet.sender.flags & srp.PEER_INDEXED \
            and not rate.take(s, rate.of_network(s, packet.source.addr, rate.EVENTS),
                              &s.limits.replicated_per_minute, 1, rate.ALL):
        state.drop(s, counters.DROP_EVENTS_FULL)
        return False
    add(&r, &packet.source, sizeof(srp.Endpoint))
    if not put(s, &r, packet.data, packet.frame.size):
        return False
    s.counter[counters.DELIVERED] += 1
    return True

cdef inline void tell_ready(State *s) noexcept nogil:
    """Our NAT type and address are known. Tells also which reflectors found them."""
    cdef Record r = begin(READY)
    cdef srp.Endpoint place = ipv6.own(s)
    cdef srp.Peer *p
    cdef uint8_t knocked
    cdef int i
    add(&r, &s.me.nat_type, 1)
    add(&r, &place, sizeof(srp.Endpoint))
    for i in range(2):
        p = srp.peer_of(&s.peers, s.reflection.reflector[i])
        knocked = (s.reflection.knocks >> i) & 1
        if p != NULL:
            place = p.endpoint
        add(&r, &place, sizeof(srp.Endpoint))
        add(&r, &s.reflection.seen[i], sizeof(srp.Endpoint))
        add(&r, &knocked, 1)
    put(s, &r, NULL, 0)

cdef inline uint32_t take_events(State *s, uint8_t *out, uint32_t room) noexcept nogil:
    """Moves whole records to out, the oldest first. Returns the bytes moved."""
    cdef uint32_t done = 0, size, at, first
    while s.events.head != s.events.tail:
        size = 2 + (<uint32_t>s.events.data[s.events.head % s.events.size]
                    | <uint32_t>s.events.data[(s.events.head + 1) % s.events.size] << 8)
        if done + size > room:
            break
        at = s.events.head % s.events.size
        first = min(s.events.size - at, size)
        srp.memcpy(out + done, s.events.data + at, first)
        srp.memcpy(out + done + first, s.events.data, size - first)
        s.events.head += size
        done += size
    return done
