"""Streams: packets for a single peer. Peers without a direct path use us as their proxy."""
from libc.stdint cimport uint8_t, uint32_t

from srpnode.core cimport counters, dedup, output, srp, state
from srpnode.core.cache cimport publish
from srpnode.core.client cimport paths, punch, relay_probe, routes
from srpnode.core.contact cimport validation
from srpnode.core.control cimport events, traffic
from srpnode.core.meeting cimport presence, relay_pongs
from srpnode.core.state cimport Packet, Route, State

cdef enum:
    SEEN_KEEP_ALIVES = 1

cdef inline srp.Peer *find_named_sender(State *s, Packet *packet) noexcept nogil:
    """The validated peer that a stream from an unvalidated port names as its sender, or NULL.

    Reference peers behind a hard NAT send streams from another port than pongs. So a stream counts
    if it comes from the sender's validated address. It also counts if it comes from an address that
    was introduced to us; then this returns the introducer.
    A token admits one endpoint, not the others behind the same NAT.
    """
    cdef srp.Span id = packet.frame.field[srp.USR4]
    cdef srp.Peer *p
    cdef Route *r
    if id.len != 32 or (s.is_client and relay_probe.has_label(packet)):
        return NULL
    p = srp.peer_named(&s.peers, packet.data + id.at)
    if p != NULL and s.access.challenges \
            and (p.issuer != 0 or p.flags & srp.PEER_INDEXED):
        return NULL
    if p != NULL and validation.is_validated(s, p) \
            and srp.is_same_address(&p.endpoint, &packet.source):
        return p
    r = routes.find(s, packet.data + id.at)
    if r == NULL or not srp.is_same_address(&r.candidate[state.PUBLIC], &packet.source):
        return NULL
    if routes.has_any(&r.announced) or punch.is_listening(s, r.id):
        return paths.relay_of(s, r)
    return NULL

cdef inline bint is_for_application(State *s, const Packet *packet) noexcept nogil:
    """Whether a stream packet goes to the ring of events, which has a limit of its own."""
    cdef srp.Span to = packet.frame.field[srp.USR3]
    return s.is_client and packet.frame.type == srp.STREAM and to.len == 32 \
        and srp.is_same_id(packet.data + to.at, s.me.peer_id) \
        and not relay_probe.has_label(<Packet *>packet)

cdef inline void on_stream(State *s, Packet *packet) noexcept nogil:
    """Forwards a stream to its receiver. The added hop ends loops between proxies."""
    cdef srp.Span to = packet.frame.field[srp.USR3]
    cdef const uint8_t *name = packet.data + to.at
    cdef srp.Peer *p = s.last_receiver  # consecutive streams often have the same receiver
    if to.len == 32 and s.is_client and srp.is_same_id(name, s.me.peer_id):
        if not dedup.drop_known(s, &s.dedup.others,
                                publish.fingerprint(s, packet.data, packet.frame.size),
                                SEEN_KEEP_ALIVES) and not paths.take_stream(s, packet):
            events.tell_packet(s, events.STREAMED, packet)
        return
    if to.len != 32:
        if presence.is_leave(s, packet):
            presence.on_leave(s, packet)
            return
        p = NULL
    elif p == NULL or not srp.is_named(p, name):
        p = srp.peer_named(&s.peers, name)
        s.last_receiver = p
    if p == NULL or p == packet.sender or not validation.is_validated(s, p):
        state.drop(s, counters.DROP_NO_DESTINATION)
        return
    if packet.frame.hops >= srp.HOPS_MAX:
        state.drop(s, counters.DROP_HOPS)
        return
    relay_pongs.precede(s, p, packet)
    output.add_hop(packet)
    if output.forward(s, p, packet):
        traffic.count_stream(s, packet.sender, p, packet.frame.size)

cdef inline int stream(State *s, Packet *packet) noexcept nogil:
    """Sends a stream of the application to the peer in its usr3, directly or through a proxy.

    0               sent
    -EINVAL         it is no valid stream
    -EHOSTUNREACH   no way to this peer is known
    -EMSGSIZE       no path to this peer carries a datagram of this size
    -ENOBUFS        a queue or limit is full
    """
    cdef const uint8_t *name = packet.data + packet.frame.field[srp.USR3].at
    cdef srp.Peer *p = NULL
    cdef int result
    if packet.frame.type != srp.STREAM or packet.frame.field[srp.USR3].len != 32:
        return -srp.EINVAL
    result = paths.choose(s, name, packet.frame.size, paths.is_handshake(packet), &p)
    if result != 0:
        return result
    if not output.send(s, p, packet.data, packet.frame.size, output.COMMON):
        return -srp.ENOBUFS
    return 0

cdef inline int carry(State *s, const srp.Datagram *items, uint32_t count) noexcept nogil:
    """Sends a burst of streams to the peer that the first one names. Results as for stream()."""
    cdef srp.Frame frame
    cdef srp.Peer *p = NULL
    cdef uint32_t i, largest = 0
    cdef int result
    if count == 0 or srp.decode(items[0].data, items[0].len, &frame) != srp.OK \
            or frame.field[srp.USR3].len != 32:
        return -srp.EINVAL
    for i in range(count):
        largest = max(largest, items[i].len)
    result = paths.choose(s, items[0].data + frame.field[srp.USR3].at, largest, False, &p)
    if result != 0:
        return result
    for i in range(count):
        if not output.send_paced(s, p, items[i].data, items[i].len):
            return -srp.ENOBUFS
    return 0
