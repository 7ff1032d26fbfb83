"""The table of the remote identities whose caches we want, and what waits for them.

refill.pxd has the stages of a link, and changes them. A sibling has no link, because it starts
with us.
"""
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t

from srpnode.core cimport srp, state
from srpnode.core.contact cimport validation
from srpnode.core.state cimport Link, State

cdef enum:
    STARTING_US = 10000000      # the daemon has found the peer IDs of live servers by then
    STALLED_US = 10000000       # a fetch without progress for so long gives way
    LONGEST_US = 900000000      # nothing waits longer for a refill

# Link.stage
cdef enum:
    UNHEARD
    GREETING
    FETCHING
    FETCHED
    COMPARING
    COMPARED
    ASSUMED

# A row of the command LINKS. daemon/node/links.py unpacks it.
ctypedef struct View:
    uint8_t peer_id[32]
    uint32_t stage
    uint32_t packets
    uint32_t listed
    uint32_t held
    uint32_t skipped

cdef inline srp.Peer *peer_of(const State *s, const Link *link) noexcept nogil:
    """NULL once the link has been removed."""
    return srp.peer_of(&s.peers, link.peer) if link.peer != 0 else NULL

cdef inline Link *find(const State *s, const srp.Peer *p) noexcept nogil:
    cdef uint32_t i
    for i in range(s.refill.high):
        if s.refill.link[i].peer == srp.handle_of(&s.peers, p):
            return &s.refill.link[i]
    return NULL

cdef inline void add(State *s, const srp.Peer *p) noexcept nogil:
    """The table has a place for each indexed peer."""
    cdef uint32_t i = 0
    while i < s.refill.high and s.refill.link[i].peer != 0:
        i += 1
    s.refill.high = max(s.refill.high, i + 1)
    s.refill.link[i].peer = srp.handle_of(&s.peers, p)

cdef inline void remove(State *s, const srp.Peer *p) noexcept nogil:
    cdef Link *link = find(s, p)
    if link == NULL:
        return
    if s.refill.fetch.link == link:
        s.refill.fetch.link = NULL
    srp.memset(link, 0, sizeof(Link))

cdef inline int32_t view(const State *s, View *rows, uint32_t capacity) noexcept nogil:
    """Returns the number of rows."""
    cdef const Link *link
    cdef uint32_t i, count = 0
    for i in range(s.refill.high):
        link = &s.refill.link[i]
        if link.peer != 0 and count < capacity:
            srp.copy_id(rows[count].peer_id, peer_of(s, link).id)
            rows[count].stage = link.stage
            rows[count].packets = link.packets
            rows[count].listed = link.listed
            rows[count].held = link.held
            rows[count].skipped = link.skipped
            count += 1
    return <int32_t>count

# --- what waits ---

cdef inline bint is_fetchable(State *s, const Link *link) noexcept nogil:
    return link.stage == FETCHING and validation.is_validated(s, peer_of(s, link))

cdef inline bint is_unread(const Link *link) noexcept nogil:
    return link.stage in (GREETING, FETCHING)

cdef inline bint is_awaited(const State *s, const Link *link) noexcept nogil:
    return is_unread(link) and not link.is_lossy and s.now.us - link.since_us < LONGEST_US

cdef inline bint is_advancing(const State *s) noexcept nogil:
    return s.refill.is_awaited and s.now.us - s.refill.active_us < STALLED_US

cdef inline bint is_gaining(const State *s) noexcept nogil:
    return s.refill.is_unfinished and s.now.us - s.refill.gained_us < STALLED_US

cdef inline uint32_t refill_age_s(const State *s, const Link *link) noexcept nogil:
    """How long we have wanted a cache, up to LONGEST_US. Soon after a start, that is our uptime."""
    cdef int64_t age_us = s.now.us - s.me.started_us
    if age_us >= LONGEST_US:
        age_us = min(s.now.us - link.since_us + STARTING_US, <int64_t>LONGEST_US)
    return <uint32_t>(age_us // state.SECOND_US) + 1

cdef inline bint may_bring_packets(const State *s) noexcept nogil:
    """Whether a refill is awaited, or may be about to start."""
    return s.refill.is_awaited or s.now.us - s.me.started_us < STARTING_US

cdef inline bint may_bring_late_packets(const State *s) noexcept nogil:
    """Whether a source is unread, or may have been out of reach since our start."""
    return s.refill.is_unfinished or s.now.us - s.me.started_us < LONGEST_US

cdef inline bint holds_summaries(const State *s, const srp.Peer *p) noexcept nogil:
    """Whether a comparison with a peer has to wait, because it would race the fetch.

    Siblings and servers that we have read wait only while the fetch makes progress. So a dead
    source does not suspend their repairs.
    """
    cdef const Link *link
    if not p.flags & srp.PEER_INDEXED:
        return False
    link = find(s, p)
    if link == NULL or link.stage == FETCHED:
        return is_advancing(s)
    return is_awaited(s, link)
