"""The subclusters that our application joined, and the joins that we send for them."""
from libc.stdint cimport int64_t, uint8_t, uint32_t

from srpnode.core cimport counters, ipv6, membership, output, selection, srp, state
from srpnode.core.access cimport token_proof
from srpnode.core.cache cimport sync
from srpnode.core.client cimport catchup, parting, routes, visits
from srpnode.core.contact cimport digests, validation
from srpnode.core.meeting cimport presence, renewal, whole_room
from srpnode.core.servers cimport relaying
from srpnode.core.state cimport Choice, Packet, State, Subscription

cdef enum:
    SECOND_JOIN_US = 1024000    # after the first; the reference peer does the same
    ENOUGH_MEMBERS = 32         # with so many known …
    FEW_JOINS = 8               # … keep-alives between joins
    INTRODUCERS = 3             # number of indexed peers that get a join

cdef inline uint32_t write_base64(const uint8_t *data, uint32_t size, char *out) noexcept nogil:
    cdef const char *digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
    cdef uint32_t word, left
    cdef uint32_t i = 0
    cdef uint32_t n = 0
    while i < size:
        left = size - i
        word = <uint32_t>data[i] << 16
        if left > 1:
            word |= <uint32_t>data[i + 1] << 8
        if left > 2:
            word |= data[i + 2]
        out[n] = digits[word >> 18]
        out[n + 1] = digits[(word >> 12) & 63]
        out[n + 2] = digits[(word >> 6) & 63] if left > 1 else 61
        out[n + 3] = digits[word & 63] if left > 2 else 61
        n += 4
        i += 3
    return n

# --- subscribing ---

cdef inline void tell_ring(State *s, uint32_t first, const Subscription *own) noexcept nogil:
    """Tells the application of the members in one ring."""
    cdef uint32_t at = first
    cdef srp.Peer *p
    while at != srp.NONE:
        p = &s.peers.peer[s.peers.member[at].peer]
        if p.flags & srp.PEER_LIVE and p.flags & srp.PEER_NAMED and validation.is_validated(s, p):
            membership.tell(s, p, own)
        at = s.peers.member[at].ring_next
        if at == first:
            return

cdef inline void tell_known_members(State *s, const Subscription *own) noexcept nogil:
    """Tells the application of members that we know already. Nobody introduces them again."""
    cdef uint32_t cluster = srp.find_cluster(&s.peers, own.subcluster)
    if cluster != srp.NONE:
        tell_ring(s, s.peers.cluster[cluster].ring, own)
        tell_ring(s, s.peers.cluster[cluster].crowd, own)

cdef inline int subscribe(State *s, const uint8_t *cluster, const uint8_t *subcluster,
                          const uint8_t *tag=NULL, bint wants_all=False) noexcept nogil:
    """Subscribes the application to a subcluster. Returns 0, or -ENOSPC if the table is full."""
    cdef uint32_t i
    cdef Subscription *own
    if membership.find_subscription(s, cluster, subcluster) != NULL:
        return 0
    for i in range(s.subscriptions.capacity):
        own = &s.subscriptions.item[i]
        if own.used:
            continue
        srp.memset(own, 0, sizeof(Subscription))
        srp.copy_id(own.cluster_id, cluster)
        srp.copy_id(own.subcluster_id, subcluster)
        own.cluster = srp.cluster_key(&s.peers, cluster, 32, NULL, 0)
        own.subcluster = srp.cluster_key(&s.peers, cluster, s.me.cluster_bytes, subcluster, 32)
        own.text_size = write_base64(cluster, s.me.cluster_bytes, own.text)
        own.text[own.text_size] = 58  # ":"
        own.text_size += 1 + write_base64(subcluster, 32, own.text + own.text_size + 1)
        own.has_tag = tag != NULL
        if own.has_tag:
            srp.memcpy(own.tag, tag, state.TAG_BYTES)
        own.wants_all = wants_all
        own.used = True
        own.is_behind = True
        own.until = s.cache.serial
        s.subscriptions.count += 1
        s.subscriptions.high = max(s.subscriptions.high, i + 1)
        state.wake(s, state.JOINS, s.now.us)
        state.wake(s, state.DELIVER_STORED, s.now.us)
        tell_known_members(s, own)
        return 0
    return -srp.ENOSPC

cdef inline int unsubscribe(State *s, const uint8_t *cluster,
                            const uint8_t *subcluster) noexcept nogil:
    cdef Subscription *own = membership.find_subscription(s, cluster, subcluster)
    if own == NULL:
        return -srp.ENOENT
    presence.send_leave(s, cluster, subcluster)
    own.used = False
    parting.leave(s, own)
    s.subscriptions.count -= 1
    return 0

cdef inline int keep_times(State *s, const uint8_t *data, uint32_t size) noexcept nogil:
    """Executes the command KEEP_TIMES. Returns 0, or -ENOENT if the room is not joined."""
    cdef Subscription *own = membership.find_subscription(s, data, data + 32)
    if own == NULL:
        return -srp.ENOENT
    if size > 64:
        visits.resume(s, own, srp.get32(data + 64))
    else:
        own.catchup.keeps_times = False
        own.catchup.walk.stage = state.RESTING
    return 0

# --- joins ---

cdef inline void start_join(State *s, output.Writer *w, const Subscription *own) noexcept nogil:
    output.start(w, srp.JOIN)
    output.set_clusters(s, w, own.cluster_id, own.subcluster_id)
    presence.set_claim(w, presence.SESSIONS)
    if own.has_tag:
        output.set_field(w, srp.USR1, own.tag, state.TAG_BYTES)
    output.describe(s, w, s.me.peer_id, s.me.nat_type, ipv6.own(s))

cdef inline void send_join(State *s, Subscription *own) noexcept nogil:
    """Sends a join to a few indexed peers and members. Other peers fill the remaining places."""
    cdef output.Writer w
    cdef Packet packet
    cdef Choice choice, nobody
    cdef uint8_t settled[renewal.BYTES]
    cdef bint is_renewal = own.joins >= 2
    cdef uint32_t _, i
    choice.count = 0
    nobody.count = 0
    for _ in range(INTRODUCERS):
        relaying.take_indexed(s, &choice, &nobody)
    packet.cluster = own.cluster
    packet.subcluster = own.subcluster
    selection.take_members(s, &choice, &packet, choice.count + (2 if choice.count < 2 else 0),
                           &nobody)
    if not is_renewal or s.bootstrap.up < 2:
        selection.take_others(s, &choice, 3, &nobody)
    start_join(s, &w, own)
    w.message.has |= srp.JOIN_KEY
    w.message.join_key = own.text
    w.message.join_key_bytes = own.text_size
    w.draft.hops = 1
    if own.wants_all:
        whole_room.set_mark(&w)
    if is_renewal:
        renewal.write(s, own, settled)
        output.set_field(&w, srp.SIG, settled, renewal.BYTES)
    if choice.count != 0 and output.write(s, &w):
        for i in range(choice.count):
            output.send_join(s, choice.peer[i], w.data, w.size, output.LIVE)

cdef inline int look_up(State *s, const uint8_t *ids, const uint8_t *wanted,
                        uint32_t size) noexcept nogil:
    """Asks a few indexed peers for one member. Returns 0, or -EAGAIN before our first join.

    ids: of the cluster and the subcluster
    Nodes that know no lookups take it for a renewal.
    """
    cdef Subscription *own = membership.find_subscription(s, ids, ids + 32)
    cdef output.Writer w
    cdef Choice choice
    cdef uint8_t settled[renewal.BYTES]
    cdef uint32_t _, i
    if own == NULL or own.joins == 0:
        return -srp.EAGAIN
    choice.count = 0
    for _ in range(INTRODUCERS):
        relaying.take_indexed(s, &choice, &choice)
    start_join(s, &w, own)
    w.draft.hops = 1
    renewal.write(s, own, settled)
    output.set_field(&w, srp.SIG, settled, renewal.BYTES)
    output.set_field(&w, srp.USR4, wanted, size)
    if output.write(s, &w):
        for i in range(choice.count):
            output.send_join(s, choice.peer[i], w.data, w.size, output.LIVE)
    return 0

cdef inline int64_t until_next_join(State *s, const Subscription *own) noexcept nogil:
    """Time until the next join: a second after the first join, then a keep-alive.

    It is longer if we know enough members, because our heartbeats keep us known to them.
    The first renewal is never put off: it makes up for lost introductions. Neither are those of
    a whole room, which back off only when the nodes agree that nobody is missing.
    """
    cdef uint32_t cluster = srp.find_cluster(&s.peers, own.subcluster)
    if own.joins == 1:
        return SECOND_JOIN_US
    if own.wants_all and not own.is_sampled:
        return s.keep_alive_us
    if own.joins > 2 and cluster != srp.NONE \
            and s.peers.cluster[cluster].members >= ENOUGH_MEMBERS:
        return min(FEW_JOINS * s.keep_alive_us, <int64_t>membership.RENEWAL_MAX_US)
    return s.keep_alive_us

cdef inline int64_t join_due_us(const State *s, const Subscription *own) noexcept nogil:
    """Renewals back off as long as the nodes agree with us.

    No digest shows a member on another server. So two more renewals follow the first, after two and
    four keep-alives, in case its relayed copies were lost. In a room that seems empty, the first
    comes early.
    """
    if own.joins < 2 or not digests.are_members_agreed(s, own):
        return own.due_us
    if own.joins == 2:
        return own.due_us if routes.is_shared(s, own) else own.due_us - s.keep_alive_us // 2
    if own.joins == 3:
        return own.due_us + s.keep_alive_us
    if own.joins == 4:
        return own.due_us + 3 * s.keep_alive_us
    return own.due_us + digests.respite_us(s)

cdef inline void note_remote_member(Subscription *own) noexcept nogil:
    """A relayed join has found a member. It reaches only a few, so the backoff starts again."""
    own.joins = min(own.joins, <uint32_t>3)

cdef inline int64_t send_joins(State *s) noexcept nogil:
    """Sends the joins that are due. Returns the time of the next one."""
    cdef uint32_t i
    cdef int64_t next_us = s.now.us + s.keep_alive_us
    cdef Subscription *own
    if not srp.nat_is_valid(s.me.nat_type) or s.me.address == 0 \
            or s.peers.indexed_count + s.peers.live_count == 0:
        return next_us  # this task is woken when that changes
    for i in range(s.subscriptions.high):
        own = &s.subscriptions.item[i]
        if not own.used:
            continue
        if join_due_us(s, own) <= s.now.us:
            send_join(s, own)
            if own.joins == 0:
                catchup.restart(s, own)
            else:
                sync.offer_to_nodes(s)
            own.joins += 1
            own.due_us = s.now.us + until_next_join(s, own)
        next_us = min(next_us, join_due_us(s, own))
    return next_us

cdef inline void join_again(State *s, int64_t after_us=0) noexcept nogil:
    """Joins all subclusters again, because our address changed or an indexed peer restarted."""
    cdef uint32_t i
    for i in range(s.subscriptions.high):
        s.subscriptions.item[i].due_us = s.now.us + after_us
        s.subscriptions.item[i].joins = 0
    sync.begin_resupply(s)
    state.wake(s, state.JOINS, s.now.us)

cdef inline void validate_rendezvous(State *s, srp.Endpoint at) noexcept nogil:
    """Pings an unknown rendezvous peer, whose introduction we would otherwise drop."""
    cdef output.Writer w
    cdef uint32_t allowance
    if srp.peer_at(&s.peers, srp.endpoint_hash(&s.peers, at), at) == NULL:
        allowance = output.allow_probes(s, at.addr, 1, False)
        if validation.write_question(s, &w, at, True):
            output.probe(s, at, w.data, w.size, &allowance)

cdef inline void answer_rendezvous(State *s, Packet *packet,
                                   const Subscription *own) noexcept nogil:
    """Answers a relayed join of another member: asks its rendezvous peer to introduce us."""
    cdef output.Writer w
    cdef srp.Message *m = &packet.message
    cdef srp.Endpoint to = packet.source
    cdef uint32_t allowance
    if srp.has(m, srp.RENDEZVOUS_REQUESTER_PEER_ID) or not srp.nat_is_valid(s.me.nat_type) \
            or s.me.address == 0 \
            or renewal.is_settled(s, routes.find(s, m.requester_peer_id), own):
        return
    if not validation.may_be_told(s, m.rendezvous_address, m.rendezvous_port):
        state.drop(s, counters.DROP_SCOPE)
        return
    to.addr = m.rendezvous_address
    to.port = m.rendezvous_port
    to.socket = srp.SOCKET_MAIN
    if packet.sender.flags & srp.PEER_INDEXED:
        token_proof.expect_rendezvous(s, to)
        validate_rendezvous(s, to)
        if srp.has(m, srp.RENDEZVOUS_PEER_ID):
            parting.consider(s, m.rendezvous_peer_id)
    start_join(s, &w, own)
    w.draft.clock = validation.cookie_of(s, to)
    w.message.has |= srp.RENDEZVOUS_REQUESTER_PEER_ID | srp.RENDEZVOUS_TYPE
    w.message.rendezvous_type = m.nat_type
    srp.copy_id(w.message.rendezvous_requester_peer_id, m.requester_peer_id)
    if srp.has(m, srp.RENDEZVOUS_PEER_ID):
        w.message.has |= srp.RENDEZVOUS_PEER_ID
        srp.copy_id(w.message.rendezvous_peer_id, m.rendezvous_peer_id)
    allowance = output.allow_probes(s, to.addr, 1, to.addr == packet.source.addr)
    if allowance != 0 and output.write(s, &w):
        output.probe(s, to, w.data, w.size, &allowance)
