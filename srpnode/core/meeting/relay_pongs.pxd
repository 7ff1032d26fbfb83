"""Makes a reference peer accept the stream packets that we relay to it.

A reference peer drops a stream packet unless it lists the sender, and it removes a partner that has
sent it nothing directly for a keep-alive. So a relay pong precedes the relayed packet: a connection
pong in the sender's name, which makes the receiver list the sender at our endpoint.

The receiver then answers through us, so a pair gets relay pongs only if it uses the relay already,
or if a move has ended its direct path (reminders.pxd).
"""
from libc.stdint cimport uint32_t, uint64_t

from srpnode.core cimport counters, dedup, membership, output, srp, state
from srpnode.core.meeting cimport faults, introduce, pairs
from srpnode.core.meeting.faults cimport has_fault
from srpnode.core.state cimport Packet, State

cdef enum:
    KEEP_ALIVE_MS = 30000       # of a reference peer, even if our own keep-alive is longer
    PONGS_PER_KEEP_ALIVE = 3    # so that a steady stream outlasts the loss of one pong
    PAUSE_KEEP_ALIVES = 2       # after a pause of this length, a pong names the room again

cdef inline void send(State *s, srp.Peer *to, const srp.Peer *about, Packet *room) noexcept nogil:
    """room: a packet of the room, which makes the receiver fire `#join`, or NULL"""
    cdef output.Writer w
    output.start(&w, srp.PONG)
    output.set_new_id(s, &w)
    if room != NULL:
        output.copy_field(&w, srp.CLUSTER_ID, room)
        output.copy_field(&w, srp.SUBCLUSTER_ID, room)
    w.message.has = srp.REQUESTER_PEER_ID | srp.RESPONDER_PEER_ID | srp.IS_CONNECTION
    w.message.truth = srp.IS_CONNECTION
    srp.copy_id(w.message.requester_peer_id, to.id)
    srp.copy_id(w.message.responder_peer_id, about.id)
    if not has_fault(to, faults.SPREADS_RELAY_ENDPOINT):
        w.message.has |= srp.NAT_TYPE
        w.message.nat_type = about.nat_type
    if output.write(s, &w):
        s.counter[counters.RELAY_PONGS] += output.send(s, to, w.data, w.size, output.COMMON)

cdef inline bint may_be_detour(const State *s, const srp.Peer *sender,
                               const srp.Peer *receiver) noexcept nogil:
    """Whether a sender may use the relay only for a moment. Its pongs then start one interval late.

    Our clients return to a direct path without a connection ping. After a pong, their direct
    packets would no longer count as a sign of life.
    """
    return not faults.is_reference(sender) and not pairs.may_need_relay(s, sender, receiver)

cdef inline bint is_due(const State *s, const srp.RecentCell *since,
                        uint32_t keep_alive_ms) noexcept nogil:
    """Whether one interval between pongs has passed since the time in a cell."""
    return <uint32_t>s.now.ms - since.value >= keep_alive_ms // PONGS_PER_KEEP_ALIVE

cdef inline void note_time(State *s, uint64_t key, uint32_t keep_alive_ms) noexcept nogil:
    dedup.renew(s, &s.dedup.others, key, PAUSE_KEEP_ALIVES * keep_alive_ms, <uint32_t>s.now.ms)

cdef inline bint wait_out_detour(State *s, uint64_t key, uint32_t keep_alive_ms) noexcept nogil:
    """Starts the wait before a pair's first pong, unless it runs. Returns whether it is over."""
    cdef const srp.RecentCell *first = srp.recent_find(&s.dedup.others, key, s.now.ms)
    if first == NULL:
        note_time(s, key, keep_alive_ms)
        return False
    return is_due(s, first, keep_alive_ms)

cdef inline void keep_listed(State *s, srp.Peer *to, const srp.Peer *about,
                             Packet *packet) noexcept nogil:
    """Sends a relay pong if one is due, and both peers have joined the room of a packet."""
    cdef uint32_t keep_alive_ms = min(state.keep_alives_ms(s, 1), <uint32_t>KEEP_ALIVE_MS)
    cdef uint64_t pair = <uint64_t>srp.handle_of(&s.peers, to) << 32 \
        | srp.handle_of(&s.peers, about)
    cdef uint64_t key = srp.hash_word(&s.key, pair) ^ membership.room_of(packet)
    cdef const srp.RecentCell *last = srp.recent_find(&s.dedup.others, key, s.now.ms)
    if last != NULL and not is_due(s, last, keep_alive_ms):
        return
    if not has_fault(to, faults.DROPS_RELAYED_PACKETS) or not membership.has_joined(s, to, packet) \
            or not membership.has_joined(s, about, packet):
        return
    if last == NULL and may_be_detour(s, about, to) and not wait_out_detour(s, ~key, keep_alive_ms):
        return
    if introduce.allow_notice(s, to):
        send(s, to, about, packet if last == NULL else NULL)
        note_time(s, key, keep_alive_ms)

cdef inline bint is_from_named_sender(const Packet *stream) noexcept nogil:
    """Whether a stream comes from the validated endpoint of the peer ID that it names."""
    cdef srp.Span name = stream.frame.field[srp.USR4]
    return name.len == 32 and srp.is_named(stream.sender, stream.data + name.at) \
        and srp.is_at(stream.sender, stream.source)

cdef inline void precede(State *s, srp.Peer *receiver, Packet *stream) noexcept nogil:
    """Sends the relay pongs that a stream packet needs, before it is relayed."""
    if receiver.flags & srp.PEER_SENDS_COOKIE or not receiver.flags & srp.PEER_JOINED:
        return  # the busiest receivers are our own clients, and the flags are the cheapest test
    if s.is_client or not is_from_named_sender(stream):
        return
    membership.find_clusters(s, stream)
    keep_listed(s, receiver, stream.sender, stream)
    # The receiver may answer from a port of its pool. That is not validated, and causes no pong.
    if srp.nat_is_hard(receiver.nat_type) and pairs.needs_pool(receiver, stream.sender):
        keep_listed(s, stream.sender, receiver, stream)
