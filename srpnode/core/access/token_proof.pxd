"""Responds to an access challenge: proves our token, or the federation secret, in the pong.

A proof is an HMAC of the pingId and both peer IDs. Unless it goes to a client's bootstrap node, it
also covers its destination, so that the challenger cannot pass it on to another node.
"""
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport strlen

from srpnode.core cimport dedup, ipv6, output, srp, state
from srpnode.core.contact cimport validation
from srpnode.core.state cimport Packet, State

cdef enum:
    LABEL_BYTES = 11
    RENDEZVOUS_KEEP_ALIVES = 4

# What a proof covers.
ctypedef struct Context:
    uint8_t data[128]
    uint32_t size

cdef inline void append(Context *c, const void *data, size_t size) noexcept nogil:
    srp.memcpy(c.data + c.size, data, size)
    c.size += <uint32_t>size

cdef inline void start_context(Context *c, const char *ping_id, const uint8_t *challenger,
                               const uint8_t *prover) noexcept nogil:
    c.size = 0
    append(c, <const char *>b"srp-access1", LABEL_BYTES)
    append(c, ping_id, strlen(ping_id))
    append(c, challenger, 32)
    append(c, prover, 32)

cdef inline bint is_challenge(const Packet *ping) noexcept nogil:
    cdef srp.Span mark = ping.frame.field[srp.USR1]
    return mark.len == 1 and ping.data[mark.at] == validation.CHALLENGE \
        and srp.has(&ping.message, srp.PING_ID)

cdef inline uint64_t rendezvous_key(State *s, srp.Endpoint at) noexcept nogil:
    return srp.endpoint_hash(&s.peers, at) + validation.CHALLENGE

cdef inline void expect_rendezvous(State *s, srp.Endpoint at) noexcept nogil:
    """A bootstrap node has referred us to another server, which may ask for our token."""
    if s.access.token.size != 0:
        dedup.remember(s, &s.dedup.others, rendezvous_key(s, at),
                       state.keep_alives_ms(s, RENDEZVOUS_KEEP_ALIVES))

cdef inline bint allow_proving(State *s, srp.Peer *p, const Packet *ping) noexcept nogil:
    """Other peers do not learn our claims."""
    if p == NULL or not srp.is_same_id(p.id, ping.message.requester_peer_id):
        return False
    if dedup.was_seen(s, &s.dedup.others, rendezvous_key(s, ping.source)):
        p.is_rendezvous = True
    return p.flags & srp.PEER_INDEXED or p.is_rendezvous

cdef inline void add_destination(output.Writer *w, Context *c, srp.Endpoint to) noexcept nogil:
    if not srp.is_ipv6(to.addr):  # mapped, as in RFC 4291
        srp.memset(to.addr6, 0, 8)
        srp.put32(to.addr6 + 8, 0xffff)
        srp.put32(to.addr6 + 12, to.addr)
    ipv6.write(to, w.endpoint6)
    output.set_field(w, srp.USR3, w.endpoint6, ipv6.WIRE_BYTES)
    append(c, w.endpoint6, ipv6.WIRE_BYTES)

cdef inline uint32_t add_to_pong(State *s, const Packet *ping, uint8_t *pong,
                                 uint32_t size) noexcept nogil:
    """Adds our proof to the written response to a challenge. Returns the new size."""
    cdef srp.Peer *p = srp.peer_at(&s.peers, srp.endpoint_hash(&s.peers, ping.source), ping.source)
    cdef const state.AccessSettings *settings = s.access.settings
    cdef uint8_t copy[srp.DATAGRAM_MAX]
    cdef uint8_t proof[2][32]
    cdef output.Writer w
    cdef Packet plain
    cdef Context c
    cdef uint32_t i
    # A server responds to anyone: it may not have learnt the challenger's peer ID yet.
    if not s.access.challenges and (s.access.token.size == 0 or not allow_proving(s, p, ping)):
        return size
    plain.data = <uint8_t *>srp.memcpy(copy, pong, size)
    srp.decode(copy, size, &plain.frame)
    output.copy_packet(&w, &plain)
    start_context(&c, ping.message.ping_id, ping.message.requester_peer_id, s.me.peer_id)
    if s.access.challenges or not p.flags & srp.PEER_INDEXED:
        add_destination(&w, &c, ping.source)
    if s.access.challenges:
        output.set_field(&w, srp.NEXT_ID, settings.digest, sizeof(settings.digest))
        for i in range(settings.secrets):
            srp.hmac(settings.secret[i], c.data, c.size, proof[i])
            output.set_field(&w, srp.USR4 if i else srp.USR1, proof[i], 32)
    else:
        srp.hmac(s.access.token.key, c.data, c.size, proof[0])
        output.set_field(&w, srp.USR1, proof[0], 32)
        output.set_field(&w, srp.SIG, s.access.token.claims, s.access.token.size)
    return srp.encode(&w.draft, pong, srp.DATAGRAM_MAX)
