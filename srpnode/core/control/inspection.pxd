"""Describes peers to the operator. Each command changes nothing, and does bounded work."""
from libc.stdint cimport int32_t, uint8_t, uint32_t

from srpnode.core cimport ipv6, srp, state
from srpnode.core.contact cimport validation
from srpnode.core.control cimport commands, traffic
from srpnode.core.control.commands cimport MembershipsQuestion, PairQuestion, PeerView
from srpnode.core.control.commands cimport PeersQuestion, Prefixes, TrafficView
from srpnode.core.meeting cimport faults, introduce, pairs, policy
from srpnode.core.state cimport State, Traffic

cdef enum:
    SCAN_AT_ONCE = 1024
    STUCK_US = 20000000         # NAT discovery takes a second or two
    RECONNECT_US = 35000000     # a reference peer sends a heartbeat every 30 s

cdef inline bint is_stuck(State *s, const srp.Peer *p) noexcept nogil:
    """Whether a validated peer has not connected, although it has had enough time.

    Our own programs keep sending while they try, so a silent one has ended. A stuck reference peer
    sends nothing, and its NAT may forget the flow before our first heartbeat. We still wait for
    that heartbeat, because after our restart a healthy peer needs as long to connect again.
    """
    if p.flags & (srp.PEER_NAMED | srp.PEER_LIVE | srp.PEER_INDEXED) != srp.PEER_NAMED \
            or not validation.is_validated(s, p):
        return False
    # Each further heartbeat restarts the timeout of is_silent().
    if validation.is_silent(s, p) or s.now.us - p.last_update_us > s.keep_alive_us * 3 // 2:
        return faults.is_reference(p) and s.now.us - p.added_us >= STUCK_US
    if faults.is_reference(p) and s.now.us - p.added_us < RECONNECT_US:
        return False  # it may publish, but only its own heartbeat connects it
    return p.last_update_us - p.added_us >= STUCK_US

cdef inline srp.Peer *find(State *s, srp.Endpoint at) noexcept nogil:
    ipv6.adopt(s, &at)
    return srp.peer_at(&s.peers, srp.endpoint_hash(&s.peers, at), at)

# --- the list of peers ---

cdef inline void add_prefix(Prefixes *shown, const srp.Cluster *cluster) noexcept nogil:
    if shown.count < commands.CLUSTERS_SHOWN:
        srp.memcpy(shown.prefix[shown.count], cluster.prefix, sizeof(cluster.prefix))
    shown.count += 1

cdef inline void view_memberships(const State *s, const srp.Peer *p, PeerView *view) noexcept nogil:
    cdef uint32_t m = p.members
    cdef const srp.Cluster *cluster
    view.memberships.count = 0
    view.clusters.count = 0
    view.rooms.count = 0
    while m != srp.NONE:
        cluster = &s.peers.cluster[s.peers.member[m].cluster]
        add_prefix(&view.memberships, cluster)
        add_prefix(&view.rooms if cluster.key & srp.ROOM_BIT else &view.clusters, cluster)
        m = s.peers.member[m].peer_next

cdef inline void view_traffic(const State *s, const Traffic *t, TrafficView *view) noexcept nogil:
    view.bytes = t.bytes
    view.cache_bytes = t.cache_bytes
    view.relayed_age_ms = -1 if t.partner == NULL else (s.now.us - t.relayed_us) // 1000
    view.partner.port = 0
    if traffic.is_partner_known(t):
        view.partner = t.partner.endpoint
        srp.copy_id(view.partner_id, t.partner.id)

cdef inline void view_peer(State *s, const srp.Peer *p, PeerView *view) noexcept nogil:
    view.endpoint = p.endpoint
    srp.copy_id(view.id, p.id)
    view.distance_ms = p.distance_ms
    view.age_ms = <uint32_t>((s.now.us - p.last_update_us) // 1000)
    view.uptime_s = p.uptime_s
    view.nat_type = p.nat_type
    view.flags = p.flags
    view.program = <uint8_t>faults.classify(p)
    view.is_stuck = is_stuck(s, p)
    view.is_refused = p.is_refused
    view.ignored_token = 0 if p.flags & srp.PEER_INDEXED else p.verdict
    view.is_silent = validation.is_silent(s, p)
    view.is_browser = state.is_browser(s, p.endpoint.addr)
    view.max_datagram = p.max_datagram
    view.validated = validation.is_validated(s, p)
    view.holder.claims[0] = 0
    if p.issuer != 0:
        view.holder = s.access.holder[p - s.peers.peer]
    view_memberships(s, p, view)
    view_traffic(s, traffic.of_peer(s, p), &view.traffic)

cdef inline bint is_wanted(const State *s, const PeersQuestion *q,
                           const srp.Peer *p) noexcept nogil:
    if q.wanted == commands.WITH_TRAFFIC:
        return traffic.of_peer(s, p).bytes != 0 or traffic.of_peer(s, p).cache_bytes != 0
    if q.wanted == commands.BY_ID:
        return srp.memcmp(p.id, q.id, q.id_bytes) == 0
    if q.wanted == commands.BY_ADDRESS:
        return srp.is_same_address(&p.endpoint, &q.at) and q.at.port in (0, p.endpoint.port)
    return q.wanted == commands.EVERY_PEER

cdef inline int32_t view_peers(State *s, PeersQuestion *q) noexcept nogil:
    cdef uint32_t _
    cdef const srp.Peer *p
    ipv6.adopt(s, &q.at)
    q.id_bytes = min(q.id_bytes, <uint32_t>sizeof(q.id))
    q.count = 0
    for _ in range(SCAN_AT_ONCE):
        if q.next >= s.peers.capacity or q.count == commands.PEERS_AT_ONCE:
            break
        p = &s.peers.peer[q.next]
        q.next += 1
        if not p.flags & srp.PEER_USED:
            continue
        q.stuck += is_stuck(s, p)
        if is_wanted(s, q, p):
            view_peer(s, p, &q.peer[q.count])
            q.count += 1
    return q.next < s.peers.capacity

# --- one peer, and a pair ---

cdef inline int32_t list_memberships(State *s, MembershipsQuestion *q) noexcept nogil:
    """Returns their number, which is 0 for a peer that is gone."""
    cdef const srp.Peer *p = find(s, q.at)
    cdef uint32_t m = p.members if p != NULL else srp.NONE
    cdef int32_t count = 0
    while m != srp.NONE and count < commands.MEMBERSHIPS_SHOWN:
        q.cluster[count] = s.peers.cluster[s.peers.member[m].cluster]
        count += 1
        m = s.peers.member[m].peer_next
    return count

cdef inline bint meets_all(State *s, const srp.Peer *p, uint32_t room) noexcept nogil:
    cdef const srp.Cluster *cluster = &s.peers.cluster[room]
    return introduce.meets_all_once(s, p, cluster.key) \
        or introduce.enough_introductions(s, p, cluster.key) >= cluster.members - 1

cdef inline int32_t judge_pair(State *s, PairQuestion *q) noexcept nogil:
    """Asks the policy about two members of a room. Returns 0 if a peer or the room is gone."""
    cdef const srp.Peer *a = find(s, q.a)
    cdef const srp.Peer *b = find(s, q.b)
    cdef uint32_t room = srp.find_cluster(&s.peers, q.room)
    cdef int pages
    if a == NULL or b == NULL or room == srp.NONE:
        return 0
    # A page reaches a program only through the gateway, and another page also by WebRTC.
    pages = state.is_browser(s, a.endpoint.addr) + state.is_browser(s, b.endpoint.addr)
    q.outcome = max(policy.judge(s, a, b, q.room), policy.judge(s, b, a, q.room))
    q.has_only_relay = pairs.has_only_relay(s, a, b) or pages == 1
    q.may_fall_back = pairs.may_fall_back(a, b) or pages == 2
    q.is_sampled = not meets_all(s, a, room) or not meets_all(s, b, room)
    return 1
