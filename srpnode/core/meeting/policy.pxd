"""Decides whether two peers may meet in a room.

Members meet if their addresses allow it. Strangers carry packets for each other, so they meet too,
but only if that is cheap and harmless, and never with `separate_rooms`.

A decision changes nothing, so `srpnode peers` can ask for it. It comes after the selection of
candidates, which takes only connected peers, and only some members of a large room. It never takes
a stranger that is metered, confined or shut out (selection.may_carry). Rate limits may still
postpone a meeting (introduce.pxd).
"""
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from srpnode.core cimport counters, membership, selection, srp
from srpnode.core.contact cimport traits
from srpnode.core.meeting cimport pairs
from srpnode.core.meeting.faults cimport LEARNS_ROOM_ONLY_ONCE, has_fault
from srpnode.core.state cimport State

# Outcomes. A refusal has the value of its counter.
cdef enum:
    MEET
    BRIDGE                              # they meet on the relay, which hides the private address
    UNNAMED = counters.APART_UNNAMED    # another endpoint holds the peer ID of one of them
    SCOPE = counters.APART_SCOPE        # one cannot use the other's loopback or private address
    # These refuse only strangers.
    ROOMLESS = counters.APART_ROOMLESS  # one is our client and in no room, so it hides its address
    SEPARATE = counters.APART_METERED   # one keeps to its rooms (selection.keeps_to_its_rooms)
    COSTLY = counters.APART_COSTLY      # they would have to guess ports, or use the relay
    EARLY = counters.APART_EARLY        # they could no longer meet as members of a later room

# --- strangers ---

cdef inline bint would_miss_later_rooms(const srp.Peer *p) noexcept nogil:
    return srp.nat_is_hard(p.nat_type) and has_fault(p, LEARNS_ROOM_ONLY_ONCE)

cdef inline bint would_expose(const srp.Peer *p, uint64_t room) noexcept nogil:
    """A join without a room asks for a whole cluster, but a metered client meets only its rooms."""
    return not room & srp.ROOM_BIT and p.traits & traits.METERED != 0

cdef inline int judge_strangers(const srp.Peer *a, const srp.Peer *b) noexcept nogil:
    """Guessing ports looks like a port scan and delays others, and two hard NATs need our relay."""
    if pairs.needs_pool(a, b) or pairs.are_both_hard(a, b):
        return COSTLY
    if would_miss_later_rooms(a) or would_miss_later_rooms(b):
        return EARLY
    return MEET

cdef inline int judge_remote_stranger(uint8_t joiner_nat_type, const srp.Peer *p) noexcept nogil:
    """The stricter rule for a joiner of another server, of which we know only the NAT type.

    A reference peer responds to the join of any room, and that server then takes it for a member.
    """
    return COSTLY if srp.nat_is_hard(joiner_nat_type) or srp.nat_is_hard(p.nat_type) else MEET

# --- at one node ---

cdef inline int judge(State *s, const srp.Peer *joiner, const srp.Peer *other,
                      uint64_t room) noexcept nogil:
    """Whether a peer that joins a room is introduced to another peer of this node."""
    cdef bint is_member = membership.is_member(s, other, room)
    if not other.flags & srp.PEER_NAMED:
        return UNNAMED
    if would_expose(other, room):
        return SEPARATE
    if not pairs.are_in_one_scope(s, joiner.endpoint.addr, other.endpoint.addr):
        return BRIDGE if is_member and pairs.may_be_bridged(s, joiner, other) else SCOPE
    if is_member:
        return MEET
    if not selection.may_be_introduced(s, other):
        return ROOMLESS
    if selection.keeps_to_its_rooms(s, joiner):
        return SEPARATE
    return judge_strangers(joiner, other)

# --- between linked servers ---
# The joiner's server relays the join, another server passes it to its own peers, and each of these
# asks the first server for a rendezvous. Each step has its rule.

cdef inline int judge_relay(const State *s, uint32_t joiner_address,
                            const srp.Peer *receiver) noexcept nogil:
    """Whether a peer or server gets the join of our peer. A sibling has our own scope."""
    cdef uint32_t address = s.me.address if receiver.is_sibling else receiver.endpoint.addr
    return MEET if pairs.are_in_one_scope(s, joiner_address, address) else SCOPE

cdef inline int judge_responder(State *s, uint8_t joiner_nat_type, const srp.Peer *p,
                                uint64_t room) noexcept nogil:
    """Whether our peer gets the join of another server's peer."""
    if membership.is_member(s, p, room):
        return MEET
    return judge_remote_stranger(joiner_nat_type, p)

cdef inline int judge_rendezvous(State *s, const srp.Peer *joiner, const srp.Peer *responder,
                                 uint64_t room) noexcept nogil:
    """Whether a peer that has responded to a relayed join is introduced to the joiner."""
    cdef bint has_inner_peer
    if would_expose(joiner, room):
        return SEPARATE
    if not pairs.are_in_one_scope(s, joiner.endpoint.addr, responder.endpoint.addr):
        has_inner_peer = pairs.is_in_inner_subnet(s, joiner) \
            or pairs.is_in_inner_subnet(s, responder)
        return BRIDGE if has_inner_peer and pairs.may_be_bridged(s, joiner, responder) else SCOPE
    if membership.is_member(s, responder, room):
        return MEET
    if selection.keeps_to_its_rooms(s, joiner) or selection.keeps_to_its_rooms(s, responder):
        return SEPARATE
    return judge_strangers(joiner, responder)

# --- counting ---

cdef inline bint count_refusal(State *s, int outcome) noexcept nogil:
    """Counts the reason if an outcome keeps two peers apart. Returns whether it does."""
    if outcome == MEET or outcome == BRIDGE:
        return False
    s.counter[outcome] += 1
    return True
