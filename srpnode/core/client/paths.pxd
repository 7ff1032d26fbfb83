"""The path manager: chooses how streams reach each peer, and decides when a peer has left.

A route has direct candidates (a local, a public and an IPv6 endpoint, and the last one that worked)
and relays (its introducer and the bootstrap nodes). Pings test direct paths. Relay probes test
relayed paths end to end.

                             a direct candidate answers
    introduction -> RELAYED ----------------------------> DIRECT <- the peer connects to us
                     |   ^  <----------------------------   |
                     |   |   3 misses, and a relay answers  |
                     |   '-- 1 miss: another relay answers  |
                     '------------------> LEFT <------------'
                           silence for 4/3 keep-alives

                            in use (a stream within 3 s)    idle
    probe the current path  1 s after its last answer       after a keep-alive of silence
    repeat after a miss     two round trips, >= 250 ms      a 15th of a keep-alive
    ping direct candidates  every 5 s                       with the heartbeat's interval

From the first miss on, the relays are probed too. Both ends of a relayed route ping the direct
candidates, which keeps both NATs open until the path returns. A network change, however it was
noticed, counts as a miss on every route. parting.pxd ends the routes that have no shared room.
A direct path that answers pings but carries no streams is left as well (stream_check.pxd).
Acknowledged traffic of a session puts off the probes of a path in use (confirmation.pxd).
A relayed handshake in a whole room is no use: all members would probe a slow newcomer at once.

Reference peers answer no relay probes. For them a relay counts as working while
it answers pings, and introductions and streams are the signs of life.
"""
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from srpnode.core cimport counters, ipv6, membership, output, peers, srp, state
from srpnode.core.client cimport confirmation, parting, punch, rebinding, relay_probe, routes
from srpnode.core.client cimport stream_check, subscriptions
from srpnode.core.contact cimport bootstrap, mtu, reflection, validation
from srpnode.core.control cimport events
from srpnode.core.meeting cimport pairs, presence
from srpnode.core.state cimport Names, Packet, Route, State, Subscription

cdef enum:
    IN_USE_US = 3000000
    PROBE_US = 1000000
    DOWN_MISSES = 3
    FAST_MISSES = 12            # later probes of a path in use follow after PROBE_US
    IDLE_RETRIES = 15           # in a keep-alive
    RELAYS_AT_ONCE = 4
    RETRY_DIRECT_US = 5000000
    OPENINGS = 3                # tries of a new route's relay probe, and of a new candidate's ping
    OPENING_US = 300000         # before each of them; most punches succeed sooner
    LEAST_FAILING_US = 3000000  # of probing before a peer is given up
    UNPROBED_KEEP_ALIVES = 16
    RENEW_KEEP_ALIVES = 5       # three renewals before a membership expires
    SESSION_LABEL_BYTES = 16    # in place of the subcluster ID of a session's frame
    HELLO = 1                   # the first byte of its handshake
    ASLEEP_US = 5000000         # a timer this late means that the machine was suspended

cdef inline bint is_in_use(const State *s, const Route *r) noexcept nogil:
    return s.now.us - r.used_us < IN_USE_US

cdef inline srp.Peer *relay_of(State *s, const Route *r) noexcept nogil:
    """The relay of a route or, while that one is silent, a bootstrap node. r may be NULL."""
    cdef srp.Peer *p = srp.peer_of(&s.peers, r.relay) if r != NULL and r.relay != 0 else NULL
    cdef srp.Peer *other
    if p != NULL and validation.is_responsive(s, p):
        return p
    other = bootstrap.responsive(s, 0)
    if other != NULL:
        return other
    if p != NULL and validation.is_validated(s, p):
        return p
    return &s.peers.peer[s.peers.indexed[0]] if s.peers.indexed_count != 0 else NULL

# --- transitions ---

cdef inline void renew_memberships(State *s, Route *r, srp.Peer *p) noexcept nogil:
    """Tells a member that we are still in the subclusters that we share."""
    cdef state.Rooms rooms = r.shared
    cdef Subscription *own
    r.renewed_us = s.now.us
    while routes.has_any(&rooms):
        own = routes.take_next(s, &rooms)
        if membership.is_member(s, p, own.subcluster):
            validation.greet(s, p, own.cluster_id, own.subcluster_id)
        else:
            routes.unshare(s, r, own)

cdef inline void go_direct(State *s, Route *r, srp.Peer *p) noexcept nogil:
    cdef state.Rooms rooms = r.shared
    cdef bint is_upgrade = r.direct == 0 and routes.has_any(&r.announced)
    routes.set_direct(s, r, p)
    stream_check.reset(r)
    s.counter[counters.PROXIES_UPGRADED] += is_upgrade
    if routes.has_any(&r.announced):
        events.tell_path(s, r.id, not routes.is_at_gateway(s, p), p.endpoint)
    if routes.has_any(&rooms) and srp.nat_is_valid(r.nat_type):
        peers.connect(s, p, r.nat_type)
    while routes.has_any(&rooms):
        membership.note_member(s, p, routes.take_next(s, &rooms))

cdef inline void go_relayed(State *s, Route *r) noexcept nogil:
    r.direct = 0
    r.retried_us = s.now.us
    if r.relayed_us > r.failing_us:
        r.misses = 0
        r.answered_us = r.relayed_us
    s.counter[counters.PATHS_FAILED] += 1
    events.tell_path(s, r.id, False,
                     r.candidate[state.PUBLIC if r.candidate[state.PUBLIC].addr else state.LAST])

cdef inline void announce(State *s, Route *r) noexcept nogil:
    """Tells the application of a relayed member, without waiting for the punch to end."""
    cdef state.Rooms rooms = r.shared
    cdef Subscription *own
    cdef Names names
    srp.copy_id(names.peer_id, r.id)
    while routes.has_any(&rooms):
        own = routes.take_next(s, &rooms)
        if routes.has(s, &r.announced, own):
            continue
        routes.add(s, &r.announced, own)
        srp.copy_id(names.cluster_id, own.cluster_id)
        srp.copy_id(names.subcluster_id, own.subcluster_id)
        events.tell_joined(s, r.candidate[state.PUBLIC], r.nat_type, False, &names)

cdef inline void give_up(State *s, Route *r) noexcept nogil:
    cdef srp.Peer *p = srp.peer_named(&s.peers, r.id)
    if p != NULL and not p.flags & srp.PEER_INDEXED:
        s.counter[counters.DEPARTURES] += 1
        peers.forget(s, p)
    events.tell_left(s, r.id)
    routes.remove(s, r)

# --- probing ---

cdef inline void probe_relays(State *s, Route *r) noexcept nogil:
    """Looks for a relay that still reaches the peer. The nodes take turns."""
    cdef uint32_t i, count = min(s.peers.indexed_count,
                                 <uint32_t>(RELAYS_AT_ONCE if is_in_use(s, r) else 1))
    cdef srp.Peer *node = relay_of(s, r)
    if r.direct != 0 and node != NULL \
            and (stream_check.is_mute(r) or not node.flags & srp.PEER_INDEXED):
        relay_probe.send(s, r, node)
    for i in range(count):
        node = &s.peers.peer[s.peers.indexed[(r.misses * count + i) % s.peers.indexed_count]]
        if r.answers_probes:
            relay_probe.send(s, r, node)
        if is_in_use(s, r):
            bootstrap.check(s, node)

cdef inline int64_t next_probe_us(State *s, const Route *r, const srp.Peer *hop) noexcept nogil:
    """hop: the peer itself on a direct route, else the relay"""
    cdef int64_t timeout_us = validation.timeout_us(hop, 1 if r.direct != 0 else 2)
    if r.misses == 0:
        if is_in_use(s, r):
            return confirmation.latest_us(r, r.answered_us) + PROBE_US
        # After the peer's probe we are early, so that the two ends take turns.
        return r.heard_us + s.keep_alive_us - (s.keep_alive_us // 10 if r.is_our_turn else 0)
    if not is_in_use(s, r):
        return r.probed_us + max(timeout_us, s.keep_alive_us // IDLE_RETRIES)
    return r.probed_us + (timeout_us if r.misses < FAST_MISSES else PROBE_US)

cdef inline bint has_working_relay(State *s, const Route *r) noexcept nogil:
    cdef srp.Peer *relay = relay_of(s, r)
    if r.answers_probes:
        return r.relayed_us > r.failing_us
    return relay != NULL and relay.last_proof_us > r.failing_us - bootstrap.FRESH_US

cdef inline void count_miss(State *s, Route *r) noexcept nogil:
    """A probe counts as missed until it is answered."""
    if r.misses == 0:
        r.failing_us = s.now.us
    r.misses += 1
    r.probed_us = s.now.us
    r.is_our_turn = False

cdef inline int64_t probe(State *s, Route *r, srp.Peer *hop) noexcept nogil:
    """Probes the current path if that is due. Returns the time of the next probe."""
    if s.now.us >= next_probe_us(s, r, hop):
        if r.direct != 0:
            validation.ask_again(s, hop)
        else:
            relay_probe.send(s, r, hop)
        if r.misses != 0:
            probe_relays(s, r)
        count_miss(s, r)
    return next_probe_us(s, r, hop)

cdef inline int64_t check_streams(State *s, Route *r, srp.Peer *p) noexcept nogil:
    """Sends a stream probe on the direct path if that is due. Returns the time of the next one."""
    if s.now.us >= stream_check.due_us(r, p):
        stream_check.send(s, r, p)
        if stream_check.is_mute(r):
            probe_relays(s, r)
    return stream_check.due_us(r, p)

cdef inline void ping_candidate(State *s, Route *r, uint32_t kind) noexcept nogil:
    cdef output.Writer w
    cdef srp.Endpoint to = r.candidate[kind]
    cdef uint32_t allowance
    if to.addr == 0:
        return
    # The peer chooses its candidates, so they must not use up the budget of introductions.
    allowance = output.allow_probes(s, to.addr, 1, False)
    if allowance != 0 and validation.write_greeting(s, &w, to, NULL, NULL):
        output.probe(s, to, w.data, w.size, &allowance)

cdef inline int64_t retry_direct(State *s, Route *r) noexcept nogil:
    """Pings the direct candidates of a relayed route if that is due. Returns the next time."""
    cdef int64_t every_us = s.keep_alive_us * 4 // 5
    if is_in_use(s, r):
        every_us = min(every_us, <int64_t>RETRY_DIRECT_US)
    if s.now.us >= r.retried_us + every_us:
        r.retried_us = s.now.us
        ping_candidate(s, r, state.LAST)
        ping_candidate(s, r, state.LOCAL)
        ping_candidate(s, r, state.IPV6)
        if punch.strategy_to(s, r.candidate[state.PUBLIC], r.nat_type) == pairs.DIRECT \
                and r.is_trusted \
                and not routes.is_candidate(r, state.LAST, r.candidate[state.PUBLIC]):
            ping_candidate(s, r, state.PUBLIC)
    return r.retried_us + every_us

cdef inline int64_t explore(State *s, Route *r) noexcept nogil:
    """Asks an introduced peer for its candidates, then pings them. Returns the next time.

    A direct route does so only for a local path, which survives the loss of the uplink.
    """
    cdef srp.Peer *relay = relay_of(s, r)
    if r.direct != 0 and (not relay_probe.is_neighbour(s, r)
                          or routes.is_candidate(r, state.LOCAL, r.candidate[state.LAST])):
        r.openings = 0
    if r.openings == 0 or relay == NULL:
        return s.now.us + state.MINUTE_US
    if s.now.us < r.opening_us:
        return r.opening_us
    if r.has_candidates:
        ping_candidate(s, r, state.LOCAL)
        if r.direct == 0:
            ping_candidate(s, r, state.IPV6)
    else:
        relay_probe.send(s, r, relay)
    r.openings -= 1
    r.opening_us = s.now.us + max(<int64_t>OPENING_US, validation.timeout_us(relay, 2))
    return r.opening_us

cdef inline void start_exploring(State *s, Route *r, int64_t after_us) noexcept nogil:
    r.openings = OPENINGS
    r.opening_us = s.now.us + after_us
    routes.wake(s, r, r.opening_us)

# --- timers ---

cdef inline int64_t leave_us(State *s, const Route *r) noexcept nogil:
    """When a peer counts as gone, unless it is heard before."""
    cdef int64_t failing_us = r.failing_us if r.misses != 0 else s.now.us
    if not r.answers_probes and not r.was_direct:
        return r.heard_us + UNPROBED_KEEP_ALIVES * s.keep_alive_us
    return max(r.heard_us + s.keep_alive_us * 4 // 3,
               failing_us + max(s.keep_alive_us // 3, <int64_t>LEAST_FAILING_US))

cdef inline bint is_of_whole_rooms(State *s, const Route *r) noexcept nogil:
    cdef state.Rooms rooms = r.shared
    while routes.has_any(&rooms):
        if not routes.take_next(s, &rooms).wants_all:
            return False
    return routes.has_any(&r.shared)

cdef inline bint is_mtu_needed(State *s, const Route *r) noexcept nogil:
    """The member rooms of join() have many paths, most of which never carry a large datagram."""
    return r.needs_mtu or not is_of_whole_rooms(s, r)

cdef inline int64_t tend_direct(State *s, Route *r, srp.Peer *p) noexcept nogil:
    cdef int64_t next_us = probe(s, r, p)
    if s.now.us - r.renewed_us >= min(RENEW_KEEP_ALIVES * s.keep_alive_us,
                                      <int64_t>membership.RENEWAL_MAX_US):
        renew_memberships(s, r, p)
    if r.misses <= 1 and ((is_in_use(s, r) and is_mtu_needed(s, r)) or 0 < p.mtu_round < mtu.DONE):
        next_us = min(next_us, mtu.measure(s, p))
    if r.misses >= DOWN_MISSES:  # pings fail too, so a pong will show that the path is back
        stream_check.reset(r)
    elif r.answers_probes and is_in_use(s, r):
        next_us = min(next_us, check_streams(s, r, p))
    return next_us

cdef inline int64_t tend_relayed(State *s, Route *r) noexcept nogil:
    cdef srp.Peer *relay = relay_of(s, r)
    cdef int64_t next_us = s.now.us + (PROBE_US if is_in_use(s, r) else s.keep_alive_us)
    if r.answers_probes and relay != NULL:
        next_us = probe(s, r, relay)
    elif r.answers_probes or r.was_direct:
        count_miss(s, r)
    if not r.answers_probes and is_in_use(s, r):
        bootstrap.check(s, relay)
    if r.answers_probes or r.was_direct:
        next_us = min(next_us, retry_direct(s, r))
    return next_us

cdef inline void tend(State *s, Route *r) noexcept nogil:
    """Runs the timers of one route."""
    cdef srp.Peer *p = routes.direct_peer(s, r)
    if not parting.tend(s, r):
        return
    if p != NULL:
        r.heard_us = max(r.heard_us, p.last_update_us)
    if s.now.us >= leave_us(s, r):
        give_up(s, r)
        return
    if r.direct != 0 and (p == NULL or (r.misses > DOWN_MISSES and has_working_relay(s, r))):
        go_relayed(s, r)
    r.due_us = tend_direct(s, r, p) if r.direct != 0 else tend_relayed(s, r)
    r.due_us = min(r.due_us, explore(s, r), leave_us(s, r))

cdef inline int64_t tend_routes(State *s) noexcept nogil:
    cdef int64_t next_us = s.now.us + state.MINUTE_US
    cdef uint32_t i
    cdef Route *r
    for i in range(s.routing.high):
        r = &s.routing.route[i]
        if r.used and r.due_us <= s.now.us:
            tend(s, r)
        if r.used:
            next_us = min(next_us, r.due_us)
    return next_us

# --- network changes ---

cdef inline void on_network_change(State *s) noexcept nogil:
    """Our address or NAT mapping may be stale: tests every path and registers again."""
    cdef uint32_t i
    cdef Route *r
    cdef srp.Peer *p
    reflection.restart(s)
    if not s.reflection.ready:
        return
    s.counter[counters.NETWORK_CHANGES] += 1
    bootstrap.start_greeting(s)
    for i in range(s.routing.high):
        r = &s.routing.route[i]
        p = routes.direct_peer(s, r)
        if p != NULL:
            mtu.forget(p)
        r.misses = 0
        r.punches = 0
        count_miss(s, r)
        r.probed_us -= s.keep_alive_us
        routes.wake(s, r, s.now.us)

cdef inline void notice_resume(State *s) noexcept nogil:
    if s.reflection.ready and s.now.us - s.due_us[state.BOOTSTRAP] > ASLEEP_US:
        on_network_change(s)

cdef inline void note_node_pong(State *s, Packet *pong) noexcept nogil:
    cdef bint was_offline = bootstrap.note_pong(s, pong.sender)
    cdef bint has_moved = reflection.note_mapping(s, pong.sender, pong)
    reflection.hurry(s)
    if has_moved and not was_offline:
        rebinding.note(s)
    if s.reflection.ready and (has_moved or (was_offline and not bootstrap.is_greeting(s))):
        on_network_change(s)

# --- packets ---

cdef inline void note_pong(State *s, Packet *pong) noexcept nogil:
    """The endpoint that holds a peer ID has answered: the path works in both directions."""
    cdef srp.Peer *p = pong.sender
    cdef Route *r = routes.find(s, p.id)
    if parting.is_parted(r):
        r = routes.get(s, p.id, False)
    if r == NULL:
        return
    if reflection.note_mapping(s, p, pong):  # only a node is believed
        bootstrap.check(s, bootstrap.responsive(s, 0))
    if routes.direct_peer(s, r) == p:
        routes.set_direct(s, r, p)
    elif r.direct == 0 and stream_check.is_mute(r):
        stream_check.send(s, r, p)
    else:
        go_direct(s, r, p)

cdef inline void on_intro(State *s, Packet *packet) noexcept nogil:
    """Starts a route through the introducer, and an attempt to connect directly."""
    cdef Subscription *own = punch.shared_in(s, packet)
    cdef Route *r = NULL
    if not punch.accept_intro(s, packet):
        return
    parting.forgive(s, packet.message.requester_peer_id)
    if own != NULL:
        r = routes.get(s, packet.message.requester_peer_id, packet.sender.flags & srp.PEER_INDEXED)
    if r != NULL:
        if srp.is_true(&packet.message, srp.IS_RENDEZVOUS) and not routes.has(s, &r.shared, own):
            subscriptions.note_remote_member(own)
        routes.add(s, &r.shared, own)
        punch.set_introducer(s, r, packet.sender, ipv6.named_in(s, packet), packet.message.nat_type)
        if punch.strategy_to(s, r.candidate[state.PUBLIC], r.nat_type) == pairs.PROXY:
            r.punches = routes.HOPELESS
        if packet.sender.flags & srp.PEER_INDEXED \
                and presence.read_claim(packet) == presence.SESSIONS:
            r.answers_probes = True  # known even if it crashes before its first answer
        r.has_candidates = False
        start_exploring(s, r, 0 if relay_probe.is_neighbour(s, r) else OPENING_US)
    punch.connect(s, packet)

cdef inline void take_candidate(State *s, Packet *answer, Route *r, uint32_t kind) noexcept nogil:
    cdef srp.Endpoint at
    if not relay_probe.read_candidate(s, answer, kind, &at):
        r.candidate[kind] = srp.ipv4_endpoint(0, 0)
    elif not r.has_candidates or not routes.is_candidate(r, kind, at):
        r.candidate[kind] = at
        start_exploring(s, r, 0)

cdef inline void on_answer(State *s, Packet *answer, Route *r) noexcept nogil:
    """The first relay that answers after a miss becomes the route's relay."""
    cdef uint32_t relay = srp.handle_of(&s.peers, answer.sender)
    if r.relayed_us <= r.failing_us or relay == r.relay:
        r.relay = relay
        r.relay_max_datagram = relay_probe.max_datagram_of(answer)
    r.answers_probes = True
    r.heard_us = s.now.us
    r.relayed_us = s.now.us
    # A ping to a candidate shows our address, which only members may learn.
    if answer.sender.flags & srp.PEER_INDEXED and routes.has_any(&r.shared):
        if relay_probe.is_neighbour(s, r):
            take_candidate(s, answer, r, state.LOCAL)
        if s.interfaces.ipv6.addr != 0:
            take_candidate(s, answer, r, state.IPV6)
    r.has_candidates = True
    if r.direct != 0 and stream_check.is_mute(r):
        go_relayed(s, r)
        r.punches = routes.HOPELESS
    if r.direct == 0:
        r.misses = 0
        r.answered_us = s.now.us
        announce(s, r)
    routes.wake(s, r, s.now.us)

cdef inline void on_direct_answer(State *s, Route *r, srp.Peer *p) noexcept nogil:
    if r.direct == 0 and stream_check.is_mute(r):
        go_direct(s, r, p)
    stream_check.reset(r)

cdef inline void note_probe(State *s, Route *r) noexcept nogil:
    """The peer's probe spares us ours. It may be forged, so our own must succeed now and then."""
    if not r.answers_probes:
        if r.openings == 0:
            start_exploring(s, r, OPENING_US)
    elif r.direct == 0 and s.now.us - r.answered_us < 2 * s.keep_alive_us:
        r.heard_us = s.now.us
        r.is_our_turn = True

cdef inline bint is_handshake(const Packet *stream) noexcept nogil:
    cdef srp.Span body = stream.frame.field[srp.MESSAGE]
    return stream.frame.field[srp.SUBCLUSTER_ID].len == SESSION_LABEL_BYTES and body.len != 0 \
        and stream.data[body.at] == HELLO

cdef inline void note_use(State *s, Route *r, bint is_hello) noexcept nogil:
    if is_hello and r.direct == 0 and is_of_whole_rooms(s, r):
        return
    if not is_in_use(s, r):
        routes.wake(s, r, s.now.us)
    r.used_us = s.now.us

cdef inline bint take_stream(State *s, Packet *packet) noexcept nogil:
    """Notes a stream to us. Returns True if it is a probe or an answer, and so is handled."""
    cdef srp.Span sender = packet.frame.field[srp.USR4]
    cdef Route *r = routes.find(s, packet.data + sender.at) if sender.len == 32 else NULL
    if not relay_probe.has_label(packet):
        if r != NULL and not r.is_parted:
            note_use(s, r, is_handshake(packet))
            if not r.answers_probes:
                r.heard_us = s.now.us
        return False
    if parting.is_parted(r):
        state.drop(s, counters.DROP_PARTED)
    elif sender.len == 32 and relay_probe.is_probe(packet):
        relay_probe.answer(s, packet, r)
        if r != NULL:
            note_probe(s, r)
            if r.direct != 0 and not srp.is_named(packet.sender, r.id):  # it looks for a relay
                confirmation.doubt(s, r.id)
    elif r == NULL or not relay_probe.is_answer(s, packet, r):
        state.drop(s, counters.DROP_PONG_UNASKED)
    elif srp.is_named(packet.sender, r.id):
        on_direct_answer(s, r, packet.sender)
    elif not srp.is_same_id(packet.sender.id, r.id):  # a former endpoint of the peer is no relay
        on_answer(s, packet, r)
    return True

cdef inline int choose(State *s, const uint8_t *peer_id, uint32_t size, bint is_hello,
                       srp.Peer **hop) noexcept nogil:
    """Finds the next hop for a stream of the application. 0, -EHOSTUNREACH or -EMSGSIZE."""
    cdef Route *r = routes.get(s, peer_id, False)
    cdef srp.Peer *p = routes.direct_peer(s, r) if r != NULL else srp.peer_named(&s.peers, peer_id)
    if r != NULL:
        if not r.answers_probes and r.opening_us == 0:  # nobody has introduced it
            start_exploring(s, r, 0)
        note_use(s, r, is_hello)
        r.needed_us = s.now.us
        if not r.needs_mtu and size > mtu.size_of(mtu.SIZES - 1):
            r.needs_mtu = True
            routes.wake(s, r, s.now.us)
    hop[0] = p
    if p != NULL and validation.is_validated(s, p) and mtu.fits(size, p.max_datagram):
        return 0
    hop[0] = relay_of(s, r)
    if hop[0] == NULL:
        return -srp.EHOSTUNREACH if p == NULL or mtu.fits(size, p.max_datagram) else -srp.EMSGSIZE
    if r != NULL and p != NULL and r.answers_probes and s.now.us >= r.opening_us + PROBE_US:
        r.opening_us = s.now.us  # the narrow link may be the peer's own: its answer tells
        relay_probe.send(s, r, hop[0])
    if mtu.fits(size, hop[0].max_datagram) and (r == NULL or mtu.fits(size, r.relay_max_datagram)):
        return 0
    return -srp.EMSGSIZE
