"""Short keep-alives: one small exchange in place of two pings, two pongs and all renewals.

Both datagrams are sync packets with a label in usr1 and the receiver's cookie. They go only to
peers with the trait SHORT_KEEP_ALIVES.

    both        challenge (4), the receiver's last challenge (4), cookie (4), uptime in seconds (4),
                traits (1), wall clock (6)
    request     then all ones to a node or 0 to other peers (4), and the digests of digests.pxd
    response    then the buckets whose members agree (4), and those whose caches agree (4)

A peer that echoes our challenge has proven its endpoint, as it would with a pong. The response
echoes the request's challenge, and the next request echoes the response's challenge. So one
exchange in each interval gives both ends their proof.

A keep-alive only prolongs what pings have set up. Where a peer has restarted, has forgotten us or
sees us at another endpoint, it gets no response, and each further try is a ping.
"""
from libc.stdint cimport int64_t, uint8_t, uint32_t

from srpnode.core cimport counters, output, peers, srp, state
from srpnode.core.access cimport token_check, verdicts, volume
from srpnode.core.cache cimport labels, sync
from srpnode.core.client cimport parting, routes
from srpnode.core.contact cimport digests, traits, validation
from srpnode.core.state cimport Agreement, Packet, Route, State, Watched

cdef enum:
    ECHO_AT = 4
    COOKIE_AT = 8
    UPTIME_AT = 12
    TRAITS_AT = 16
    CLOCK_AT = 17
    COMMON_BYTES = 23
    DIGESTS_AT = COMMON_BYTES + 4
    RESPONSE_BYTES = COMMON_BYTES + 8

cdef enum:
    TO_NODE = 0xffffffff        # the receiver in a request to a bootstrap node

cdef inline bint is_current(State *s, const srp.Peer *p) noexcept nogil:
    """Whether the last proof is recent enough that both ends still know each other."""
    return p.last_proof_us > s.now.us - s.keep_alive_us * 3 // 2

cdef inline bint may_be_sent(State *s, const srp.Peer *p) noexcept nogil:
    """Whether a ping would tell neither end more than a keep-alive."""
    cdef const Route *r
    if not p.traits & traits.SHORT_KEEP_ALIVES \
            or validation.has_unanswered_ping(p) or not is_current(s, p) \
            or not p.flags & srp.PEER_NAMED or not p.flags & srp.PEER_LIVE or sync.may_start(s, p):
        return False
    if p.flags & srp.PEER_INDEXED:
        return s.reflection.ready and p.verdict == verdicts.ADMITTED
    r = routes.find(s, p.id)
    return r == NULL or (routes.direct_peer(s, r) == p and r.misses == 0)

# --- the common part ---

cdef inline uint32_t challenge_for(State *s, const srp.Peer *p, int64_t age) noexcept nogil:
    cdef int64_t epoch = s.now.us // validation.EPOCH_US - age
    return <uint32_t>validation.secret_of(s, p.endpoint, epoch)

cdef inline uint32_t write(State *s, const srp.Peer *p, uint8_t label, uint8_t *body,
                           uint32_t size, uint8_t *out) noexcept nogil:
    """Completes a body, and writes its datagram. Returns the size of that."""
    cdef output.Writer w
    srp.put32(body, challenge_for(s, p, 0))
    srp.put32(body + ECHO_AT, p.challenge)
    srp.put32(body + COOKIE_AT, validation.cookie_for(s, p.endpoint))
    srp.put32(body + UPTIME_AT, <uint32_t>((s.now.us - s.me.started_us) // state.SECOND_US))
    body[TRAITS_AT] = traits.own(s)
    traits.write_clock(s, body + CLOCK_AT)
    output.start(&w, srp.SYNC)
    w.draft.clock = p.cookie
    output.set_field(&w, srp.PACKET_ID, &label, 1)  # an unset one would become a hash of 32 bytes
    output.set_field(&w, srp.USR1, &label, 1)
    output.set_field(&w, srp.MESSAGE, body, size)
    return srp.encode(&w.draft, out, srp.DATAGRAM_MAX)

cdef inline const uint8_t *body_of(const Packet *packet) noexcept nogil:
    return packet.data + packet.frame.field[srp.MESSAGE].at

cdef inline bint accept(State *s, Packet *packet, bint is_whole) noexcept nogil:
    """Whether a keep-alive is whole, authentic and of a peer in good standing (counted if not)."""
    cdef const srp.Peer *p = packet.sender
    volume.exempt_outsider(s, p, packet.size)
    if not is_whole:
        state.drop(s, counters.DROP_SUMMARY)
    elif not validation.check_cookie(s, packet):
        state.drop(s, counters.DROP_FORGED)
    elif token_check.has_expired(s, p) or not validation.is_responsive(s, p) \
            or (p.flags & srp.PEER_NAMED and not p.flags & srp.PEER_LIVE):
        state.drop(s, counters.DROP_STALE)
    else:
        return True
    return False

cdef inline bint has_echo(State *s, const Packet *packet) noexcept nogil:
    cdef uint32_t echo = srp.get32(body_of(packet) + ECHO_AT)
    return echo == challenge_for(s, packet.sender, 0) or echo == challenge_for(s, packet.sender, 1)

cdef inline void note_proof(State *s, const Packet *packet) noexcept nogil:
    cdef srp.Peer *p = packet.sender
    cdef const uint8_t *body = body_of(packet)
    p.last_proof_us = s.now.us
    p.cookie = srp.get32(body + COOKIE_AT)
    p.uptime_s = srp.get32(body + UPTIME_AT)
    traits.take(s, p, body[TRAITS_AT], body + CLOCK_AT)
    token_check.confine(s, p)

# --- requests ---

cdef inline void send(State *s, srp.Peer *p) noexcept nogil:
    cdef uint8_t body[DIGESTS_AT + digests.MAX_BYTES]
    cdef uint8_t *at = output.reserve(s)
    cdef Watched *node = state.find_watched(s, p)
    cdef digests.Digests ours
    cdef uint32_t body_size, size
    if at == NULL:
        return
    digests.start(&ours, challenge_for(s, p, 0))
    if node != NULL:
        digests.add_own_rooms(s, &ours, node)
    else:
        digests.add_shared_rooms(s, &ours, p)
    srp.put32(body + COMMON_BYTES, <uint32_t>TO_NODE if node != NULL else 0)
    body_size = DIGESTS_AT + digests.write(&ours, body + DIGESTS_AT)
    size = write(s, p, labels.KEEP_ALIVE, body, body_size, at)
    if output.send(s, p, at, size, output.URGENT):
        p.last_ping_us = s.now.us

cdef inline Agreement compare_rooms(State *s, const Packet *request) noexcept nogil:
    cdef srp.Peer *p = request.sender
    cdef const uint8_t *body = body_of(request)
    cdef bint is_to_node = srp.get32(body + COMMON_BYTES) != 0
    cdef Agreement same = Agreement(0, 0)
    cdef digests.Digests ours
    if p.flags & srp.PEER_INDEXED or not p.flags & srp.PEER_NAMED:
        return same
    if s.is_client and not is_to_node:
        digests.start(&ours, p.challenge)
        digests.add_shared_rooms(s, &ours, p)
        same = digests.compare(&ours, body + DIGESTS_AT)
        digests.renew_shared_rooms(s, p, same)
    elif s.is_client:
        parting.note_dependant(s, p)
    elif is_to_node:
        same = digests.renew_at_node(s, p, p.challenge, body + DIGESTS_AT)
    return same

cdef inline void on_request(State *s, Packet *packet) noexcept nogil:
    cdef srp.Peer *p = packet.sender
    cdef uint32_t size = packet.frame.field[srp.MESSAGE].len
    cdef uint8_t body[RESPONSE_BYTES]
    cdef uint8_t *at
    cdef Agreement same
    if not accept(s, packet, size >= DIGESTS_AT
                  and digests.is_complete(body_of(packet) + DIGESTS_AT, size - DIGESTS_AT)):
        return
    p.challenge = srp.get32(body_of(packet))
    if not validation.has_unanswered_ping(p) and is_current(s, p) and has_echo(s, packet):
        note_proof(s, packet)
    p.has_pinged = True
    same = compare_rooms(s, packet)
    srp.put32(body + COMMON_BYTES, same.members)
    srp.put32(body + COMMON_BYTES + 4, same.caches)
    at = output.reserve(s)
    if at != NULL:
        s.counter[counters.KEEP_ALIVES] += output.reply(
            s, packet, at, write(s, p, labels.KEPT_ALIVE, body, RESPONSE_BYTES, at))
    if validation.is_silent(s, p) and not p.flags & srp.PEER_INDEXED:
        validation.ask_peer(s, p, True)  # our last ping was lost, and the path is open now

# --- responses ---

cdef inline void note_agreement(State *s, Watched *node, Agreement same) noexcept nogil:
    """Joins and walks that were put off are due as soon as their bucket differs."""
    if node.same.members != same.members:
        state.wake(s, state.JOINS, s.now.us)
    if node.same.caches & ~same.caches:
        state.wake(s, state.CATCH_UP, s.now.us)
    node.same = same
    node.compared_us = s.now.us

cdef inline void on_response(State *s, Packet *packet) noexcept nogil:
    cdef srp.Peer *p = packet.sender
    cdef const uint8_t *body = body_of(packet)
    cdef Route *r = routes.find(s, p.id)
    cdef Watched *node = state.find_watched(s, p)
    cdef Agreement same
    if not accept(s, packet, packet.frame.field[srp.MESSAGE].len >= RESPONSE_BYTES):
        return
    if not has_echo(s, packet):
        state.drop(s, counters.DROP_PONG_UNASKED)
        return
    p.challenge = srp.get32(body)
    note_proof(s, packet)
    peers.adapt_heartbeats(s, p)
    validation.note_answered(s, p)
    same = Agreement(srp.get32(body + COMMON_BYTES), srp.get32(body + COMMON_BYTES + 4))
    if node != NULL:
        digests.count_differences(node, same)
        note_agreement(s, node, same)
    if r != NULL and routes.direct_peer(s, r) == p:
        routes.set_direct(s, r, p)
        digests.renew_shared_rooms(s, p, same)
