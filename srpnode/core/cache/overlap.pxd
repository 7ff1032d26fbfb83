"""Limits the summaries of linked servers to the time that all of them remember.

A small, busy cache forgets IDs before they expire. Its summaries would then differ from those of a
larger one in every bucket, so comparisons would never end, and would bring old packets back.

So the server with fewer IDs chooses a moment after the newest that it has forgotten, and its
summaries omit all that has arrived before. Each summary tells that moment, and the other servers
adopt it. The moment moves in steps, because each step makes all of them hash their caches again.

Only a link to 0.19.0 needs this. Later servers read each other's news instead (servers/news.pxd).
"""
from libc.stdint cimport int32_t, uint8_t, uint32_t

from srpnode.core cimport output, srp, state
from srpnode.core.state cimport Packet, State

cdef enum:
    STEP_PART = 4               # a step omits this part of the time that we remember
    SURPLUS_PART = 256          # equal caches differ by less than this part of their IDs
    ROUNDING_S = 1              # of an age, because the clocks' seconds begin at different moments

# In usr3 of a summary between servers, in network byte order.
ctypedef struct Extent:
    uint8_t ids[4]              # in its cache
    uint8_t age_s[4]            # of the moment at which its summaries begin

cdef inline uint32_t age_s(const State *s) noexcept nogil:
    return s.now.s - s.cache.summarized_from_s

cdef inline void tell(const State *s, const srp.Peer *p, output.Writer *w,
                      Extent *ours) noexcept nogil:
    if not s.is_client and p.flags & srp.PEER_INDEXED:
        srp.put32(ours.ids, s.cache.count)
        srp.put32(ours.age_s, age_s(s))
        output.set_field(w, srp.USR3, <const uint8_t *>ours, sizeof(Extent))

cdef inline void shorten(State *s, uint32_t to_s) noexcept nogil:
    srp.store_summarize_from(&s.cache, s.now.s - to_s)
    state.wake(s, state.REFRESH_SUMMARY, s.now.us)

cdef inline void omit_forgotten(State *s) noexcept nogil:
    cdef int32_t until_s = <int32_t>(s.cache.forgotten_until_s - s.now.s)
    cdef uint32_t remembered_s = srp.TTL_MS // 1000 - until_s
    if until_s > 0 and remembered_s <= age_s(s):
        shorten(s, remembered_s - remembered_s // STEP_PART)

cdef inline void agree(State *s, const Packet *summary) noexcept nogil:
    """Reads the summary of a configured node."""
    cdef srp.Span field = summary.frame.field[srp.USR3]
    cdef const Extent *theirs = <const Extent *>(summary.data + field.at)
    if s.is_client or field.len != sizeof(Extent):
        return
    if srp.get32(theirs.age_s) < max(age_s(s), <uint32_t>ROUNDING_S) - ROUNDING_S:
        shorten(s, srp.get32(theirs.age_s))
    if srp.get32(theirs.ids) > s.cache.count + s.cache.count // SURPLUS_PART:
        omit_forgotten(s)
