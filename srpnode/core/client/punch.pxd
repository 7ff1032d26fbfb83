"""Connects to introduced peers through the NATs in between (draft STATE_3).

    ours \\ theirs     static   easy, knows address   easy, knows port   hard
    static            direct   direct                direct             direct      (they reach us)
    knows address     direct   direct                direct             direct
    knows port        direct   direct                direct             open
    hard              direct   direct                connect            proxy

direct    a few connection pings
open      one byte to each of 1024 random ports of the other side. It opens our NAT for pings from
          these ports
connect   1024 pings from up to 256 sockets to the one port of the other side, the last ones when it
          has opened all its ports. Both meet in 98.35 % of cases
proxy     no attempt: the route stays relayed (paths.pxd), as it does if another strategy has no
          success within two seconds

An introduction makes us send to an address that another peer told us. So each attempt needs an
allowance of datagrams (output.allow_probes). Without one its strategy is proxy.
Each opened port takes an entry in the table of our router, whatever the outcome. So all attempts
together open at most 2048 in any 30 s, and eight may fail in ten minutes. An attempt that these
limits prevent or stop is curbed. It counts as a quarter of a failure, so its peer is introduced
again, but not for ever.
"""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from srpnode.core cimport counters, dedup, ipv6, membership, output, srp, state
from srpnode.core.access cimport rate
from srpnode.core.client cimport routes
from srpnode.core.contact cimport traits, validation
from srpnode.core.control cimport events
from srpnode.core.meeting cimport presence
from srpnode.core.meeting.pairs cimport CONNECT, DIRECT, OPEN, PROXY, strategy_for
from srpnode.core.state cimport Attempt, Packet, Route, State, Subscription

# The states of an attempt, besides the four strategies.
cdef enum:
    FREE = 0
    LISTEN = 5                  # the peer used an opened port: pings keep the port open
    CONFIRM = 6                 # the peer is connected: one more ping names the cluster

cdef enum:
    CONFIRM_US = 500000
    DEADLINE_US = 2048000
    PROVE_US = 300000           # time to validate a peer that used an opened port
    LISTEN_US = 20000000
    FIRST_PORT = 1024
    PORTS = 64512
    PUNCH_DATAGRAMS = 1024
    STEP_US = 1000              # between two datagrams of `open` and `connect`
    BURST = 8                   # most datagrams that a late tick sends together
    ROUND = 256                 # pings, one from each socket
    DIRECT_PINGS = 6
    PUNCHES = 8                 # attempts that may fail, because each sends so many datagrams …
    PUNCHES_US = 600000000      # … in this time
    OPEN_PORTS_MAX = 2048       # a home router has room for a few thousand …
    OPEN_US = 30000000          # … and forgets an unanswered one after this time
    KNOWN_MS = 4000             # further introductions of a peer in this time are ignored
    PORT_OPENER = 1             # the byte that opens a port

cdef inline int strategy_to(const State *s, srp.Endpoint at, uint8_t nat_type) noexcept nogil:
    if srp.is_ipv6(at.addr):
        return DIRECT
    return PROXY if srp.is_ipv6(s.me.address) else strategy_for(s.me.nat_type, nat_type)

cdef inline int64_t direct_at_us(uint32_t sent) noexcept nogil:
    """The time of the next direct ping after `sent` pings, from the start of the attempt."""
    if sent == 1:
        return 200000
    if sent == 2:
        return 500000
    if sent == 3:
        return 1000000
    if sent == 4:
        return 1500000
    return 1900000

cdef inline int64_t round_at_us(uint32_t number) noexcept nogil:
    """The time at which a round of pings from all sockets starts.

    The other side needs 1.03 s to open its ports. Earlier rounds alone would miss an eighth of
    them.
    """
    if number == 1:
        return 320000
    if number == 2:
        return 768000
    return 1344000

# --- introducers ---

cdef inline bint is_configured(const State *s, uint32_t introducer) noexcept nogil:
    cdef const srp.Peer *p = srp.peer_of(&s.peers, introducer)
    return p != NULL and p.flags & srp.PEER_INDEXED

cdef inline srp.Endpoint place_of(srp.Endpoint at, uint8_t nat_type) noexcept nogil:
    """The endpoint of an introduced peer, without its port behind a hard NAT, which changes it."""
    if srp.nat_is_hard(nat_type):
        at.port = 0
    return at

cdef inline uint32_t first_place(State *s, const srp.Peer *introducer) noexcept nogil:
    """Introducers that are not configured may use half of the places, as they can invent peers."""
    return 0 if introducer.flags & srp.PEER_INDEXED else s.punch.capacity // 2

cdef inline void set_introducer(State *s, Route *r, const srp.Peer *introducer, srp.Endpoint at,
                                uint8_t nat_type) noexcept nogil:
    """Makes an introducer the relay of a route. Only a bootstrap node replaces another one."""
    cdef bint is_trusted = introducer.flags & srp.PEER_INDEXED != 0
    if not r.answers_probes and not r.was_direct:
        r.heard_us = s.now.us
    if not is_trusted and (r.is_trusted or srp.peer_of(&s.peers, r.relay) != NULL):
        return
    if not srp.is_same_endpoint(place_of(at, nat_type),
                                place_of(r.candidate[state.PUBLIC], r.nat_type)):
        r.punches = 0
    r.is_trusted = is_trusted
    r.relay = srp.handle_of(&s.peers, introducer)
    r.candidate[state.PUBLIC] = at
    r.nat_type = nat_type

cdef inline int64_t introduced_us(const State *s) noexcept nogil:
    """The time since when an endpoint has its name if a configured peer introduces it now.

    It is negative, so an introduced endpoint has its name longer than any other.
    """
    return s.now.us - (<int64_t>1 << 60)

cdef inline void note_introduced(State *s, srp.Peer *p) noexcept nogil:
    if p.named_us >= 0:
        p.named_us = introduced_us(s)

cdef inline void use_proxy(State *s, const Attempt *a) noexcept nogil:
    """An attempt has failed: tells the application that the peer joined through a relay.

    If another endpoint has the name, only a configured introducer takes it away, and not from an
    endpoint that was introduced before and still answers.
    """
    cdef srp.Peer *holder = srp.peer_named(&s.peers, a.names.peer_id)
    cdef Route *r = routes.find(s, a.names.peer_id)
    if holder != NULL and validation.is_validated(s, holder):
        if not is_configured(s, a.introducer) \
                or (holder.named_us < 0 and holder.last_proof_us >= a.started_us):
            return
        srp.unname_peer(&s.peers, holder)
        srp.set_live(&s.peers, holder, False)
    if r == NULL:
        return
    routes.note_failed_punch(
        s, r, membership.find_subscription(s, a.names.cluster_id, a.names.subcluster_id),
        a.is_curbed)
    s.counter[counters.ATTEMPTS_PROXIED] += 1
    events.tell_joined(s, a.endpoint, a.nat_type, False, &a.names)

# --- the pool of sockets ---

cdef inline uint16_t free_socket(State *s, uint32_t wanted) noexcept nogil:
    """This socket of the pool, or the next one that no peer uses, or SOCKET_MAIN."""
    cdef uint32_t i, at, n = min(s.punch.pool_open, <uint32_t>state.POOL_SOCKETS)
    cdef const srp.Peer *user
    for i in range(n):
        at = (wanted + i) % n
        user = srp.peer_of(&s.peers, s.punch.pool_user[at])
        if user == NULL or user.endpoint.socket != srp.SOCKET_POOL + at:
            return <uint16_t>(srp.SOCKET_POOL + at)
    return srp.SOCKET_MAIN

# --- attempts ---

cdef inline Attempt *find_attempt(State *s, const uint8_t *peer_id) noexcept nogil:
    cdef uint32_t i
    if s.punch.active == 0:
        return NULL
    for i in range(s.punch.capacity):
        if s.punch.attempt[i].strategy != FREE \
                and srp.is_same_id(s.punch.attempt[i].names.peer_id, peer_id):
            return &s.punch.attempt[i]
    return NULL

cdef inline bint is_listening(State *s, const uint8_t *peer_id) noexcept nogil:
    cdef const Attempt *a = find_attempt(s, peer_id)
    return a != NULL and a.strategy == LISTEN

cdef inline srp.Endpoint introduced_at(State *s, const uint8_t *peer_id) noexcept nogil:
    """Where a configured peer has introduced this name last. Its address is 0 if none has."""
    cdef const Attempt *a = find_attempt(s, peer_id)
    cdef const Route *r = routes.find(s, peer_id)
    cdef const srp.Peer *holder = srp.peer_named(&s.peers, peer_id)
    cdef srp.Endpoint nowhere
    if a != NULL and is_configured(s, a.introducer):
        return place_of(a.endpoint, a.nat_type)
    if r != NULL and r.is_trusted and routes.direct_peer(s, r) == NULL:
        return place_of(r.candidate[state.PUBLIC], r.nat_type)
    if holder != NULL and holder.named_us < 0:
        return place_of(holder.endpoint, holder.nat_type)
    srp.memset(&nowhere, 0, sizeof(nowhere))
    return nowhere

cdef inline bint is_at(const srp.Peer *p, srp.Endpoint place) noexcept nogil:
    return srp.is_same_address(&p.endpoint, &place) \
        and (place.port == 0 or p.endpoint.port == place.port)

cdef inline bint is_at_candidate(const srp.Peer *p, const Route *r) noexcept nogil:
    """Whether a peer is at an endpoint that it has advertised through a bootstrap node."""
    return routes.is_candidate(r, state.LOCAL, p.endpoint) \
        or routes.is_candidate(r, state.IPV6, p.endpoint)

cdef inline void end_attempt(State *s, Attempt *a) noexcept nogil:
    a.strategy = FREE
    s.punch.active -= 1

cdef inline void wait_for(State *s, Attempt *a, uint8_t strategy, int64_t next_us,
                          int64_t deadline_us) noexcept nogil:
    """Continues an attempt later with another strategy."""
    a.strategy = strategy
    a.next_us = next_us
    a.deadline_us = deadline_us
    state.wake(s, state.ATTEMPTS, next_us)

cdef inline void ping_from(State *s, Attempt *a, uint16_t socket) noexcept nogil:
    cdef output.Writer w
    cdef srp.Endpoint to = a.endpoint
    to.socket = socket
    if validation.write_greeting(s, &w, to, a.names.cluster_id, a.names.subcluster_id):
        output.probe(s, to, w.data, w.size, &a.allowance)
    a.sent += 1

cdef inline uint32_t count_open_ports(const State *s) noexcept nogil:
    return s.punch.ports if s.now.us - s.punch.opened_us < OPEN_US else 0

cdef inline bint allow_port(State *s, const Attempt *a) noexcept nogil:
    """Whether the next datagram of an attempt may leave. `connect` reuses its first ports."""
    if a.strategy == CONNECT and a.sent >= ROUND:
        return True
    if count_open_ports(s) == OPEN_PORTS_MAX:
        return False
    s.punch.ports = count_open_ports(s) + 1
    s.punch.opened_us = s.now.us
    return True

cdef inline void open_port(State *s, Attempt *a) noexcept nogil:
    """Sends one byte to a port of the other side. It need not arrive: it opens our own NAT."""
    cdef uint8_t *at = output.reserve(s)
    cdef srp.Endpoint to = a.endpoint
    to.port = <uint16_t>(FIRST_PORT + (a.base + <uint64_t>a.sent * a.stride) % PORTS)
    a.sent += 1
    if at != NULL:
        at[0] = PORT_OPENER
        s.counter[counters.PORTS_OPENED] += output.probe(s, to, at, 1, &a.allowance)

cdef inline void send_direct(State *s, Attempt *a) noexcept nogil:
    if a.sent < DIRECT_PINGS:
        ping_from(s, a, srp.SOCKET_MAIN)
    a.next_us = a.started_us + direct_at_us(a.sent) if a.sent < DIRECT_PINGS else a.deadline_us

cdef inline void send_paced(State *s, Attempt *a) noexcept nogil:
    """Sends the datagrams that are due. Small bursts make up for a late tick."""
    cdef int64_t burst = min((s.now.us - a.next_us) // STEP_US + 1, <int64_t>BURST)
    cdef uint16_t socket = srp.SOCKET_MAIN
    a.next_us = s.now.us + STEP_US
    while burst > 0:
        burst -= 1
        if a.sent >= PUNCH_DATAGRAMS:
            a.next_us = a.deadline_us
            return
        if a.strategy == CONNECT:
            socket = free_socket(s, a.sent)
            if socket == srp.SOCKET_MAIN:
                return
        if not allow_port(s, a):
            a.is_curbed = True
            a.next_us = a.deadline_us
            return
        if a.strategy == OPEN:
            open_port(s, a)
            continue
        ping_from(s, a, socket)
        if a.sent % ROUND == 0:
            a.next_us = a.started_us + round_at_us(a.sent // ROUND)
            return

cdef inline void confirm(State *s, Attempt *a) noexcept nogil:
    """Sends a ping that names the cluster, because the other side may know only our pong."""
    cdef srp.Peer *p = srp.peer_named(&s.peers, a.names.peer_id)
    if p != NULL and validation.is_validated(s, p):
        validation.greet(s, p, a.names.cluster_id, a.names.subcluster_id)

cdef inline void keep_port_open(State *s, Attempt *a) noexcept nogil:
    if a.sent == 0:
        use_proxy(s, a)
    a.allowance = 1
    ping_from(s, a, srp.SOCKET_MAIN)
    a.next_us = s.now.us + LISTEN_US

cdef inline void refund(State *s) noexcept nogil:
    """An attempt that has not failed counts as a quarter of one that has."""
    s.punch.punches -= 1000 * <int64_t>PUNCHES_US // PUNCHES * 3 // 4

cdef inline void work_on(State *s, Attempt *a) noexcept nogil:
    """Sends the datagrams of an attempt that are due, or ends it."""
    if s.now.us >= a.deadline_us or (a.strategy == PROXY and s.now.us >= a.next_us):
        if a.strategy == CONFIRM:
            confirm(s, a)
        elif a.strategy != LISTEN:
            use_proxy(s, a)
        if a.is_curbed and (a.strategy == OPEN or a.strategy == CONNECT):
            refund(s)
        end_attempt(s, a)
    elif s.now.us < a.next_us:
        return
    elif a.strategy == DIRECT:
        send_direct(s, a)
    elif a.strategy == LISTEN:
        keep_port_open(s, a)
    elif a.strategy != CONFIRM:
        send_paced(s, a)

cdef inline int64_t work_on_attempts(State *s) noexcept nogil:
    cdef uint32_t i
    cdef int64_t next_us = s.now.us + state.MINUTE_US
    cdef Attempt *a
    if s.punch.active == 0:
        return next_us
    for i in range(s.punch.capacity):
        a = &s.punch.attempt[i]
        if a.strategy != FREE:
            work_on(s, a)
        if a.strategy != FREE:
            next_us = min(next_us, min(a.next_us, a.deadline_us))
    return next_us

# --- introductions ---

cdef inline Subscription *shared_in(State *s, const Packet *intro) noexcept nogil:
    """The subscription that we share with an introduced peer. NULL if either is no member."""
    if presence.read_claim(intro) == presence.STRANGER:
        return NULL
    return membership.subscription_of(s, intro)

cdef inline bint is_elsewhere(State *s, const srp.Peer *p, const Packet *intro) noexcept nogil:
    """Whether a known peer is introduced with another endpoint.

    Behind a hard NAT each destination sees another port, so only the address counts.
    """
    return not is_at_candidate(p, routes.find(s, p.id)) and not is_at(
        p, place_of(place_of(ipv6.named_in(s, intro), intro.message.nat_type), p.nat_type))

cdef inline bint is_valid_intro(State *s, Packet *packet) noexcept nogil:
    """Whether an introduction is complete, recent and names a usable endpoint (counted if not)."""
    cdef srp.Span stamp = packet.frame.field[srp.USR1]
    cdef srp.Message *m = &packet.message
    cdef int64_t sent_ms = srp.read_decimal(packet.data + stamp.at, stamp.len)
    cdef const srp.Peer *known = srp.peer_named(&s.peers, m.requester_peer_id)
    if not s.is_client or s.subscriptions.count == 0 or s.me.address == 0 \
            or membership.is_unwanted(s, packet):
        state.drop(s, counters.DROP_INTRO_IGNORED)
    elif not srp.has(m, output.DESCRIPTION) or packet.cluster == 0:
        state.drop(s, counters.DROP_CLAIM)
    elif packet.frame.hops >= srp.HOPS_MAX \
            or (sent_ms >= 0 and not traits.check_deadline(
                s, packet, <double>sent_ms + state.keep_alives_ms(s, 1))):
        state.drop(s, counters.DROP_INTRO_STALE)
    elif srp.is_same_id(m.requester_peer_id, s.me.peer_id) \
            or (known != NULL and known.flags & srp.PEER_INDEXED):
        state.drop(s, counters.DROP_SELF_NAMED)
    elif not validation.may_be_used(s, ipv6.named_in(s, packet)):
        state.drop(s, counters.DROP_SCOPE)
    else:
        return True
    return False

cdef inline bint remember_intro(State *s, Packet *packet) noexcept nogil:
    """Remembers an introduction. Returns False if it is repeated: several introducers send it.

    It counts as a new one if our endpoint has changed or we have joined its subcluster meanwhile,
    and if a configured peer repeats what another one said.
    """
    cdef uint64_t words[4]
    words[0] = srp.hash(&s.key, packet.message.requester_peer_id, 32)
    words[1] = srp.endpoint_hash(&s.peers, ipv6.named_in(s, packet))
    words[2] = packet.subcluster ^ <uint64_t>s.me.moved_us
    words[3] = (shared_in(s, packet) != NULL) \
        | (packet.sender.flags & srp.PEER_INDEXED) << 1
    words[0] = srp.hash(&s.key, words, sizeof(words))
    return dedup.remember(s, &s.dedup.others, words[0], KNOWN_MS)

cdef inline bint greet_connected(State *s, Packet *packet) noexcept nogil:
    """Greets an introduced peer that is already connected. Returns False if it is not.

    So both sides learn that they share this cluster. Their first ping may have named none.
    A peer that is introduced elsewhere is asked whether it is still at its old place.
    """
    cdef srp.Span c = packet.frame.field[srp.CLUSTER_ID]
    cdef Subscription *own = shared_in(s, packet)
    cdef srp.Peer *known = srp.peer_named(&s.peers, packet.message.requester_peer_id)
    cdef const Route *r = routes.find(s, packet.message.requester_peer_id)
    if known == NULL or not known.flags & srp.PEER_LIVE or not validation.is_validated(s, known):
        return False
    if is_elsewhere(s, known, packet) or known.last_proof_us < s.me.moved_us \
            or (r != NULL and r.direct == 0):
        validation.ask_unless_asked(s, known, True)
        return False
    if packet.sender.flags & srp.PEER_INDEXED:
        note_introduced(s, known)
    membership.note_member(s, known, own)
    validation.greet(s, known, packet.data + c.at, &own.subcluster_id[0] if own != NULL else NULL)
    return True

cdef inline Attempt *new_attempt(State *s, const srp.Peer *introducer) noexcept nogil:
    """A free place, or that of a peer that came through an opened port, or NULL (counted)."""
    cdef uint32_t i
    cdef Attempt *chosen = NULL
    for i in range(first_place(s, introducer), s.punch.capacity):
        if s.punch.attempt[i].strategy == FREE:
            chosen = &s.punch.attempt[i]
            break
        if s.punch.attempt[i].strategy == LISTEN:
            chosen = &s.punch.attempt[i]
    if chosen == NULL:
        state.drop(s, counters.DROP_ATTEMPTS_FULL)
        return NULL
    s.punch.active -= chosen.strategy != FREE
    srp.memset(chosen, 0, sizeof(Attempt))
    return chosen

cdef inline bint allow_punch(State *s, bint trusted) noexcept nogil:
    """Whether one more attempt may use many ports (counted if not)."""
    cdef srp.Rate limit = srp.rate_of(PUNCHES, 1000 * <int64_t>PUNCHES_US)
    if trusted and count_open_ports(s) < OPEN_PORTS_MAX \
            and rate.take(s, &s.punch.punches, &limit, 1, rate.ALL):
        return True
    state.drop(s, counters.DROP_PROBE_BUDGET)
    return False

cdef inline void choose_strategy(State *s, Attempt *a, bint trusted) noexcept nogil:
    """Chooses a strategy by both NAT types, and by the allowance for this address."""
    cdef int strategy = strategy_to(s, a.endpoint, a.nat_type)
    if strategy == DIRECT:
        a.allowance = output.allow_probes(s, a.endpoint.addr, DIRECT_PINGS, trusted)
    elif strategy != PROXY and allow_punch(s, trusted):
        a.allowance = output.allow_probes(s, a.endpoint.addr, PUNCH_DATAGRAMS, trusted)
    elif strategy != PROXY:
        a.is_curbed = trusted
    a.strategy = <uint8_t>strategy if a.allowance != 0 else PROXY
    if a.strategy == CONNECT:
        s.punch.pool_wanted = True

cdef inline void name_attempt(State *s, Attempt *a, Packet *packet) noexcept nogil:
    cdef srp.Span c = packet.frame.field[srp.CLUSTER_ID]
    cdef const Subscription *own = shared_in(s, packet)
    srp.copy_id(a.names.peer_id, packet.message.requester_peer_id)
    srp.pad_id(a.names.cluster_id, packet.data + c.at, c.len)
    if own != NULL:
        srp.copy_id(a.names.subcluster_id, own.subcluster_id)

cdef inline void begin_attempt(State *s, Attempt *a, Packet *packet) noexcept nogil:
    name_attempt(s, a, packet)
    a.nat_type = packet.message.nat_type
    a.endpoint = ipv6.named_in(s, packet)
    a.introducer = srp.handle_of(&s.peers, packet.sender)
    a.started_us = s.now.us
    a.next_us = s.now.us
    a.deadline_us = s.now.us + DEADLINE_US
    choose_strategy(s, a, packet.sender.flags & srp.PEER_INDEXED)
    if a.strategy == PROXY and srp.peer_named(&s.peers, a.names.peer_id) != NULL:
        a.next_us = a.deadline_us  # perhaps it answers at its old place
    # Every port once: a step that shares no factor with 64512 = 2^10 * 3^2 * 7.
    a.base = state.draw_below(s, PORTS)
    a.stride = 2 * state.draw_below(s, PORTS // 2) + 1
    while a.stride % 3 == 0 or a.stride % 7 == 0:
        a.stride += 2
    s.punch.active += 1
    s.counter[counters.ATTEMPTS] += 1
    work_on(s, a)
    if a.strategy != FREE:
        state.wake(s, state.ATTEMPTS, min(a.next_us, a.deadline_us))

cdef inline bint is_better(State *s, const Packet *packet, const Attempt *a) noexcept nogil:
    """Whether a configured peer repeats an introduction that another peer has sent."""
    return packet.sender.flags & srp.PEER_INDEXED and not is_configured(s, a.introducer)

cdef inline bint accept_intro(State *s, Packet *packet) noexcept nogil:
    """Whether an introduction is authentic, valid and new (counted if not)."""
    if not validation.require_cookie(s, packet) or not is_valid_intro(s, packet):
        return False
    if not remember_intro(s, packet):
        state.drop(s, counters.DROP_INTRO_KNOWN)
        return False
    return True

cdef inline void connect(State *s, Packet *packet) noexcept nogil:
    """Starts an attempt to reach an introduced peer directly."""
    cdef Attempt *a
    if greet_connected(s, packet):
        return
    a = find_attempt(s, packet.message.requester_peer_id)
    if a != NULL:
        if not is_better(s, packet, a):
            if membership.find_subscription(s, a.names.cluster_id, a.names.subcluster_id) == NULL:
                name_attempt(s, a, packet)
            state.drop(s, counters.DROP_INTRO_KNOWN)
            return
        end_attempt(s, a)
    a = new_attempt(s, packet.sender)
    if a != NULL:
        begin_attempt(s, a, packet)

# --- success ---

cdef inline void use_opened_port(State *s, Packet *packet) noexcept nogil:
    """An unvalidated ping may come from a peer for which we opened ports.

    If so, its validation usually follows. But a reference peer behind a hard NAT answers from
    another port than it pings from, so it cannot be validated. Then the introducer forwards our
    streams, and pings keep the port open.
    """
    cdef Attempt *a = find_attempt(s, packet.message.requester_peer_id)
    if a != NULL and a.strategy == OPEN and a.endpoint.addr == packet.source.addr:
        a.endpoint.port = packet.source.port
        a.sent = 0
        wait_for(s, a, LISTEN, s.now.us + PROVE_US, s.now.us + 4 * s.keep_alive_us)

cdef inline void note_reached(State *s, srp.Peer *p) noexcept nogil:
    """A peer is connected directly: ends the attempt to reach it."""
    cdef Attempt *a
    if not s.is_client or not p.flags & srp.PEER_NAMED:
        return
    if is_at(p, introduced_at(s, p.id)):
        note_introduced(s, p)
    if p.endpoint.socket >= srp.SOCKET_POOL:
        s.punch.pool_user[p.endpoint.socket - srp.SOCKET_POOL] = srp.handle_of(&s.peers, p)
    a = find_attempt(s, p.id)
    if a == NULL or a.strategy == CONFIRM or not (is_at(p, place_of(a.endpoint, a.nat_type))
                                                  or is_at_candidate(p, routes.find(s, p.id))):
        return
    s.counter[counters.ATTEMPTS_DIRECT] += 1
    if a.strategy == OPEN or a.strategy == CONNECT or a.strategy == LISTEN:
        refund(s)
    validation.greet(s, p, a.names.cluster_id, a.names.subcluster_id)
    membership.note_member(
        s, p, membership.find_subscription(s, a.names.cluster_id, a.names.subcluster_id))
    wait_for(s, a, CONFIRM, s.now.us + CONFIRM_US, s.now.us + CONFIRM_US)
