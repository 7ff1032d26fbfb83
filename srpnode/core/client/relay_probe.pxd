"""Probes that test a relayed path end to end. Their answers carry further candidate paths.

Both are streams without a cluster and with "srp/path" in usr1. Every relay forwards them, and peers
that do not know them ignore them.

    probe     1, token (8 bytes)
    answer    2, the token, the largest datagram between its sender and the relay (u16, 0: unknown),
              then candidates: a length, and an IPv4 (6 bytes) or IPv6 endpoint (18 bytes)

Candidates pass only through bootstrap nodes. Local addresses go only to a peer that has our public
address, and count only inside one of our subnets: customers of a carrier share an address, too.
"""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from srpnode.core cimport counters, ipv6, output, srp, state
from srpnode.core.client cimport routes
from srpnode.core.contact cimport validation
from srpnode.core.state cimport Interfaces, Packet, Route, State

cdef enum:
    PROBE = 1
    ANSWER = 2
    LABEL_BYTES = 8
    TOKEN_BYTES = 8
    PROBE_BYTES = 1 + TOKEN_BYTES
    ANSWER_BYTES = PROBE_BYTES + 2  # without candidates
    IPV4_BYTES = 6
    ANSWER_MAX = ANSWER_BYTES + state.SUBNETS * (1 + IPV4_BYTES) + 1 + ipv6.WIRE_BYTES

cdef inline const uint8_t *label() noexcept nogil:
    return <const uint8_t *>b"srp/path"

cdef inline const uint8_t *body_of(const Packet *packet) noexcept nogil:
    return packet.data + packet.frame.field[srp.MESSAGE].at

cdef inline bint has_label(const Packet *stream) noexcept nogil:
    cdef srp.Span name = stream.frame.field[srp.USR1]
    return name.len == LABEL_BYTES and srp.memcmp(stream.data + name.at, label(), LABEL_BYTES) == 0

cdef inline bint is_probe(const Packet *packet) noexcept nogil:
    return packet.frame.field[srp.MESSAGE].len >= PROBE_BYTES and body_of(packet)[0] == PROBE

cdef inline uint64_t token_for(State *s, const Route *r, const srp.Peer *relay,
                               int64_t age) noexcept nogil:
    cdef uint64_t words[5]
    srp.memcpy(words, r.id, 32)
    words[4] = validation.secret_of(s, relay.endpoint, s.now.us // validation.EPOCH_US - age)
    return srp.mac(&s.me.secret, words, sizeof(words))

cdef inline bint is_answer(State *s, const Packet *packet, const Route *r) noexcept nogil:
    """Whether a packet answers a recent probe to this peer through the packet's sender."""
    cdef uint64_t token
    if packet.frame.field[srp.MESSAGE].len < ANSWER_BYTES or body_of(packet)[0] != ANSWER:
        return False
    srp.memcpy(&token, body_of(packet) + 1, TOKEN_BYTES)
    return token == token_for(s, r, packet.sender, 0) or token == token_for(s, r, packet.sender, 1)

cdef inline bint write(State *s, output.Writer *w, const uint8_t *to, const uint8_t *body,
                       uint32_t size) noexcept nogil:
    output.start(w, srp.STREAM)
    output.set_new_id(s, w)
    output.set_field(w, srp.USR1, label(), LABEL_BYTES)
    output.set_field(w, srp.USR3, to, 32)
    output.set_field(w, srp.USR4, s.me.peer_id, 32)
    output.set_field(w, srp.MESSAGE, body, size)
    w.data = output.reserve(s)
    w.size = srp.encode(&w.draft, w.data, srp.DATAGRAM_MAX) if w.data != NULL else 0
    return w.size != 0

cdef inline void send(State *s, const Route *r, srp.Peer *relay) noexcept nogil:
    """relay: the peer itself tests the direct path (stream_check.pxd)"""
    cdef output.Writer w
    cdef uint8_t body[PROBE_BYTES]
    cdef uint64_t token = token_for(s, r, relay, 0)
    body[0] = PROBE
    srp.memcpy(body + 1, &token, TOKEN_BYTES)
    if write(s, &w, r.id, body, PROBE_BYTES) \
            and output.send(s, relay, w.data, w.size, output.URGENT):
        s.counter[counters.RELAY_PROBES] += not srp.is_named(relay, r.id)

# --- candidates ---

cdef inline void put16(uint8_t *at, uint16_t value) noexcept nogil:
    at[0] = <uint8_t>(value >> 8)
    at[1] = <uint8_t>value

cdef inline uint16_t get16(const uint8_t *at) noexcept nogil:
    return <uint16_t>(at[0] << 8 | at[1])

cdef inline bint is_neighbour(const State *s, const Route *r) noexcept nogil:
    """Whether a peer may be in one of our subnets."""
    return s.interfaces.subnets != 0 and r.is_trusted \
        and r.candidate[state.PUBLIC].addr == s.me.address

cdef inline bint is_on_link(State *s, srp.Endpoint at) noexcept nogil:
    """Whether an endpoint is that of another program in one of our private subnets."""
    cdef const Interfaces *own = &s.interfaces
    cdef uint32_t i, host
    if srp.scope_of(at.addr) != srp.SCOPE_PRIVATE or not validation.is_port_allowed(s, at.port):
        return False
    for i in range(own.subnets):
        if (at.addr ^ own.addr[i]) & own.mask[i] == 0:
            host = at.addr & ~own.mask[i]
            return at.port != own.port if at.addr == own.addr[i] else 0 < host < ~own.mask[i]
    return False

cdef inline uint32_t write_candidates(State *s, const Route *r, uint8_t *out) noexcept nogil:
    cdef uint32_t i, size = 0
    if is_neighbour(s, r):
        for i in range(s.interfaces.subnets):
            out[size] = IPV4_BYTES
            srp.put32(out + size + 1, s.interfaces.addr[i])
            put16(out + size + 5, s.interfaces.port)
            size += 1 + IPV4_BYTES
    if s.interfaces.ipv6.addr != 0:
        out[size] = ipv6.WIRE_BYTES
        ipv6.write(s.interfaces.ipv6, out + size + 1)
        size += 1 + ipv6.WIRE_BYTES
    return size

cdef inline void answer(State *s, Packet *probe, const Route *r) noexcept nogil:
    """r: the route to the peer that the probe names as its sender, or NULL"""
    cdef output.Writer w
    cdef uint8_t body[ANSWER_MAX]
    cdef uint32_t size = ANSWER_BYTES
    srp.memcpy(body, body_of(probe), PROBE_BYTES)
    body[0] = ANSWER
    put16(body + PROBE_BYTES, probe.sender.max_datagram)
    if r != NULL and routes.has_any(&r.shared) and probe.sender.flags & srp.PEER_INDEXED:
        size += write_candidates(s, r, body + size)
    if write(s, &w, probe.data + probe.frame.field[srp.USR4].at, body, size):
        output.reply(s, probe, w.data, w.size)

cdef inline uint16_t max_datagram_of(const Packet *answer) noexcept nogil:
    return get16(body_of(answer) + PROBE_BYTES)

cdef inline bint read_candidate(State *s, const Packet *answer, uint32_t kind,
                                srp.Endpoint *found) noexcept nogil:
    """Finds the first usable candidate of a kind, LOCAL or IPV6."""
    cdef const uint8_t *body = body_of(answer)
    cdef uint32_t at = ANSWER_BYTES
    cdef uint32_t end = answer.frame.field[srp.MESSAGE].len
    while at < end and at + body[at] < end:
        if kind == state.LOCAL and body[at] == IPV4_BYTES:
            found[0] = srp.ipv4_endpoint(srp.get32(body + at + 1), get16(body + at + 5))
            if is_on_link(s, found[0]):
                return True
        elif kind == state.IPV6 and body[at] == ipv6.WIRE_BYTES:
            if ipv6.read(s, body + at + 1, found) and validation.may_be_used(s, found[0]):
                return True
        at += 1 + body[at]
    return False
