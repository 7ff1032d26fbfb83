"""Discovers the type of our NAT with the help of two peers outside (draft STATE_0, STATE_2).

    SEARCH   pings the configured peers, more and more rarely, until two have answered: these are
             the reflectors
    PROBE    pings the first reflector from our probe socket, whose outside port the pong tells
    ASK      pings both from the main socket, and tells them that port. Each sends a pong to the
             main socket, and another one (a knock) from its own probe socket to ours
    SECOND   waits up to 512 ms for the pong of the other reflector
    WAIT     waits up to 512 ms for the knocks. Halfway it asks for missing ones again

If both see the same outside port, the mapping does not depend on the destination. The knocks show
what the firewall checks:

    no knock arrived             address and port
    only that of the first       the address: our probe socket has sent to this one before
    both                         nothing

If both reflectors have one address, the last two cases look the same. The timeouts are those of the
reference peer.

A client, or an identity with siblings, that finds no second reflector within five seconds asks the
first in both roles. That shows its endpoint, but neither a symmetric nor an open NAT. So such a
result never replaces that of two reflectors. As soon as two bootstrap nodes answer, they replace
any result that was not theirs.
"""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from srpnode.core cimport counters, ipv6, output, srp, state
from srpnode.core.client cimport routes, subscriptions
from srpnode.core.contact cimport validation
from srpnode.core.control cimport events
from srpnode.core.state cimport Packet, Reflection, State

cdef enum:
    IDLE = 0
    SEARCH = 1
    PROBE = 2
    ASK = 3
    SECOND = 4
    WAIT = 5

cdef enum:
    PROBE_US = 1024000
    ASK_US = 2048000
    SECOND_ANSWER_US = 512000
    WAIT_US = 512000
    RETRY_US = 256000
    RETRIES = 16
    GATHER_US = 100000          # for further nodes, so that the reflectors have two addresses
    PATIENCE_US = 5000000       # for a second reflector; long enough for a lossy link
    PROBED_S = 300              # our NAT may let in answers to the probe socket for that time
    LOOK = 64                   # peers looked at for a reflector, and peers that are told our type
    AGAIN_US = 10000000         # between two checks whether anybody is still heard
    FIRST = 1                   # bits of answers and knocks
    OTHER = 2
    BOTH = 3

cdef inline void restart(State *s) noexcept nogil:
    """Starts a discovery. A running one is void, because its answers may be stale."""
    if s.reflection.wanted:
        s.reflection.stage = SEARCH
        s.reflection.retries = 0
        s.reflection.settle_us = 0
        s.reflection.due_us = s.now.us
        state.wake(s, state.REFLECT, s.now.us)

cdef inline void enter(State *s, uint8_t stage, int64_t timeout_us) noexcept nogil:
    s.reflection.stage = stage
    s.reflection.due_us = s.now.us + timeout_us
    state.wake(s, state.REFLECT, s.reflection.due_us)

cdef inline bint is_result_of_nodes(State *s) noexcept nogil:
    """Other peers may not knock, as Node.js does not, and so hide that our NAT is open."""
    cdef const srp.Peer *p
    cdef int i
    for i in range(2):
        p = srp.peer_of(&s.peers, s.reflection.reflector[i])
        if p == NULL or not p.flags & srp.PEER_INDEXED:
            return False
    return s.reflection.is_compared

cdef inline bint may_settle(const State *s) noexcept nogil:
    """Whether one reflector may serve in both roles. A sibling cannot be the second one."""
    return s.is_client or s.selection.siblings.count != 0

cdef inline void hurry(State *s) noexcept nogil:
    """A node has answered: a search that has backed off goes on, or a stopgap is replaced."""
    cdef const Reflection *r = &s.reflection
    if s.bootstrap.up < 2:
        return
    if r.stage == SEARCH:
        enter(s, SEARCH, min(r.due_us - s.now.us, <int64_t>GATHER_US))
    elif may_settle(s) and r.stage == IDLE and r.ready and not r.is_assigned \
            and not is_result_of_nodes(s):
        restart(s)

cdef inline void assume_nat_type(State *s) noexcept nogil:
    """A connection ping needs a NAT type. Nobody chooses a peer of this type as a reflector."""
    if not srp.nat_is_valid(s.me.nat_type):
        s.me.nat_type = srp.NAT_INDEPENDENT | srp.NAT_KNOWN_PORT

cdef inline void search_again(State *s) noexcept nogil:
    s.reflection.retries = s.reflection.retries + 1 if s.reflection.retries < RETRIES else 1
    enter(s, SEARCH, s.reflection.retries * RETRY_US)

# --- reflectors ---

cdef inline bint is_usable(State *s, const srp.Peer *p) noexcept nogil:
    return validation.is_responsive(s, p) and p.flags & srp.PEER_NAMED \
        and not routes.is_local(s, p) and not p.is_sibling \
        and (p.flags & srp.PEER_INDEXED
             or (srp.nat_lets_address_in(p.nat_type) and not srp.nat_is_hard(p.nat_type)))

cdef inline bint was_probed(State *s, const srp.Peer *p) noexcept nogil:
    return p.probed != 0 and <uint16_t>(<uint16_t>(s.now.s + 1) - p.probed) < PROBED_S

cdef inline srp.Peer *candidate(State *s, uint32_t i) noexcept nogil:
    """The i-th peer of a list of all indexed and then all connected peers. NULL at its end."""
    if i < s.peers.indexed_count:
        return &s.peers.peer[s.peers.indexed[i]]
    i -= s.peers.indexed_count
    return &s.peers.peer[s.peers.live[i]] if i < s.peers.live_count else NULL

cdef inline srp.Peer *choose_first(State *s, uint32_t from_, uint32_t n) noexcept nogil:
    """Chooses a usable peer, if possible one that our probe socket has sent to before."""
    cdef srp.Peer *chosen = NULL
    cdef srp.Peer *p
    cdef uint32_t i
    for i in range(n):
        p = candidate(s, (from_ + i) % n)
        if is_usable(s, p) and (chosen == NULL or was_probed(s, p)):
            chosen = p
            if was_probed(s, p):
                break
    return chosen

cdef inline srp.Peer *choose_second(State *s, uint32_t from_, uint32_t n,
                                    const srp.Peer *first) noexcept nogil:
    """Chooses another peer, if possible with another address, that our probe socket never used."""
    cdef srp.Peer *chosen = NULL
    cdef srp.Peer *p
    cdef int rank, best = -1
    cdef uint32_t i
    for i in range(n):
        p = candidate(s, (from_ + i) % n)
        if p == first or not is_usable(s, p):
            continue
        rank = (0 if was_probed(s, p) else 2) + (p.endpoint.addr != first.endpoint.addr)
        if srp.is_ipv6(p.endpoint.addr) == srp.is_ipv6(first.endpoint.addr):
            rank += 4  # mappings of different families cannot be compared
        if rank > best:
            best = rank
            chosen = p
    return chosen

cdef inline srp.Peer *choose_reflectors(State *s, uint32_t candidates) noexcept nogil:
    """Chooses two reflectors among the first candidates. Returns the first, or NULL."""
    cdef uint32_t n = min(candidates, <uint32_t>LOOK)
    cdef uint32_t from_ = state.draw_below(s, n)
    cdef srp.Peer *first = choose_first(s, from_, n)
    cdef srp.Peer *second = choose_second(s, from_, n, first) if first != NULL else NULL
    if second == NULL:
        return NULL
    s.reflection.reflector[0] = srp.handle_of(&s.peers, first)
    s.reflection.reflector[1] = srp.handle_of(&s.peers, second)
    return first

cdef inline srp.Peer *settle_for_one(State *s) noexcept nogil:
    """Chooses one reflector for both roles, once we have waited for a second. Else returns NULL."""
    cdef Reflection *r = &s.reflection
    cdef uint32_t n = min(s.peers.indexed_count + s.peers.live_count, <uint32_t>LOOK)
    cdef srp.Peer *p = choose_first(s, 0, n) if may_settle(s) and not r.is_compared else NULL
    if p == NULL:
        r.settle_us = 0
        return NULL
    if r.settle_us == 0:
        r.settle_us = s.now.us + PATIENCE_US
        r.retries = 0  # the second gets several pings in that time
    if s.now.us < r.settle_us:
        return NULL
    r.reflector[0] = srp.handle_of(&s.peers, p)
    r.reflector[1] = r.reflector[0]
    return p

cdef inline bint has_one_reflector(const Reflection *r) noexcept nogil:
    return r.reflector[0] == r.reflector[1]

# --- asking ---

cdef inline void draw_id(State *s) noexcept nogil:
    """Draws a reflectionId with a secret key, so that only the reflectors can answer."""
    cdef uint64_t value = state.draw(s)
    value = srp.mac(&s.me.secret, &value, sizeof(value))
    srp.write_hex(<const uint8_t *>&value, 6, s.reflection.id)
    s.reflection.id[12] = 0

cdef inline void ask(State *s, uint32_t which, bint is_probe) noexcept nogil:
    """Pings a reflector.

    is_probe: from the probe socket, for one answer. Otherwise from the main socket, for two.
    """
    cdef output.Writer w
    cdef srp.Peer *p = srp.peer_of(&s.peers, s.reflection.reflector[which])
    if p == NULL:
        return
    validation.start_ping(s, &w, srp.IS_REFLECTION | (srp.IS_PROBE if is_probe else 0))
    w.message.has |= srp.REFLECTION_ID
    srp.memcpy(w.message.reflection_id, s.reflection.id, 13)
    if not is_probe:
        # The summary makes the ping longer, because both answers together may have three times its
        # size.
        w.message.has |= srp.PROBE_EXTERNAL_PORT
        w.message.probe_external_port = s.reflection.probe_port
        output.set_summary(s, &w)
    if output.write(s, &w):
        if is_probe:
            output.send_from_probe(s, p, w.data, w.size)
        else:
            output.send(s, p, w.data, w.size, output.URGENT)

cdef inline void ask_both(State *s) noexcept nogil:
    draw_id(s)
    s.reflection.answers = 0
    s.reflection.knocks = 0
    s.reflection.dependent = False
    enter(s, ASK, ASK_US)
    ask(s, 0, False)
    ask(s, 1, False)

cdef inline void ask_nodes(State *s) noexcept nogil:
    cdef srp.Peer *p
    cdef uint32_t i
    for i in range(s.bootstrap.count):
        p = s.bootstrap.node[i].peer
        if not validation.is_validated(s, p):
            validation.ask_peer(s, p, True)
    search_again(s)

cdef inline void search(State *s) noexcept nogil:
    """Starts with two reflectors, or pings configured peers that have not answered yet.

    Reflectors could lie about our address. So other peers are asked only if fewer than two
    configured ones answer.
    """
    cdef srp.Peer *p = choose_reflectors(s, s.peers.indexed_count)
    if p == NULL:
        p = choose_reflectors(s, s.peers.indexed_count + s.peers.live_count)
    if p == NULL:
        p = settle_for_one(s)
    if p != NULL:
        s.counter[counters.REFLECTIONS] += 1
        draw_id(s)
        p.probed = <uint16_t>max(<uint16_t>(s.now.s + 1), <uint16_t>1)
        enter(s, PROBE, PROBE_US)
        ask(s, 0, True)
    else:
        ask_nodes(s)

# --- the result ---

cdef inline uint8_t nat_type(const Reflection *r) noexcept nogil:
    cdef uint8_t mapping = srp.NAT_DEPENDENT if r.dependent else srp.NAT_INDEPENDENT
    if r.knocks == BOTH:
        return mapping | srp.NAT_ANY
    return mapping | (srp.NAT_KNOWN_ADDRESS if r.knocks != 0 else srp.NAT_KNOWN_PORT)

cdef inline void finish(State *s) noexcept nogil:
    """Takes over the result, tells it to peers and to the application, and joins again."""
    cdef srp.Endpoint seen = s.reflection.seen[0 if s.reflection.answers & FIRST else 1]
    cdef srp.Peer *p
    cdef uint32_t i
    if s.me.address != 0 and not srp.is_same_endpoint(ipv6.own(s), seen):
        s.me.moved_us = s.now.us  # earlier validations do not hold for our new endpoint
    s.me.nat_type = nat_type(&s.reflection)
    s.me.address = seen.addr
    srp.memcpy(s.me.address6, seen.addr6, 16)
    s.me.port = seen.port
    s.reflection.ready = True
    s.reflection.is_compared = not has_one_reflector(&s.reflection)
    s.heartbeat.heard_us = s.now.us
    enter(s, IDLE, AGAIN_US)
    state.wake(s, state.BOOTSTRAP, s.now.us)
    for i in range(LOOK):
        p = candidate(s, i)
        if p == NULL:
            break
        validation.greet(s, p, NULL, NULL)
    events.tell_ready(s)
    subscriptions.join_again(s)

cdef inline void assign(State *s, srp.Endpoint own) noexcept nogil:
    """Uses our endpoint at a gateway from the next discovery on. Port 0 undoes that."""
    s.reflection.is_assigned = own.port != 0
    s.reflection.seen[0] = own
    s.reflection.seen[1] = own

cdef inline void confirm_assigned(State *s) noexcept nogil:
    """Finishes once a node answers. A gateway acts as an address-restricted NAT."""
    cdef srp.Peer *p = choose_first(s, 0, s.peers.indexed_count)
    if p == NULL:
        ask_nodes(s)
        return
    s.reflection.reflector[0] = srp.handle_of(&s.peers, p)
    s.reflection.reflector[1] = s.reflection.reflector[0]
    s.reflection.answers = FIRST
    s.reflection.knocks = FIRST
    s.reflection.dependent = False
    finish(s)

cdef inline void wait_for_knocks(State *s) noexcept nogil:
    """Asks again for missing knocks, and finishes the second time."""
    if s.reflection.again or s.reflection.knocks == BOTH:
        finish(s)
        return
    s.reflection.again = True
    enter(s, WAIT, WAIT_US // 2)
    if not s.reflection.knocks & FIRST:
        ask(s, 0, False)
    if not s.reflection.knocks & OTHER:
        ask(s, 1, False)

cdef inline int64_t work_on_reflection(State *s) noexcept nogil:
    """Moves on when a timeout has passed; looks now and then whether anybody is still heard."""
    if not s.reflection.wanted:
        return s.now.us + state.MINUTE_US
    if s.now.us < s.reflection.due_us:
        return s.reflection.due_us
    if s.reflection.stage == IDLE:
        s.reflection.due_us = s.now.us + min(<int64_t>AGAIN_US, s.keep_alive_us)
        if not s.reflection.ready or s.now.us - s.heartbeat.heard_us > s.keep_alive_us * 3 // 2:
            restart(s)
    elif s.reflection.is_assigned:
        confirm_assigned(s)
    elif s.reflection.stage == SEARCH:
        search(s)
    elif s.reflection.stage == WAIT:
        wait_for_knocks(s)
    else:
        s.counter[counters.REFLECTIONS_FAILED] += 1
        search_again(s)
    return s.reflection.due_us

# --- answers ---

cdef inline uint8_t responder(State *s, const srp.Message *message) noexcept nogil:
    """The bit of the reflector that a pong is from; 0: neither."""
    cdef srp.Peer *p
    cdef int i
    for i in range(2):
        p = srp.peer_of(&s.peers, s.reflection.reflector[i])
        if p != NULL and srp.is_same_id(message.responder_peer_id, p.id):
            return <uint8_t>(1 << i)
    return 0

cdef inline bint is_ours(State *s, const srp.Message *message) noexcept nogil:
    return srp.has(message, srp.REFLECTION_ID) \
        and srp.memcmp(message.reflection_id, s.reflection.id, 13) == 0

cdef inline bint note_mapping(State *s, srp.Peer *p, const Packet *pong) noexcept nogil:
    """Notes where a peer sees us. Returns whether it saw us elsewhere before.

    Each peer is compared with itself, because a symmetric NAT shows each another endpoint.
    """
    cdef uint32_t before = p.mapping
    if pong.source.socket == srp.SOCKET_MAIN and srp.has(&pong.message, srp.PORT | srp.ADDRESS):
        p.mapping = <uint32_t>srp.endpoint_hash(&s.peers, ipv6.named_in(s, pong)) | 1
    return before != 0 and before != p.mapping

cdef inline bint take_pong(State *s, const Packet *packet) noexcept nogil:
    """A pong at the main socket; True when it belongs to the discovery."""
    cdef Reflection *r = &s.reflection
    cdef uint8_t who
    cdef const srp.Message *message = &packet.message
    if not r.wanted or not srp.has(message, srp.REFLECTION_ID):
        return False
    who = responder(s, message)
    if r.stage < ASK or not is_ours(s, message) or not srp.has(message, srp.PORT | srp.ADDRESS) \
            or who == 0 or r.answers & who:
        return True
    r.seen[0 if who == FIRST else 1] = ipv6.named_in(s, packet)
    note_mapping(s, srp.peer_of(&s.peers, r.reflector[0 if who == FIRST else 1]), packet)
    r.answers |= who
    if has_one_reflector(r):
        r.seen[1] = r.seen[0]
        r.answers = BOTH
    if r.answers != BOTH:
        enter(s, SECOND, SECOND_ANSWER_US)
        return True
    r.dependent = not srp.is_same_endpoint(r.seen[0], r.seen[1])
    r.again = False
    enter(s, WAIT, 0 if r.knocks == BOTH else WAIT_US // 2)
    return True

cdef inline void take_probe_pong(State *s, const srp.Message *message) noexcept nogil:
    """Handles a pong at the probe socket: the first tells its outside port, others are knocks."""
    if not is_ours(s, message):
        return
    if s.reflection.stage == PROBE and srp.has(message, srp.PORT):
        s.reflection.probe_port = message.port
        ask_both(s)
    elif s.reflection.stage >= ASK:
        s.reflection.knocks |= responder(s, message)
        if s.reflection.stage == WAIT and s.reflection.knocks == BOTH:
            enter(s, WAIT, 0)
