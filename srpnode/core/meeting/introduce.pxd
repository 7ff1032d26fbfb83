"""Chooses the peers that a joiner meets, and writes their introductions.

policy.pxd decides about each chosen pair.
"""
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from srpnode.core cimport choices, counters, membership, output, selection, srp, state
from srpnode.core.access cimport rate, verdicts
from srpnode.core.contact cimport validation
from srpnode.core.meeting cimport echoes, faults, lookup, pairs, policy, presence, renewal
from srpnode.core.meeting cimport punch_marks, whole_room
from srpnode.core.meeting.faults cimport has_fault
from srpnode.core.state cimport Choice, Packet, State

cdef enum:
    BY_PEERS = 2                # members for a joiner; a node uses limits.introductions
    OTHERS = 3                  # peers of other clusters for a joiner if there are few members

# --- one pair ---

ctypedef struct Introduction:
    Packet *join                # the join that causes it
    bint is_rendezvous
    bint hides_private          # one of the two peers is outside our private network
    bint is_whole               # the joiner meets all members that it asks for
    bint is_further_room        # the joiner may have met the members in another room
    bint is_postponed           # a rate limit has refused one of them
    uint8_t time[20]
    uint32_t time_size
    uint8_t *about[2]           # describe the joiner, without and with the time; NULL: not written
    uint32_t size[2]

cdef inline void start(State *s, Introduction *x, Packet *join, bint is_rendezvous) noexcept nogil:
    """Prepares the introductions that follow one join."""
    x.join = join
    x.is_rendezvous = is_rendezvous
    x.hides_private = False
    x.is_whole = False
    x.is_further_room = False
    x.is_postponed = False
    x.time_size = srp.write_decimal(s.now.wall_ms, x.time)
    x.about[0] = NULL
    x.about[1] = NULL

cdef inline bint needs_time(const srp.Peer *to) noexcept nogil:
    """Whether an introduction carries our time, by which its receiver recognises a replay."""
    return not has_fault(to, faults.DROPS_OLD_INTRODUCTIONS)

cdef inline void describe_hidden(State *s, output.Writer *w, const srp.Peer *p) noexcept nogil:
    """The other peer sends a few pings to our probe socket, then uses us as its relay."""
    output.describe(s, w, p.id, srp.NAT_ADDRESS_RESTRICTED,
                    srp.ipv4_endpoint(s.me.address, s.me.probe_port))

cdef inline bint write_intro(State *s, Introduction *x, output.Writer *w, const srp.Peer *to,
                             const srp.Peer *about, bint is_listed_at_once,
                             uint8_t punch_mark) noexcept nogil:
    """Writes an introduction that describes a peer by its validated endpoint.

    is_listed_at_once: claims a hard NAT, so a hard receiver lists the peer as a member before it
    pings it. The peer is named as its own introducer, so the receiver uses no relay.
    """
    output.start(w, srp.INTRO)
    output.set_new_id(s, w)
    output.copy_field(w, srp.CLUSTER_ID, x.join)
    output.copy_field(w, srp.SUBCLUSTER_ID, x.join)
    if needs_time(to):
        output.set_field(w, srp.USR1, x.time, x.time_size)
    output.describe(s, w, about.id, about.nat_type, about.endpoint)
    if x.hides_private and pairs.is_private(s, about):
        describe_hidden(s, w, about)
    presence.set_claim(w, presence.claim_of(s, about, x.join))
    if punch_mark != punch_marks.NONE:
        punch_marks.set_mark(w, punch_mark)
    elif x.is_whole:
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
    cdef int fault = faults.LEARNS_ROOM_ONLY_ONCE
    if x.is_rendezvous:
        fault = faults.MISSES_ROOM_AFTER_PONG
    return pairs.meets_by_pong(to, about) and has_fault(to, fault) \
        and has_fault(about, faults.NAMES_NO_ROOM) and not x.hides_private \
        and not pairs.may_fall_back(to, about) and not srp.is_ipv6(about.endpoint.addr)

cdef inline void introduce(State *s, Introduction *x, srp.Peer *joiner,
                           srp.Peer *other) noexcept nogil:
    """Tells each of two peers about the other, with two datagrams that are sent together.

    Both must start at the same time. Otherwise the ping of the first makes the second believe that
    they are connected already.
    """
    cdef output.Writer w
    cdef bint has_time = needs_time(other)
    cdef bint is_listed_at_once = would_miss_room(x, other, joiner)
    cdef uint8_t mark = punch_marks.NONE
    if not x.hides_private:
        mark = punch_marks.choose(x.join, joiner, other)
    if s.out.count + 2 > s.out.capacity \
            or s.out.slab_used + 2 * srp.DATAGRAM_MAX > s.out.slab_size:
        state.drop(s, counters.DROP_QUEUE_FULL)
        return
    if x.about[has_time] == NULL:
        if not write_intro(s, x, &w, other, joiner, False, punch_marks.NONE):
            return
        x.about[has_time] = w.data
        x.size[has_time] = w.size
        output.keep(s, w.size)  # for the next introductions
    if not is_listed_at_once and mark == punch_marks.NONE:
        send_intro(s, other, joiner, x.about[has_time], x.size[has_time])
    elif write_intro(s, x, &w, other, joiner, is_listed_at_once, mark):
        send_intro(s, other, joiner, w.data, w.size)
    if write_intro(s, x, &w, joiner, other, would_miss_room(x, joiner, other), mark):
        send_intro(s, joiner, other, w.data, w.size)
        s.counter[counters.INTRODUCTIONS] += 1
        s.counter[counters.RENDEZVOUS] += x.is_rendezvous

# --- rate limits ---

cdef inline bint allow_introduction(State *s, srp.Peer *joiner, srp.Peer *other,
                                    const Packet *join) noexcept nogil:
    """Whether two peers are within their limits of introductions (counted if not).

    Only peers of the joiner's subcluster may use more than a sixteenth of the limits. Otherwise a
    flood of joins for random subclusters would keep a peer from meeting its own. Joins may be
    forged, so the joiner keeps half of its limit for introductions that others cause.
    """
    cdef const srp.Rate *limit = &s.limits.introductions_per_minute
    cdef uint32_t part = rate.ALL if membership.has_joined(s, other, join) else rate.SIXTEENTH
    if rate.take(s, &joiner.introductions, limit, 1, min(part, <uint32_t>rate.HALF)) \
            and rate.take(s, &other.introductions, limit, 1, part):
        return True
    s.counter[counters.INTRODUCTIONS_FULL] += 1
    s.counter[counters.MEMBERS_POSTPONED] += part == rate.ALL
    return False

cdef inline bint allow_notice(State *s, srp.Peer *to) noexcept nogil:
    """Whether a peer may get a reminder or a relay pong (counted if not).

    The packets that cause them may be forged. So they count as introductions, and leave most of
    that limit to real introductions.
    """
    if rate.take(s, &to.introductions, &s.limits.introductions_per_minute, 1, rate.QUARTER):
        return True
    s.counter[counters.INTRODUCTIONS_FULL] += 1
    return False

# --- a rendezvous ---

cdef inline void offer_relay(State *s, srp.Peer *responder, const srp.Peer *joiner) noexcept nogil:
    """Connects to a peer of another server, so that it accepts us as the pair's relay."""
    if not s.is_client and has_fault(responder, faults.NEEDS_KNOWN_RELAY) \
            and responder.claim == presence.UNKNOWN and pairs.may_need_relay(s, responder, joiner):
        validation.greet(s, responder, NULL, NULL)

cdef inline void introduce_responder(State *s, Packet *response, srp.Peer *joiner) noexcept nogil:
    """Introduces a joiner to a peer that has responded to its relayed join."""
    cdef Introduction x
    cdef srp.Peer *responder = response.sender
    cdef int outcome = policy.judge_rendezvous(s, joiner, responder, membership.room_of(response))
    if policy.count_refusal(s, outcome) or not allow_introduction(s, responder, joiner, response):
        return
    if outcome == policy.MEET:
        offer_relay(s, responder, joiner)
    start(s, &x, response, True)
    x.hides_private = outcome == policy.BRIDGE
    introduce(s, &x, responder, joiner)

# --- a direct join ---

cdef enum:
    FIRST_PASS
    SECOND_PASS

# The reach of a join.
cdef enum:
    WANTED_MEMBERS              # those that a lookup names
    ALL_MEMBERS
    SAMPLE                      # members of its subcluster and cluster, and others if these are few

cdef inline uint32_t count_members(State *s, uint64_t room) noexcept nogil:
    cdef uint32_t at = srp.find_cluster(&s.peers, room)
    return s.peers.cluster[at].members if at != srp.NONE else 0

cdef inline bint meets_all_once(State *s, const srp.Peer *joiner, uint64_t room) noexcept nogil:
    """Whether the first join of a reference peer meets all members, and its later joins only some.

    Each of its joins meets all members of a smaller room.
    """
    return s.subscriptions.count == 0 and has_fault(joiner, faults.NEEDS_ALL_MEMBERS) \
        and s.limits.introductions + 1 < count_members(s, room) <= s.limits.reference_members

cdef inline uint32_t enough_introductions(State *s, const srp.Peer *joiner,
                                          uint64_t room) noexcept nogil:
    """The number of members that each join is introduced to.

    These are all members of a small subcluster, and a third of the limit in a large one, where
    further connections bring little. Ordinary peers introduce few, because indexed peers do it.
    A small subcluster is twice as large for peers with sessions, which list who is present.
    """
    cdef uint32_t members = count_members(s, room)
    cdef uint32_t most = <uint32_t>s.limits.introductions
    if s.subscriptions.count != 0:
        return BY_PEERS
    if members <= most + 1:
        return most
    if joiner.claim == presence.SESSIONS and members <= 2 * most + 1:
        return members - 1
    return max(most // 3, <uint32_t>1)

cdef inline bint is_missing(State *s, const Packet *join, const srp.Peer *other) noexcept nogil:
    """Whether the sender of a renewal lacks a member. It has given up members that are silent."""
    return not renewal.lists(join, other.id) and membership.has_joined(s, other, join) \
        and renewal.is_heard(s, other)

cdef inline void bridge(State *s, Packet *join, srp.Peer *other, bint is_whole) noexcept nogil:
    """Introduces a private member and a public one, which then use us as their relay."""
    cdef Introduction x
    start(s, &x, join, False)
    x.hides_private = True
    x.is_whole = is_whole
    introduce(s, &x, join.sender, other)

cdef inline void meet(State *s, Introduction *x, srp.Peer *other, bint shares_cluster,
                      Choice *met) noexcept nogil:
    """Introduces a joiner to one chosen peer, if the policy and the rate limits allow it."""
    cdef Packet *join = x.join
    cdef srp.Peer *joiner = join.sender
    cdef int outcome
    if renewal.is_renewal(join) and not lookup.is_lookup(join):
        if not is_missing(s, join, other):
            choices.add(met, other)
            return
        renewal.note_lack(joiner)
    outcome = policy.judge(s, joiner, other, membership.room_of(join))
    if policy.count_refusal(s, outcome):
        return
    if not allow_introduction(s, joiner, other, join):
        x.is_postponed = True
        return
    if outcome == policy.BRIDGE:
        bridge(s, join, other, x.is_whole)
        return
    introduce(s, x, joiner, other)
    echoes.follow_introduction(s, join, other, shares_cluster, x.is_further_room)
    choices.add(met, other)

cdef inline void meet_all(State *s, Introduction *x, const Choice *choice,
                          Choice *met) noexcept nogil:
    """Introduces a joiner to the chosen peers, in two passes.

    Pairs that need the pool come last: a reference peer's pings queue behind its port guessing.
    """
    cdef uint8_t pass_of[choices.CHOICE_MAX]
    cdef uint32_t i, current
    for i in range(choice.count):
        output.prefetch_receiver(s, choice.peer[i])
        pass_of[i] = SECOND_PASS if pairs.needs_pool(x.join.sender, choice.peer[i]) else FIRST_PASS
    for current in range(FIRST_PASS, SECOND_PASS + 1):
        for i in range(choice.count):
            if pass_of[i] == current:
                meet(s, x, choice.peer[i], i < choice.members, met)

cdef inline int decide_reach(State *s, const Introduction *x, bint is_owed_all) noexcept nogil:
    """Which peers a joiner meets. It gets a sample if its rate limit does not allow all members.

    is_owed_all: the joiner needs all members, although it does not ask for them
    """
    cdef const Packet *join = x.join
    cdef bint wants_all = is_owed_all or (x.is_whole and whole_room.is_requested(join))
    if lookup.is_lookup(join):
        return WANTED_MEMBERS
    if wants_all and whole_room.check_rate(s, join, join.sender.introductions):
        return ALL_MEMBERS
    return SAMPLE

cdef inline void take_partners(State *s, Choice *choice, Packet *join, int reach,
                               const Choice *met) noexcept nogil:
    choice.count = 0
    if reach == WANTED_MEMBERS:
        lookup.take_wanted(s, choice, join)
    elif reach == ALL_MEMBERS:
        whole_room.take_members(s, choice, join)
    else:
        selection.take_members(s, choice, join,
                               enough_introductions(s, join.sender, join.subcluster), met)
        if not selection.keeps_to_its_rooms(s, join.sender):
            selection.take_others(s, choice, OTHERS, met, True)

cdef inline bint introduce_to_members(State *s, Packet *join, bint is_further_room,
                                      Choice *met) noexcept nogil:
    """Introduces a joiner to the peers that decide_reach() allows.

    Returns True if the joiner has met all members, although `met` may list only some.
    is_further_room: the subcluster is new to the joiner, which has joined another one before
    """
    cdef Choice choice
    cdef Introduction x
    cdef srp.Member *member = membership.find(s, join.sender, join.subcluster)
    cdef bint needs_all = member != NULL and meets_all_once(s, join.sender, join.subcluster)
    cdef int reach
    start(s, &x, join, False)
    x.is_whole = whole_room.is_offered(s, join)
    x.is_further_room = is_further_room
    reach = decide_reach(s, &x, needs_all and not member.has_met)
    take_partners(s, &choice, join, reach, met)
    meet_all(s, &x, &choice, met)
    if member != NULL and (not needs_all or (reach == ALL_MEMBERS and not x.is_postponed)):
        member.has_met = True  # otherwise its next join tries again
    return needs_all and member.has_met
