"""The queue of datagrams that are sent or handled a moment later."""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t

from srpnode.core cimport counters, srp, state
from srpnode.core.state cimport Deferred, Packet, State

# Kinds of entry.
cdef enum:
    FREE
    ECHO
    ECHO_TWICE                  # an echo that is repeated after a fallback to the relay
    RELAY                       # a relayed join that waits for the direct join of the same peer
    REMIND                      # a join whose reminders wait
    ASK                         # a ping that lets a moved peer claim its peer ID again
    TAKEOVER                    # pings to the old endpoint of a device (access/takeover.pxd)

# Handles an entry that is due. Returns whether the entry stays, with a later time.
ctypedef bint (*Handler)(State *s, Deferred *entry) noexcept nogil

cdef inline Deferred *add(State *s, uint8_t kind, srp.Peer *p, srp.Peer *cause,
                          int64_t after_us) noexcept nogil:
    """A new entry about a peer, or NULL (counted).

    cause: the peer whose packet caused it. Each peer may cause only a limited number of entries.
    """
    cdef uint32_t i
    cdef Deferred *entry
    if s.limits.deferred_joins_per_peer != 0 and cause.deferred >= s.limits.deferred_joins_per_peer:
        state.drop(s, counters.DROP_DEFERRED_PEER)
        return NULL
    if s.deferred.count < s.deferred.capacity:
        for i in range(s.deferred.capacity):
            entry = &s.deferred.entry[i]
            if entry.kind == FREE:
                entry.kind = kind
                entry.size = 0
                entry.peer = srp.handle_of(&s.peers, p)
                entry.cause = srp.handle_of(&s.peers, cause)
                entry.due_us = s.now.us + after_us
                cause.deferred += 1
                s.deferred.count += 1
                s.counter[counters.DEFERRED] += 1
                state.wake(s, state.DEFERRED, entry.due_us)
                return entry
    state.drop(s, counters.DROP_DEFERRED_FULL)
    return NULL

cdef inline bint add_join(State *s, uint8_t kind, const Packet *join,
                          int64_t after_us) noexcept nogil:
    """Keeps a received join for later. Returns False if the queue does not take it."""
    cdef Deferred *entry = NULL
    if join.frame.size <= sizeof(entry.data):
        entry = add(s, kind, join.sender, join.sender, after_us)
    if entry != NULL:
        srp.memcpy(entry.data, join.data, join.frame.size)
        entry.size = <uint16_t>join.frame.size
    return entry != NULL

cdef inline bint is_half_full(const State *s) noexcept nogil:
    return s.deferred.count >= s.deferred.capacity // 2

cdef inline void remove(State *s, Deferred *entry) noexcept nogil:
    cdef srp.Peer *cause = srp.peer_of(&s.peers, entry.cause)
    entry.kind = FREE
    s.deferred.count -= 1
    if cause != NULL:
        cause.deferred -= 1

cdef inline int64_t handle_due(State *s, Handler handle) noexcept nogil:
    """Handles the entries that are due. Returns the time of the next one."""
    cdef uint32_t i
    cdef int64_t next_us = s.now.us + state.MINUTE_US
    cdef Deferred *entry
    if s.deferred.count == 0:
        return next_us
    for i in range(s.deferred.capacity):
        entry = &s.deferred.entry[i]
        if entry.kind == FREE:
            continue
        if entry.due_us > s.now.us or handle(s, entry):
            next_us = min(next_us, entry.due_us)
        else:
            remove(s, entry)
    return next_us
