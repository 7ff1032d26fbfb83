"""Presence: which peers have joined a subcluster themselves, and which have left.

claim    one byte in usr3 of a join or an introduction, about the peer that it describes. Nodes also
         introduce peers of other subclusters, so an introduction alone shows no membership.
leave    a stream without a receiver, with "leave" in usr1 and the receiver's cookie. It ends the
         membership that it names, or else the whole connection.
"""
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from srpnode.core cimport counters, membership, output, selection, srp
from srpnode.core.client cimport parting
from srpnode.core.contact cimport traits, validation
from srpnode.core.control cimport events
from srpnode.core.meeting cimport whole_room
from srpnode.core.state cimport Packet, State, Subscription

cdef enum:
    UNKNOWN = 0
    STRANGER = 1                # has not joined this subcluster
    BEST_EFFORT = 2             # has joined, and cannot prove that it has the key
    SESSIONS = 3                # has joined, and proves it in a handshake (roster.py)

cdef enum:
    LEAVE_BYTES = 5
    LEAVE_COPIES = 2

# --- claims ---

cdef inline uint8_t read_claim(const Packet *packet) noexcept nogil:
    cdef srp.Span field = packet.frame.field[srp.USR3]
    if field.len != 1 or packet.data[field.at] > SESSIONS:
        return UNKNOWN
    return packet.data[field.at]

cdef inline void set_claim(output.Writer *w, uint8_t claim) noexcept nogil:
    cdef const char *claims = b"\x00\x01\x02\x03"
    output.set_field(w, srp.USR3, <const uint8_t *>claims + claim, 1)

cdef inline bint is_own_join(const Packet *join) noexcept nogil:
    """False for a reference peer's response to a rendezvous, which it sends for any subcluster."""
    return not srp.has(&join.message, srp.RENDEZVOUS_REQUESTER_PEER_ID) \
        or srp.has(&join.message, srp.RENDEZVOUS_PEER_ID)

cdef inline bint shows_membership(const Packet *join) noexcept nogil:
    """Such a response counts only from a peer that sends its own joins to other nodes."""
    return is_own_join(join) or join.sender.claim == UNKNOWN

cdef inline uint8_t claim_of(State *s, const srp.Peer *p, const Packet *join) noexcept nogil:
    """What we know about a peer and the subcluster of a join."""
    if (p == join.sender and is_own_join(join)) or membership.has_joined(s, p, join):
        return p.claim
    return STRANGER

cdef inline void report(State *s, const Packet *packet, uint8_t claim) noexcept nogil:
    cdef const Subscription *own = membership.subscription_of(s, packet)
    cdef events.Record r
    if own == NULL or not is_own_join(packet) \
            or not srp.has(&packet.message, srp.REQUESTER_PEER_ID):
        return
    r = events.begin(events.CLAIMED)
    events.add(&r, &claim, 1)
    events.add(&r, packet.message.requester_peer_id, 32)
    events.put(s, &r, own.subcluster_id, 32)

cdef inline void note_own_claim(State *s, const Packet *join) noexcept nogil:
    """A peer has sent us a join directly."""
    if is_own_join(join):
        join.sender.claim = SESSIONS if read_claim(join) == SESSIONS else BEST_EFFORT
        report(s, join, join.sender.claim)

cdef inline void note_sampling(State *s, const Packet *intro) noexcept nogil:
    cdef Subscription *own = membership.subscription_of(s, intro)
    if own != NULL and read_claim(intro) != STRANGER:
        own.is_sampled = not whole_room.has_mark(intro)

cdef inline void note_relayed_claim(State *s, Packet *packet) noexcept nogil:
    """An introduction or a relayed join describes a peer. Only bootstrap nodes are believed."""
    if s.is_client and packet.sender.flags & srp.PEER_INDEXED \
            and (validation.check_cookie(s, packet)
                 or not packet.sender.flags & srp.PEER_SENDS_COOKIE):
        report(s, packet, read_claim(packet))
        if packet.frame.type == srp.INTRO:
            note_sampling(s, packet)

# --- leaving ---

cdef inline bint is_leave(State *s, const Packet *packet) noexcept nogil:
    """Whether a stream without a receiver is an authentic leave."""
    cdef srp.Span word = packet.frame.field[srp.USR1]
    return word.len == LEAVE_BYTES \
        and srp.memcmp(packet.data + word.at, <const char *>b"leave", LEAVE_BYTES) == 0 \
        and srp.is_at(packet.sender, packet.source) \
        and not packet.sender.flags & srp.PEER_INDEXED and validation.has_cookie(s, packet)

cdef inline void on_leave(State *s, Packet *packet) noexcept nogil:
    """Ends a membership, or forgets the peer."""
    cdef srp.Peer *p = packet.sender
    cdef const Subscription *own = membership.subscription_of(s, packet)
    p.flags |= srp.PEER_SENDS_COOKIE
    selection.end_runs(s)
    membership.find_clusters(s, packet)
    p.join_epoch += 1
    if own != NULL and p.flags & srp.PEER_NAMED:
        parting.release(s, p.id, own)
    if packet.subcluster != 0:
        srp.leave(&s.peers, p, srp.find_cluster(&s.peers, packet.subcluster))
        return
    s.counter[counters.DEPARTURES] += 1
    events.log(s, events.GONE, 0, p.endpoint, p.id)
    if s.subscriptions.count != 0 and p.flags & srp.PEER_NAMED:
        events.tell_left(s, p.id)
    srp.remove_peer(&s.peers, p)
    packet.sender = NULL

cdef inline void send_leave(State *s, const uint8_t *cluster,
                            const uint8_t *subcluster) noexcept nogil:
    """Tells the bootstrap nodes and connected members that we leave a subcluster.

    If both IDs are NULL, it tells the nodes that we leave the network.
    """
    cdef output.Writer w
    cdef uint8_t data[srp.DATAGRAM_MAX]
    cdef uint32_t i, size
    cdef srp.Peer *p
    cdef uint64_t room
    output.start(&w, srp.STREAM)
    output.set_new_id(s, &w)
    output.set_clusters(s, &w, cluster, subcluster)
    output.set_field(&w, srp.USR1, <const uint8_t *><const char *>b"leave", LEAVE_BYTES)
    size = srp.encode(&w.draft, data, sizeof(data))
    for i in range(LEAVE_COPIES * s.peers.indexed_count):
        output.send_with_cookie(s, &s.peers.peer[s.peers.indexed[i // LEAVE_COPIES]], data, size,
                                output.URGENT)
    if subcluster == NULL:
        return
    room = srp.cluster_key(&s.peers, cluster, s.me.cluster_bytes, subcluster, 32)
    for i in range(LEAVE_COPIES * s.peers.live_count):
        p = &s.peers.peer[s.peers.live[i // LEAVE_COPIES]]
        if p.traits & traits.FETCHES_ROOMS and membership.is_member(s, p, room):
            output.send_with_cookie(s, p, data, size, output.URGENT)
