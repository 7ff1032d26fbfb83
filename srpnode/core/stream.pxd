"""Streams: packets for a single peer. Peers without a direct path use us as their proxy."""
from libc.stdint cimport uint8_t

from srpnode.core cimport counters, dedup, events, output, presence, publish, punch, srp, state
from srpnode.core cimport validation
from srpnode.core.state cimport Packet, Proxied, State

cdef enum:
    SEEN_KEEP_ALIVES = 1

cdef inline srp.Peer *find_named_sender(State *s, Packet *packet) noexcept nogil:
    """The validated peer that a stream from an unvalidated port names as its sender, or NULL.

    Reference peers behind a hard NAT send streams from another port than pongs. So a stream counts
    if it comes from the sender's validated address. It also counts if it comes from an address that
    was introduced to us; then this returns the introducer.
    """
    cdef srp.Span id = packet.frame.field[srp.USR4]
    cdef srp.Peer *p
    cdef Proxied *proxied
    if id.len != 32:
        return NULL
    p = srp.peer_named(&s.peers, packet.data + id.at)
    if p != NULL and validation.is_validated(s, p):
        return p if srp.is_same_address(&p.endpoint, &packet.source) else NULL
    proxied = punch.find_proxied(s, packet.data + id.at)
    return srp.peer_of(&s.peers, proxied.proxy) if proxied != NULL \
        and proxied.place.addr == packet.source.addr else NULL

cdef inline void on_stream(State *s, Packet *packet) noexcept nogil:
    """Forwards a stream to its receiver. The added hop ends loops between proxies."""
    cdef srp.Span to = packet.frame.field[srp.USR3]
    cdef const uint8_t *name = packet.data + to.at
    cdef srp.Peer *p = s.last_receiver  # consecutive streams often have the same receiver
    if to.len == 32 and s.events.for_program and srp.is_same_id(name, s.me.peer_id):
        if not dedup.drop_known(s, &s.dedup.others,
                                publish.fingerprint(s, packet.data, packet.frame.size),
                                SEEN_KEEP_ALIVES):
            events.tell_packet(s, events.STREAMED, packet)
        return
    if to.len != 32:
        if presence.is_leave(s, packet):
            presence.on_leave(s, packet)
            return
        p = NULL
    elif p == NULL or not srp.is_named(p, name):
        p = s.last_receiver = srp.peer_named(&s.peers, name)
    if p == NULL or p == packet.sender or not validation.is_validated(s, p):
        state.drop(s, counters.DROP_NO_DESTINATION)
        return
    if packet.frame.hops >= srp.HOPS_MAX:
        state.drop(s, counters.DROP_HOPS)
        return
    output.add_hop(packet)
    output.forward(s, p, packet)

cdef inline int stream(State *s, Packet *packet) noexcept nogil:
    """Sends a stream of the application to the peer in its usr3, directly or through a proxy.

    0               sent
    -EINVAL         it is no valid stream
    -EHOSTUNREACH   no way to this peer is known
    -ENOBUFS        a queue or limit is full
    """
    cdef const uint8_t *name = packet.data + packet.frame.field[srp.USR3].at
    cdef srp.Peer *p
    cdef Proxied *proxied
    if packet.frame.type != srp.STREAM or packet.frame.field[srp.USR3].len != 32:
        return -srp.EINVAL
    p = srp.peer_named(&s.peers, name)
    if p == NULL or not validation.is_validated(s, p):
        proxied = punch.find_proxied(s, name)
        if proxied != NULL:
            proxied.used_us = s.now.us
            p = srp.peer_of(&s.peers, proxied.proxy)
        elif s.peers.indexed_count != 0:
            p = &s.peers.peer[s.peers.indexed[0]]  # a configured peer may know the way
        else:
            return -srp.EHOSTUNREACH
    if not output.send(s, p, packet.data, packet.frame.size, output.COMMON):
        return -srp.ENOBUFS
    return 0
