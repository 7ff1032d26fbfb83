"""Introduces validated peers to each other, and sends deferred joins."""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t

from srpnode.core cimport counters, lookup, membership, output, presence, rate, reference
from srpnode.core cimport renewal, selection, srp, state, traits, validation, verdicts, whole_room
from srpnode.core.client cimport punch
from srpnode.core.reference cimport is_reference, meets_by_pong
from srpnode.core.state cimport Choice, Deferred, Packet, State

cdef enum:
    BY_PEERS = 2                # members for a joiner; a node uses limits.introductions
    OTHERS = 3                  # peers of other clusters for a joiner if there are few members
    ECHO_US = 600000            # time from an introduction to a connection
    SLOW_ECHO_US = 1500000      # the same on a path with long delays or losses
    FALLBACK_ECHO_US = 3000000  # the same if a reference peer falls back to the relay after 2 s

cdef enum:
    ECHO = 1
    ECHO_TWICE = 2              # an echo that is repeated after a fallback
    RELAY = 3
    REMIND = 4
    ASK = 5                     # a ping that lets a moved peer claim its name again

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
                            int64_t after_us, uint8_t kind=ECHO) noexcept nogil:
    """Tells one peer of another by a join, because they may know each other already.

    The join has a new packetId, because clients ignore a known one, and the last hop, so that
    nobody relays it.
    """
    cdef output.Writer w
    cdef Deferred *echo = NULL
    if not to.traits & traits.FETCHES_ROOMS:  # such clients heed every introduction
        echo = defer(s, kind, to, packet.sender, after_us)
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

cdef inline void schedule_second_echo(State *s, Deferred *echo) noexcept nogil:
    """Reuses the place of an echo, with another packetId."""
    cdef srp.Frame frame
    if srp.decode(echo.data, echo.size, &frame) == srp.OK:
        output.write_new_id(s, echo.data + frame.field[srp.PACKET_ID].at)
    echo.kind = ECHO
    echo.due_us += FALLBACK_ECHO_US - ECHO_US

# --- introductions ---

ctypedef struct Introduction:
    Packet *join                # the join that causes it
    bint is_rendezvous
    bint hides_private          # one of the two peers is outside our private network
    bint is_whole               # the joiner meets all members that it asks for
    bint is_further_room        # the joiner may have met the members in another room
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
    x.is_further_room = False
    x.time_size = srp.write_decimal(s.now.wall_ms, x.time)
    x.about = NULL

cdef inline bint is_inside(const State *s, const srp.Peer *p) noexcept nogil:
    return srp.scope_of(state.outside_address(s, p.endpoint.addr)) == srp.SCOPE_PRIVATE

cdef inline bint has_only_relay(const State *s, const srp.Peer *a,
                                const srp.Peer *b) noexcept nogil:
    return reference.are_both_hard(a, b) \
        or srp.is_ipv6(a.endpoint.addr) != srp.is_ipv6(b.endpoint.addr) \
        or is_inside(s, a) != is_inside(s, b)

cdef inline bint is_inner(const State *s, const srp.Peer *p) noexcept nogil:
    """Whether a peer reaches our public address from an inner subnet, as a container does."""
    return s.inner.count != 0 and is_inside(s, p) \
        and srp.scope_of(p.endpoint.local) == srp.SCOPE_PUBLIC

cdef inline void describe_hidden(State *s, output.Writer *w, const srp.Peer *p) noexcept nogil:
    """The other peer sends a few pings to our probe socket, then uses us as its relay."""
    output.describe(s, w, p.id, srp.NAT_ADDRESS_RESTRICTED,
                    srp.ipv4_endpoint(s.me.address, s.me.probe_port))

cdef inline bint write_intro(State *s, Introduction *x, output.Writer *w,
                             const srp.Peer *about, bint is_listed_at_once) noexcept nogil:
    """Writes an introduction that describes a peer by its validated endpoint.

    is_listed_at_once: claims a hard NAT, so a hard receiver lists the peer as a member before it
    pings it. The peer is named as its own introducer, so the receiver uses no relay.
    """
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
    if is_listed_at_once:
        w.message.nat_type = srp.NAT_DEPENDENT | srp.NAT_KNOWN_PORT
        srp.copy_id(w.message.responder_peer_id, about.id)
    w.draft.hops = x.join.frame.hops + 1
    return output.write(s, w)

cdef inline void send_intro(State *s, srp.Peer *to, const srp.Peer *about, const uint8_t *data,
                            uint32_t size) noexcept nogil:
    cdef uint8_t *at = output.add_cookie(s, to, data, size)
    if at != NULL:
        verdicts.mark_intro(s, to, about, at, size)
        output.send(s, to, at, size, output.COMMON)

cdef inline bint would_miss_room(const Introduction *x, const srp.Peer *to,
                                 const srp.Peer *about) noexcept nogil:
    """Whether a peer would connect to another, but never learn that it is a member of the room.

    Version 0.6.0-rc.8 learns it from an echo, but no echo follows a rendezvous.
    """
    cdef bint lacks_echo = reference.may_miss_rooms(to) or (x.is_rendezvous and is_reference(to))
    return meets_by_pong(to, about) and lacks_echo \
        and is_reference(about) and not x.hides_private \
        and not reference.may_use_relay(to, about) and not srp.is_ipv6(about.endpoint.addr)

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
        if not write_intro(s, x, &w, joiner, False):
            return
        x.about = w.data
        x.size = w.size
        output.keep(s, w.size)  # for the next introductions
    if not would_miss_room(x, other, joiner):
        send_intro(s, other, joiner, x.about, x.size)
    elif write_intro(s, x, &w, joiner, True):
        send_intro(s, other, joiner, w.data, w.size)
    if write_intro(s, x, &w, other, would_miss_room(x, joiner, other)):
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
    """Strangers meet only if a few pings connect them, and they can still meet as members later.

    Guessing ports looks like a port scan and delays others, and two hard NATs need us as a relay.
    """
    cdef bint is_costly = punch.needs_pool(joiner, other) or reference.are_both_hard(joiner, other)
    cdef bint is_too_early = reference.may_miss_rooms(joiner) or reference.may_miss_rooms(other)
    return not (is_costly or is_too_early) or membership.has_joined(s, other, join)

cdef inline uint32_t enough_introductions(State *s, const Packet *join,
                                          bint is_newcomer) noexcept nogil:
    """The number of members that a joiner is introduced to.

    These are all members of a small subcluster, and a third of the limit in a large one, where
    further connections bring little. Ordinary peers introduce few, because indexed peers do it.
    A small subcluster is twice as large for peers with sessions, which list who is present, and
    for a new reference peer, which sends direct messages only to members that it has met.
    """
    cdef uint32_t at = srp.find_cluster(&s.peers, join.subcluster)
    cdef uint32_t members = s.peers.cluster[at].members if at != srp.NONE else 0
    cdef uint32_t most = <uint32_t>s.limits.introductions
    cdef bint needs_all = join.sender.claim == presence.SESSIONS \
        or (is_newcomer and is_reference(join.sender))
    if s.subscriptions.count != 0:
        return BY_PEERS
    if members <= most + 1:
        return most
    if needs_all and members <= 2 * most + 1:
        return members - 1
    return max(most // 3, <uint32_t>1)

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

cdef inline bint may_meet(State *s, const Packet *join, const srp.Peer *other) noexcept nogil:
    """Whether a chosen peer is introduced to a joiner. Members of its room always are."""
    cdef const srp.Peer *joiner = join.sender
    if not other.flags & srp.PEER_NAMED:
        return False
    if membership.has_joined(s, other, join):
        return True
    # A membership of the cluster outlasts the last room.
    return selection.may_be_introduced(s, other) and not joiner.flags & srp.PEER_METERED \
        and is_worth_meeting(s, joiner, other, join)

cdef inline void echo_room(State *s, Packet *join, srp.Peer *to, srp.Peer *about) noexcept nogil:
    """Peers that have met in another room ignore a second introduction, but not a join."""
    cdef bint may_fall_back = reference.heeds_joins(to) and reference.may_use_relay(to, about)
    echo_later(s, join, to, about, ECHO_US, ECHO_TWICE if may_fall_back else ECHO)

cdef inline void meet(State *s, Introduction *x, srp.Peer *other, bint is_member,
                      Choice *met) noexcept nogil:
    """Introduces a joiner to one chosen peer, and sends the joins that the pair needs as well."""
    cdef Packet *join = x.join
    cdef srp.Peer *joiner = join.sender
    if renewal.is_renewal(join) and not lookup.is_lookup(join):
        if not is_missing(s, join, other):
            selection.add(met, other)
            return
        renewal.note_lack(joiner)
    if not may_meet(s, join, other):
        return
    if not validation.are_in_one_scope(s, joiner.endpoint.addr, other.endpoint.addr):
        bridge(s, join, other, x.is_whole)
        return
    if not allow_introduction(s, joiner, other, join):
        return
    introduce(s, x, joiner, other)
    if is_member and meets_by_pong(joiner, other):
        echo_later(s, join, joiner, other, ECHO_US)
        echo_later(s, join, joiner, other, SLOW_ECHO_US)
    # The joiner repeats its join after a second, but only to a few of its peers.
    if meets_by_pong(other, joiner) and is_reference(other) \
            and membership.has_joined(s, other, join):
        echo_later(s, join, other, joiner, SLOW_ECHO_US)
    if is_member and x.is_further_room:
        echo_room(s, join, joiner, other)
        echo_room(s, join, other, joiner)
    selection.add(met, other)

cdef inline void introduce_to_members(State *s, Packet *join, bint is_newcomer,
                                      bint is_further_room, Choice *met) noexcept nogil:
    """Introduces a joiner to members of its subcluster and cluster, and to others if these are few.

    A lookup, or a request for the whole room, is introduced only to the members that it asks for.
    is_newcomer: the joiner has had no introductions in this subcluster yet
    is_further_room: the subcluster is new to the joiner, which has joined another one before
    """
    cdef Choice choice
    cdef Introduction x
    cdef uint32_t i
    cdef int needs_pool
    cdef srp.Peer *joiner = join.sender
    start(s, &x, join, False)
    x.is_whole = whole_room.is_offered(s, join)
    x.is_further_room = is_further_room
    choice.count = 0
    if lookup.is_lookup(join):
        lookup.take_wanted(s, &choice, join)
    elif x.is_whole and whole_room.is_requested(join) \
            and whole_room.check_rate(s, join, joiner.introductions):
        whole_room.take_members(s, &choice, join)
    else:
        selection.take_members(s, &choice, join, enough_introductions(s, join, is_newcomer), met)
        if not joiner.flags & srp.PEER_METERED:
            selection.take_others(s, &choice, OTHERS, met, True)
    for i in range(choice.count):
        output.prefetch_receiver(s, choice.peer[i])
    # Pairs that need the pool come last: a reference peer's pings queue behind its port guessing.
    for needs_pool in range(2):
        for i in range(choice.count):
            if punch.needs_pool(joiner, choice.peer[i]) == needs_pool:
                meet(s, &x, choice.peer[i], i < choice.members, met)
