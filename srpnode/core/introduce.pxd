"""Introduces validated peers to each other, and sends deferred joins."""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t

from srpnode.core cimport counters, lookup, membership, output, presence, rate, renewal
from srpnode.core cimport selection, srp, state, traits, validation, verdicts, whole_room
from srpnode.core.client cimport punch
from srpnode.core.state cimport Choice, Deferred, Packet, State

cdef enum:
    BY_PEERS = 2                # members for a joiner; a node uses limits.introductions
    OTHERS = 3                  # peers of other clusters for a joiner if there are few members
    ECHO_US = 600000            # time from an introduction to a connection
    SLOW_ECHO_US = 1500000      # the same on a path with long delays or losses

cdef enum:
    ECHO = 1
    RELAY = 2
    REMIND = 3

# --- deferred joins ---

cdef inline Deferred *defer(State *s, uint8_t kind, srp.Peer *p, srp.Peer *cause,
                            int64_t after_us) noexcept nogil:
    """Room for a datagram that is sent later, or NULL (counted).

    cause: the peer whose packet caused it. It has a limited number of places.
    """
    cdef uint32_t i
    cdef Deferred *w
    if s.limits.deferred_joins_per_peer != 0 and cause.deferred >= s.limits.deferred_joins_per_peer:
        state.drop(s, counters.DROP_DEFERRED_PEER)
        return NULL
    if s.introduce.count < s.introduce.capacity:
        for i in range(s.introduce.capacity):
            w = &s.introduce.deferred[i]
            if w.kind == 0:
                w.kind = kind
                w.size = 0
                w.peer = srp.handle_of(&s.peers, p)
                w.cause = srp.handle_of(&s.peers, cause)
                w.due_us = s.now.us + after_us
                cause.deferred += 1
                s.introduce.count += 1
                s.counter[counters.DEFERRED] += 1
                state.wake(s, state.DEFERRED, w.due_us)
                return w
    state.drop(s, counters.DROP_DEFERRED_FULL)
    return NULL

cdef inline bint defer_join(State *s, uint8_t kind, const Packet *join,
                            int64_t after_us) noexcept nogil:
    """Keeps a received join for later. Returns False if there is no room."""
    cdef Deferred *w = NULL
    if join.frame.size <= sizeof(w.data):
        w = defer(s, kind, join.sender, join.sender, after_us)
    if w != NULL:
        srp.memcpy(w.data, join.data, join.frame.size)
        w.size = <uint16_t>join.frame.size
    return w != NULL

cdef inline void release(State *s, Deferred *w) noexcept nogil:
    cdef srp.Peer *cause = srp.peer_of(&s.peers, w.cause)
    w.kind = 0
    s.introduce.count -= 1
    if cause != NULL:
        cause.deferred -= 1

cdef inline void echo_later(State *s, Packet *packet, srp.Peer *to, srp.Peer *about,
                            int64_t after_us) noexcept nogil:
    """Tells one peer of another by a join, because they may know each other already.

    The join has a new packetId, because clients ignore a known one, and the last hop, so that
    nobody relays it.
    """
    cdef output.Writer w
    cdef Deferred *echo = NULL
    if not to.traits & traits.FETCHES_ROOMS:  # such clients heed every introduction
        echo = defer(s, ECHO, to, packet.sender, after_us)
    if echo == NULL:
        return
    output.start(&w, srp.JOIN)
    output.set_new_id(s, &w)
    output.copy_field(&w, srp.CLUSTER_ID, packet)
    output.copy_field(&w, srp.SUBCLUSTER_ID, packet)
    output.describe(s, &w, about.id, about.nat_type, about.endpoint)
    presence.set_claim(&w, presence.claim_of(s, about, packet))
    w.draft.hops = srp.HOPS_MAX
    echo.size = <uint16_t>output.write_to(&w, echo.data)

cdef inline void send_echo(State *s, srp.Peer *p, const Deferred *echo) noexcept nogil:
    s.counter[counters.JOINS_ECHOED] += output.send_join(s, p, echo.data, echo.size, output.LIVE)

# --- introductions ---

ctypedef struct Introduction:
    Packet *join                # the join that causes it
    bint is_rendezvous
    bint hides_private          # one of the two peers is outside our private network
    bint is_whole               # the joiner meets all members that it asks for
    uint8_t time[20]
    uint32_t time_size
    uint8_t *about              # the datagram that describes the joiner; NULL: not written
    uint32_t size

cdef inline void start(State *s, Introduction *x, Packet *join, bint is_rendezvous) noexcept nogil:
    """Prepares the introductions that follow one join."""
    x.join = join
    x.is_rendezvous = is_rendezvous
    x.hides_private = False
    x.is_whole = False
    x.time_size = srp.write_decimal(s.now.wall_ms, x.time)
    x.about = NULL

cdef inline bint is_inside(const State *s, const srp.Peer *p) noexcept nogil:
    return srp.scope_of(state.outside_address(s, p.endpoint.addr)) == srp.SCOPE_PRIVATE

cdef inline bint is_inner(const State *s, const srp.Peer *p) noexcept nogil:
    """Whether a peer reaches our public address from an inner subnet, as a container does."""
    return s.inner.count != 0 and is_inside(s, p) \
        and srp.scope_of(p.endpoint.local) == srp.SCOPE_PUBLIC

cdef inline void describe_hidden(State *s, output.Writer *w, const srp.Peer *p) noexcept nogil:
    """The other peer sends a few pings to our probe socket, then uses us as its relay."""
    output.describe(s, w, p.id, srp.NAT_ADDRESS_RESTRICTED,
                    srp.ipv4_endpoint(s.me.address, s.me.probe_port))

cdef inline bint write_intro(State *s, Introduction *x, output.Writer *w,
                             const srp.Peer *about) noexcept nogil:
    """Writes an introduction that describes a peer by its validated endpoint."""
    output.start(w, srp.INTRO)
    output.set_new_id(s, w)
    output.copy_field(w, srp.CLUSTER_ID, x.join)
    output.copy_field(w, srp.SUBCLUSTER_ID, x.join)
    output.set_field(w, srp.USR1, x.time, x.time_size)
    output.describe(s, w, about.id, about.nat_type, about.endpoint)
    if x.hides_private and is_inside(s, about):
        describe_hidden(s, w, about)
    presence.set_claim(w, presence.claim_of(s, about, x.join))
    if x.is_whole:
        whole_room.set_mark(w)
    w.message.has |= srp.RESPONDER_PEER_ID | srp.IS_RENDEZVOUS
    w.message.truth = srp.IS_RENDEZVOUS if x.is_rendezvous else 0
    srp.copy_id(w.message.responder_peer_id, s.me.peer_id)
    w.draft.hops = x.join.frame.hops + 1
    return output.write(s, w)

cdef inline void send_intro(State *s, srp.Peer *to, const srp.Peer *about, const uint8_t *data,
                            uint32_t size) noexcept nogil:
    cdef uint8_t *at = output.add_cookie(s, to, data, size)
    if at != NULL:
        verdicts.mark_intro(s, to, about, at, size)
        output.send(s, to, at, size, output.COMMON)

cdef inline void introduce(State *s, Introduction *x, srp.Peer *joiner,
                           srp.Peer *other) noexcept nogil:
    """Tells each of two peers about the other, with two datagrams that are sent together.

    Both must start at the same time. Otherwise the ping of the first makes the second believe that
    they are connected already.
    """
    cdef output.Writer w
    if s.out.count + 2 > s.out.capacity \
            or s.out.slab_used + 2 * srp.DATAGRAM_MAX > s.out.slab_size:
        state.drop(s, counters.DROP_QUEUE_FULL)
        return
    if x.about == NULL:
        if not write_intro(s, x, &w, joiner):
            return
        x.about = w.data
        x.size = w.size
        output.keep(s, w.size)  # for the next introductions
    send_intro(s, other, joiner, x.about, x.size)
    if write_intro(s, x, &w, other):
        send_intro(s, joiner, other, w.data, w.size)
        s.counter[counters.INTRODUCTIONS] += 1
        s.counter[counters.RENDEZVOUS] += x.is_rendezvous

cdef inline bint allow_introduction(State *s, srp.Peer *joiner, srp.Peer *other,
                                    const Packet *join) noexcept nogil:
    """Whether two peers are within their limits of introductions (counted if not).

    Only peers of the joiner's subcluster may use more than a sixteenth of the limits. Otherwise a
    flood of joins for random subclusters would keep a peer from meeting its own. Joins may be
    forged, so the joiner keeps half of its limit for introductions that others cause.
    """
    cdef const srp.Rate *limit = &s.limits.introductions_per_minute
    cdef uint32_t part = rate.ALL if membership.has_joined(s, other, join) else rate.SIXTEENTH
    if rate.take(s, &joiner.introductions, limit, 1, max(part, <uint32_t>rate.HALF)) \
            and rate.take(s, &other.introductions, limit, 1, part):
        return True
    s.counter[counters.INTRODUCTIONS_FULL] += 1
    s.counter[counters.MEMBERS_POSTPONED] += part == rate.ALL
    return False

cdef inline bint is_worth_meeting(State *s, const srp.Peer *joiner, const srp.Peer *other,
                                  const Packet *join) noexcept nogil:
    """Only members of one room guess ports, which looks like a port scan and delays others."""
    return not punch.needs_pool(joiner, other) or membership.has_joined(s, other, join)

cdef inline uint32_t enough_introductions(State *s, const Packet *join) noexcept nogil:
    """The number of members that a joiner is introduced to.

    These are all members of a small subcluster, and a third of the limit in a large one, where
    further connections bring little. Ordinary peers introduce few, because indexed peers do it.
    Peers with sessions list who is present, so for them a small subcluster is twice as large.
    """
    cdef uint32_t at = srp.find_cluster(&s.peers, join.subcluster)
    cdef uint32_t members = s.peers.cluster[at].members if at != srp.NONE else 0
    cdef uint32_t most = <uint32_t>s.limits.introductions
    if s.subscriptions.count != 0:
        return BY_PEERS
    if members <= most + 1:
        return most
    if join.sender.claim == presence.SESSIONS and members <= 2 * most + 1:
        return members - 1
    return max(most // 3, <uint32_t>1)

cdef inline bint is_reference(const srp.Peer *p) noexcept nogil:
    """All our releases send cookies. They keep their relayed members by themselves."""
    return p.cookie == srp.NO_COOKIE and not p.has_traits and p.traits == 0

cdef inline bint meets_by_pong(const srp.Peer *p, const srp.Peer *other) noexcept nogil:
    """Whether a peer hears of another only by a pong, which names no cluster.

    This is so if it is behind a hard NAT, and pings a peer behind an easy one.
    """
    return srp.nat_is_hard(p.nat_type) and not srp.nat_is_hard(other.nat_type) \
        and srp.nat_lets_address_in(other.nat_type)

cdef inline void bridge(State *s, Packet *join, srp.Peer *other,
                        bint is_whole) noexcept nogil:
    """Introduces members inside and outside the private network of a node with forwarded ports."""
    cdef Introduction x
    cdef srp.Peer *joiner = join.sender
    cdef srp.Peer *outer = other if is_inside(s, joiner) else joiner
    if not s.is_client and srp.scope_of(s.me.address) == srp.SCOPE_PUBLIC \
            and is_inside(s, joiner) != is_inside(s, other) \
            and validation.are_in_one_scope(s, outer.endpoint.addr, s.me.address) \
            and membership.has_joined(s, other, join) \
            and allow_introduction(s, joiner, other, join):
        start(s, &x, join, srp.has(&join.message, srp.RENDEZVOUS_REQUESTER_PEER_ID))
        x.hides_private = True
        x.is_whole = is_whole
        introduce(s, &x, joiner, other)

cdef inline bint is_missing(State *s, const Packet *join, const srp.Peer *other) noexcept nogil:
    """Whether the sender of a renewal lacks a member. It has given up members that are silent."""
    return not renewal.lists(join, other.id) and membership.has_joined(s, other, join) \
        and renewal.is_heard(s, other)

cdef inline void introduce_to_members(State *s, Packet *join, bint joined_before,
                                      Choice *met) noexcept nogil:
    """Introduces a joiner to members of its subcluster and cluster, and to others if these are few.

    A lookup, or a request for the whole room, is introduced only to the members that it asks for.
    Two peers behind hard NATs cannot connect directly. Only members of one cluster are introduced
    then, because the introduction makes us their proxy.
    joined_before: the joiner is already in another subcluster. Reference peers that met there
    ignore a second introduction, but not a join.
    """
    cdef Choice choice
    cdef Introduction x
    cdef uint32_t i
    cdef bint is_member
    cdef srp.Peer *joiner = join.sender
    cdef srp.Peer *other
    start(s, &x, join, False)
    x.is_whole = whole_room.is_offered(s, join)
    choice.count = 0
    if lookup.is_lookup(join):
        lookup.take_wanted(s, &choice, join)
    elif x.is_whole and whole_room.is_requested(join) \
            and whole_room.check_rate(s, join, joiner.introductions):
        whole_room.take_members(s, &choice, join)
    else:
        selection.take_members(s, &choice, join, enough_introductions(s, join), met)
        if not joiner.flags & srp.PEER_METERED:
            selection.take_others(s, &choice, OTHERS, met, True)
    for i in range(choice.count):
        output.prefetch_receiver(s, choice.peer[i])
    for i in range(choice.count):
        other = choice.peer[i]
        is_member = i < choice.members
        if renewal.is_renewal(join) and not lookup.is_lookup(join):
            if not is_missing(s, join, other):
                selection.add(met, other)
                continue
            renewal.note_lack(joiner)
        if not is_member and srp.nat_is_hard(joiner.nat_type) and srp.nat_is_hard(other.nat_type):
            continue
        if joiner.flags & srp.PEER_METERED and not membership.has_joined(s, other, join):
            continue
        if not other.flags & srp.PEER_NAMED or not is_worth_meeting(s, joiner, other, join):
            continue
        # A membership of the cluster outlasts the last room.
        if not selection.may_be_introduced(s, other) and not membership.has_joined(s, other, join):
            continue
        if not validation.are_in_one_scope(s, joiner.endpoint.addr, other.endpoint.addr):
            bridge(s, join, other, x.is_whole)
            continue
        if not allow_introduction(s, joiner, other, join):
            continue
        introduce(s, &x, joiner, other)
        if is_member and meets_by_pong(joiner, other):
            echo_later(s, join, joiner, other, ECHO_US)
            echo_later(s, join, joiner, other, SLOW_ECHO_US)
        # The joiner repeats its join after a second, but only to a few of its peers.
        if meets_by_pong(other, joiner) and is_reference(other) \
                and membership.has_joined(s, other, join):
            echo_later(s, join, other, joiner, SLOW_ECHO_US)
        if is_member and joined_before:
            echo_later(s, join, joiner, other, ECHO_US)
            echo_later(s, join, other, joiner, ECHO_US)
        selection.add(met, other)
