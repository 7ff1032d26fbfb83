"""Writes packets and sends them. There are three ways to send:

    reply   to the source of the packet in hand, at most three bytes for each byte received
    send    to a peer of the table, whose endpoint is validated or configured
    probe   to an endpoint that another peer told us, within an allowance

Payloads are in the slab or in the receive buffers. Several datagrams may share a payload.
"""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from srpnode.core cimport counters, ipv6, srp, state
from srpnode.core.access cimport applications, fairness, rate, volume
from srpnode.core.state cimport Packet, State

cdef enum:
    CACHE_LINE = 64

# --- writing ---

ctypedef struct Writer:
    srp.Draft draft
    srp.Message message
    uint64_t id[4]
    uint8_t endpoint6[ipv6.WIRE_BYTES]
    uint8_t *data               # the written datagram
    uint32_t size

cdef inline void start(Writer *w, uint8_t type) noexcept nogil:
    srp.init_draft(&w.draft, type)
    w.message.has = 0
    w.message.truth = 0

cdef inline void set_field(Writer *w, int field, const uint8_t *data, uint32_t size) noexcept nogil:
    w.draft.field[field].at = data
    w.draft.field[field].len = size

cdef inline void set_clusters(const State *s, Writer *w, const uint8_t *cluster,
                              const uint8_t *subcluster) noexcept nogil:
    """cluster, subcluster: 32 bytes each, or NULL"""
    if cluster != NULL:
        set_field(w, srp.CLUSTER_ID, cluster, s.me.cluster_bytes)
    if subcluster != NULL:
        set_field(w, srp.SUBCLUSTER_ID, subcluster, 32)

cdef inline void copy_field(Writer *w, int field, Packet *packet) noexcept nogil:
    set_field(w, field, packet.data + packet.frame.field[field].at, packet.frame.field[field].len)

cdef inline void copy_packet(Writer *w, Packet *packet) noexcept nogil:
    """Copies all fields of a received packet."""
    cdef int i
    w.draft.type = packet.frame.type
    w.draft.clock = packet.frame.clock
    w.draft.hops = packet.frame.hops
    w.draft.index = packet.frame.index
    w.draft.ttl = packet.frame.ttl
    for i in range(srp.FIELDS):
        copy_field(w, i, packet)

cdef inline void set_summary(State *s, Writer *w) noexcept nogil:
    """Adds the summary of our cache."""
    w.message.has |= srp.CACHE_SUMMARY_HASH
    srp.memcpy(w.message.cache_summary_hash, s.cache.top, 20)

cdef enum:
    DESCRIPTION = srp.REQUESTER_PEER_ID | srp.NAT_TYPE | srp.ADDRESS | srp.PORT

cdef inline void set_ipv6(Writer *w, srp.Endpoint at) noexcept nogil:
    ipv6.write(at, w.endpoint6)
    set_field(w, srp.USR2, w.endpoint6, ipv6.WIRE_BYTES)

cdef inline void describe(State *s, Writer *w, const uint8_t *peer_id, uint8_t nat_type,
                          srp.Endpoint at) noexcept nogil:
    """Describes a peer in an introduction or a join."""
    w.message.has |= DESCRIPTION
    srp.copy_id(w.message.requester_peer_id, peer_id)
    w.message.nat_type = nat_type
    w.message.address = state.outside_address(s, at.addr)
    w.message.port = at.port
    w.draft.field[srp.USR2].len = 0
    if srp.is_ipv6(at.addr):
        # IPv4 peers send a few pings to our probe socket, which ignores them, then use the relay.
        set_ipv6(w, at)
        w.message.port = s.me.probe_port or at.port
        if not srp.is_same_id(peer_id, s.me.peer_id):
            w.message.nat_type = srp.NAT_ADDRESS_RESTRICTED

cdef inline void write_new_id(State *s, uint8_t *id) noexcept nogil:
    """Writes a packetId that no packet has yet.

    A hash of the message would cost more than the rest of a pong.
    """
    cdef uint64_t word
    s.out.drawn_id += <uint64_t>0x9e3779b97f4a7c15
    srp.copy_id(id, s.me.peer_id)  # so two identities never use the same packetId
    srp.memcpy(&word, id, 8)
    word ^= s.out.drawn_id
    srp.memcpy(id, &word, 8)

cdef inline void renew_ids(State *s) noexcept nogil:
    """Chooses the first packetId of this batch with a secret key, so that nobody can guess it."""
    cdef uint64_t words[2]
    words[0] = state.draw(s)
    words[1] = <uint64_t>s.now.us
    s.out.drawn_id = srp.mac(&s.me.secret, words, sizeof(words))

cdef inline void set_new_id(State *s, Writer *w) noexcept nogil:
    write_new_id(s, <uint8_t *>w.id)
    set_field(w, srp.PACKET_ID, <uint8_t *>w.id, 32)

cdef inline uint32_t write_to(Writer *w, uint8_t *data) noexcept nogil:
    """Writes the packet with its message. Returns its size, or 0 if it does not fit."""
    cdef uint32_t at = srp.message_offset(&w.draft)
    set_field(w, srp.MESSAGE, data + at,
              srp.write_message(w.draft.type, &w.message, <char *>data + at))
    return srp.encode(&w.draft, data, srp.DATAGRAM_MAX)

cdef inline uint8_t *reserve(State *s) noexcept nogil:
    """Room for one datagram of any size, or NULL (counted). queue() takes it."""
    if s.out.slab_used + srp.DATAGRAM_MAX > s.out.slab_size \
            or s.out.count == s.out.capacity:
        state.drop(s, counters.DROP_QUEUE_FULL)
        return NULL
    return s.out.slab + s.out.slab_used

cdef inline void keep(State *s, uint32_t size) noexcept nogil:
    """Takes the reserved room before queue() does."""
    s.out.slab_used += (size + 15) & ~<uint32_t>15

cdef inline bint write(State *s, Writer *w) noexcept nogil:
    """Writes the packet with its message to the slab. Returns False if there is no room."""
    w.size = 0
    w.data = reserve(s)
    if w.data != NULL:
        w.size = write_to(w, w.data)
    return w.size != 0

cdef inline void add_hop(Packet *packet) noexcept nogil:
    """Adds a hop to a received datagram, in place, before it is relayed."""
    srp.put32(packet.data + srp.HOPS_OFFSET, packet.frame.hops + 1)

# --- the queue ---

cdef inline bint queue(State *s, const srp.Endpoint *to, uint8_t *data,
                       uint32_t size) noexcept nogil:
    """Queues one datagram. Returns False (counted) at a limit. Only this file calls it."""
    cdef const srp.Rate *limit = &s.limits.bandwidth_out_bytes_per_second
    cdef srp.Datagram *d
    if s.out.count == s.out.capacity:
        state.drop(s, counters.DROP_QUEUE_FULL)
        return False
    if applications.are_configured(s) and not applications.allow_sending(s, to, data, size):
        return False
    if limit.unit_ps != 0 \
            and not fairness.allow_datagram(s, &s.out.bytes, limit, 0, to, data, size):
        state.drop(s, counters.DROP_BANDWIDTH)
        return False
    if data == s.out.slab + s.out.slab_used:
        keep(s, size)
    d = &s.out.item[s.out.count]
    s.out.count += 1
    d.data = data
    d.len = size
    d.endpoint = to[0]
    s.counter[counters.OUT_DATAGRAMS] += 1
    s.counter[counters.OUT_BYTES] += size
    if size > srp.TYPE_OFFSET:
        s.counter[counters.OUT_PING - 1 + data[srp.TYPE_OFFSET]] += 1
    return True

cdef inline bint queue_for_outsider(State *s, const srp.Endpoint *to, uint8_t *data,
                                    uint32_t size) noexcept nogil:
    """All outsiders together get a quarter of the bandwidth."""
    if not rate.take(s, &s.out.outsiders, &s.limits.bandwidth_out_bytes_per_second, 4 * size,
                     rate.ALL):
        state.drop(s, counters.DROP_BANDWIDTH)
        return False
    if not queue(s, to, data, size):
        return False
    volume.exempt(s, size)
    return True

cdef inline bint reply(State *s, Packet *packet, uint8_t *data, uint32_t size) noexcept nogil:
    """Sends to the source of the packet in hand."""
    if <int64_t>size > packet.reply_bytes:
        state.drop(s, counters.DROP_REPLY_BUDGET)
        return False
    packet.reply_bytes -= size
    if volume.is_outsider(s, packet.sender):
        return queue_for_outsider(s, &packet.source, data, size)
    return queue(s, &packet.source, data, size)

cdef enum:
    # The part of an address's bandwidth that any datagram may use. Above it, fairness.pxd decides.
    URGENT = rate.ALL           # heartbeats, and packets of networks that publish little
    COMMON = rate.MOST
    BULK = rate.QUARTER         # forwarded and stored packets, summaries and answers

cdef inline bint send(State *s, srp.Peer *p, uint8_t *data, uint32_t size,
                      uint32_t part) noexcept nogil:
    """Sends to a peer of the table. All peers of one address share its bandwidth."""
    cdef srp.Bucket *bucket = srp.bucket_at(&s.networks, p.address_hash)
    if rate.take(s, bucket, &s.limits.address_out_bytes_per_second, size, part) \
            or (part != URGENT and fairness.allow_share(s, bucket, p, data, size)):
        return queue(s, &p.endpoint, data, size)
    state.drop(s, counters.DROP_ADDRESS_BANDWIDTH)
    s.counter[counters.STREAMS_DROPPED] += data[srp.TYPE_OFFSET] == srp.STREAM
    return False

cdef inline void prefetch_receiver(State *s, const srp.Peer *p) noexcept nogil:
    """Loads the rest of a peer's record and its bandwidth limit, so that the waits overlap."""
    cdef size_t line
    for line in range(1, sizeof(srp.Peer) // CACHE_LINE):
        srp.prefetch(<const uint8_t *>p + CACHE_LINE * line)
    srp.buckets_prefetch(&s.networks, p.address_hash)

cdef inline bint has_bandwidth(State *s, const srp.Peer *p, uint32_t size) noexcept nogil:
    """Whether send() would accept BULK payload. A datagram that can wait is then no drop."""
    cdef srp.Bucket copy = srp.bucket_at(&s.networks, p.address_hash)[0]
    return rate.take(s, &copy, &s.limits.address_out_bytes_per_second, size, rate.HALF) \
        or fairness.has_share(s, srp.bucket_at(&s.networks, p.address_hash)[0], p, size)

cdef inline bint send_paced(State *s, srp.Peer *p, uint8_t *data, uint32_t size) noexcept nogil:
    """Like send(), for byte streams: their congestion control replaces the limit per address."""
    return queue(s, &p.endpoint, data, size)

cdef inline uint8_t *add_cookie(State *s, srp.Peer *p, const uint8_t *data,
                                uint32_t size) noexcept nogil:
    """Copies a datagram, and adds the cookie that the receiver gave us (validation.pxd).

    Returns NULL if there is no room.
    """
    cdef uint8_t *at = reserve(s)
    if at != NULL and at != data:
        srp.memcpy(at, data, size)
    if at != NULL:
        srp.put32(at + srp.CLOCK_OFFSET, p.cookie)
    return at

cdef inline bint send_with_cookie(State *s, srp.Peer *p, const uint8_t *data, uint32_t size,
                                  uint32_t part) noexcept nogil:
    cdef uint8_t *at = add_cookie(s, p, data, size)
    return at != NULL and send(s, p, at, size, part)

cdef inline bint send_from_probe(State *s, srp.Peer *p, uint8_t *data,
                                 uint32_t size) noexcept nogil:
    """Sends to a peer of the table from the probe socket."""
    cdef srp.Endpoint to = p.endpoint
    to.socket = srp.SOCKET_PROBE
    return queue(s, &to, data, size)

cdef inline bint forward(State *s, srp.Peer *p, const Packet *packet) noexcept nogil:
    """Forwards a packet of one peer to another: a stream, the answer to a query, or a publish of a
    network that publishes much.
    """
    return send(s, p, packet.data, packet.frame.size, BULK)

cdef enum:
    LIVE = 0                    # a new packet for a member: always sent
    STORED = 1                  # a packet from the cache
    FOREIGN = 2                 # a packet of a room that the receiver is not in

cdef inline bint allow_replicated(State *s, srp.Peer *p, uint32_t share) noexcept nogil:
    """Whether a publish or join is within the receiver's limit for one endpoint (counted if not).

    A reference peer drops packets above 1024 a minute, except live ones of its own subclusters.
    The peer of an application has a small line: all peers share what a node gives to each.
    """
    cdef const srp.Rate *limit = &s.limits.sync_per_minute
    cdef uint32_t part = rate.ALL if share == STORED else rate.HALF
    cdef bint allowed = True
    if share != LIVE and s.is_client:
        allowed = rate.take_share(s, &s.sync.sent, &p.sent, limit, 1, part)
    elif share != LIVE:
        if p.flags & srp.PEER_INDEXED:
            limit = &s.limits.introducer_per_minute
        allowed = rate.take(s, &p.sent, limit, 1, part)
    if not allowed:
        state.drop(s, counters.DROP_SYNC_SHARE if share == STORED else counters.DROP_FOREIGN_SHARE)
    return allowed

cdef inline bint send_replicated(State *s, srp.Peer *p, uint8_t *data, uint32_t size,
                                 uint32_t share) noexcept nogil:
    return allow_replicated(s, p, share) \
        and send(s, p, data, size, URGENT if share == LIVE else BULK)

cdef inline bint send_to_server(State *s, srp.Peer *p, uint8_t *data, uint32_t size,
                                uint32_t share) noexcept nogil:
    """Sends a sibling or a link its one copy of a packet, beyond the limit of its address.

    That address takes the packets of all our users. Whatever others can direct at it, such as
    streams and the responses to forged queries, goes through send().
    """
    return allow_replicated(s, p, share) and queue(s, &p.endpoint, data, size)

cdef inline bint send_join(State *s, srp.Peer *p, const uint8_t *data, uint32_t size,
                           uint32_t share) noexcept nogil:
    cdef uint8_t *at = add_cookie(s, p, data, size)
    return at != NULL and send_replicated(s, p, at, size, share)

cdef inline uint32_t allow_probes(State *s, uint32_t addr, uint32_t datagrams,
                                  bint trusted) noexcept nogil:
    """Returns `datagrams` if so many may be sent to an address that another peer told us, else 0.

    Each datagram counts once for all networks together and sixteenfold for its own /24.
    trusted: a configured peer told us the address. Other peers may use a quarter of both budgets.
    """
    cdef uint32_t part = rate.ALL if trusted else rate.QUARTER
    cdef srp.Bucket *network = rate.of_network(s, addr, rate.PROBES)
    if rate.take(s, network, &s.limits.probes_per_minute, 16 * datagrams, part):
        if rate.take(s, &s.punch.datagrams, &s.limits.probes_per_minute, datagrams, part):
            return datagrams
    state.drop(s, counters.DROP_PROBE_BUDGET)
    return 0

cdef inline bint probe(State *s, srp.Endpoint to, uint8_t *data, uint32_t size,
                       uint32_t *allowance) noexcept nogil:
    """Sends to an endpoint that is not validated. Returns False if the allowance is used up."""
    if allowance[0] == 0:
        return False
    allowance[0] -= 1
    return queue(s, &to, data, size)
