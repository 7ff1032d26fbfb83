"""Finds one member of a subcluster by its peer ID or by the tag of its public key.

tag       8 bytes in usr1 of a join: a MAC of the joiner's public key under the room key
lookup    a join with a peer ID or a tag in usr4. It asks for an introduction to that member only.
          socket-relay.js names ten members of a roster (roster.pxd) by the starts of their IDs.

Anybody can claim a tag. The handshake of the two members proves the key.
"""
from libc.stdint cimport uint8_t, uint32_t

from srpnode.core cimport choices, counters, membership, srp, state
from srpnode.core.contact cimport validation
from srpnode.core.state cimport Choice, Packet, State

cdef enum:
    WAYS = 16                   # cells of one set of the index, which fill a cache line
    PEERS_PER_TAG = 4           # devices may share a key, and a crashed peer stays listed a while
    SHORT_ID_BYTES = 3
    SHORT_IDS = 10              # in a lookup
    ROSTER_MEMBERS = 240        # a larger room has no roster, which must fit in one datagram

cdef inline uint32_t count_sets(uint32_t memberships) noexcept nogil:
    """The size of an index that is half full when each membership has a tag."""
    return 2 * memberships // WAYS + 1

cdef inline uint32_t hash_tag(State *s, const Packet *join, int field) noexcept nogil:
    """The hash of the subcluster of a join and the tag in one field. 0: it holds no tag."""
    cdef srp.Span tag = join.frame.field[field]
    if tag.len != state.TAG_BYTES or s.tags.sets == 0:
        return 0
    return <uint32_t>(srp.hash(&s.key, join.data + tag.at, tag.len) ^ join.subcluster) or 1

cdef inline uint32_t *set_of(State *s, uint32_t tag) noexcept nogil:
    return s.tags.cell + <size_t>WAYS * (tag % s.tags.sets)

cdef inline srp.Peer *owner_of(State *s, const uint32_t *cells, uint32_t way) noexcept nogil:
    """The peer in a cell, or NULL if the cell is free. A cell ends with its membership."""
    cdef uint32_t member = cells[way] - 1
    if cells[way] == 0 or s.peers.member[member].peer == srp.NONE \
            or s.tags.of_member[member] == 0 or set_of(s, s.tags.of_member[member]) != cells:
        return NULL
    return &s.peers.peer[s.peers.member[member].peer]

cdef inline uint32_t choose_way(State *s, const uint32_t *cells, uint32_t tag) noexcept nogil:
    """A free cell, or that of the longest silent peer if the tag has its share. WAYS: none."""
    cdef uint32_t way
    cdef uint32_t free = WAYS
    cdef uint32_t stalest = WAYS
    cdef uint32_t sharing = 0
    cdef srp.Peer *p
    for way in range(WAYS):
        p = owner_of(s, cells, way)
        if p == NULL:
            free = way
        elif s.tags.of_member[cells[way] - 1] == tag:
            sharing += 1
            if stalest == WAYS or p.last_update_us < owner_of(s, cells, stalest).last_update_us:
                stalest = way
    return stalest if sharing >= PEERS_PER_TAG else free

cdef inline void note_tag(State *s, const Packet *join) noexcept nogil:
    """Indexes the membership that a direct join has begun or renewed."""
    cdef uint32_t cluster = srp.find_cluster(&s.peers, join.subcluster)
    cdef uint32_t way, member, tag = hash_tag(s, join, srp.USR1)
    cdef uint32_t *cells
    cdef srp.Member *found = NULL
    if s.tags.sets != 0 and cluster != srp.NONE:
        found = srp.membership(&s.peers, join.sender, cluster)
    if found == NULL or <size_t>(found - s.peers.member) >= s.tags.capacity:
        return
    member = <uint32_t>(found - s.peers.member)
    s.tags.of_member[member] = tag
    if tag == 0:
        return
    cells = set_of(s, tag)
    for way in range(WAYS):
        if cells[way] == member + 1:
            return
    way = choose_way(s, cells, tag)
    if way == WAYS:
        s.counter[counters.MEMBER_TABLE_FULL] += 1
    else:
        cells[way] = member + 1

cdef inline bint is_evicted(State *s, uint32_t member) noexcept nogil:
    """Whether a membership has a tag that lookups do not find."""
    cdef uint32_t way, tag = s.tags.of_member[member] if member < s.tags.capacity else 0
    if tag == 0:
        return False
    for way in range(WAYS):
        if set_of(s, tag)[way] == member + 1:
            return False
    return True

cdef inline bint has_short_ids(const Packet *join) noexcept nogil:
    return join.frame.field[srp.USR4].len == SHORT_IDS * SHORT_ID_BYTES

cdef inline bint is_lookup(const Packet *join) noexcept nogil:
    cdef uint32_t size = join.frame.field[srp.USR4].len
    return size == 32 or size == state.TAG_BYTES or has_short_ids(join)

cdef inline void take_if_member(State *s, Choice *choice, const Packet *join,
                                srp.Peer *p) noexcept nogil:
    if p != NULL and p != join.sender and validation.is_validated(s, p) \
            and membership.has_joined(s, p, join):
        choices.add(choice, p)
        choice.members = choice.count

cdef inline bint names(const Packet *join, const srp.Peer *p) noexcept nogil:
    cdef const uint8_t *wanted = join.data + join.frame.field[srp.USR4].at
    cdef uint32_t i
    for i in range(SHORT_IDS):
        if srp.memcmp(wanted + SHORT_ID_BYTES * i, p.id, SHORT_ID_BYTES) == 0:
            return True
    return False

cdef inline void take_named_from_ring(State *s, Choice *choice, const Packet *join,
                                      uint32_t first) noexcept nogil:
    cdef uint32_t at = first
    cdef srp.Peer *p
    while at != srp.NONE and choice.count < 2 * SHORT_IDS:
        p = &s.peers.peer[s.peers.member[at].peer]
        if names(join, p):
            take_if_member(s, choice, join, p)
        at = s.peers.member[at].ring_next
        if at == first:
            return

cdef inline void take_named(State *s, Choice *choice, const Packet *join) noexcept nogil:
    cdef uint32_t room = srp.find_cluster(&s.peers, join.subcluster)
    if room != srp.NONE and s.peers.cluster[room].members <= ROSTER_MEMBERS:
        take_named_from_ring(s, choice, join, s.peers.cluster[room].ring)
        take_named_from_ring(s, choice, join, s.peers.cluster[room].crowd)

cdef inline void take_wanted(State *s, Choice *choice, const Packet *join) noexcept nogil:
    """Adds the members that a lookup asks for."""
    cdef srp.Span wanted = join.frame.field[srp.USR4]
    cdef uint32_t way, tag = hash_tag(s, join, srp.USR4)
    cdef uint32_t *cells
    if wanted.len == 32:
        take_if_member(s, choice, join, srp.peer_named(&s.peers, join.data + wanted.at))
    elif has_short_ids(join):
        take_named(s, choice, join)
    elif tag != 0:
        cells = set_of(s, tag)
        for way in range(WAYS):
            if cells[way] != 0 and s.tags.of_member[cells[way] - 1] == tag:
                take_if_member(s, choice, join, owner_of(s, cells, way))
