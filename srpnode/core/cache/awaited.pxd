"""Responds to the list of an outbox when the commit of its packets ends (outbox_lists.pxd).

socket-relay.js asks right after it has sent an event, and marks that list. So it needs only one
question, hears of the commit at once, and hastens none. The list may even overtake its packets.

A list waits until all its packets are saved, but at most WAIT_US. If the buffer is full, it gets
its response at once, and the module asks again.
"""
from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.string cimport memmove

from srpnode.core cimport counters, srp, state
from srpnode.core.cache cimport outbox_lists
from srpnode.core.cache.outbox_lists cimport ITEM_BYTES
from srpnode.core.contact cimport validation
from srpnode.core.state cimport Packet, State

cdef enum:
    WAIT_US = 600000            # two regular commits; the module asks again after a second
    PAUSE_US = 50000            # between two looks for lists whose time is over

# Precedes the items of a list in the buffer.
ctypedef struct Head:
    int64_t due_us
    uint32_t peer               # handle
    uint32_t size

cdef inline bint are_saved(const State *s, const uint8_t *items, uint32_t size) noexcept nogil:
    cdef uint32_t i, entry
    for i in range(size // ITEM_BYTES):
        entry = outbox_lists.find_entry(s, items + ITEM_BYTES * i)
        if outbox_lists.state_of(s, entry) != outbox_lists.CONFIRMED:
            return False
    return True

cdef inline bint add(State *s, srp.Peer *p, const uint8_t *items, uint32_t size) noexcept nogil:
    """Returns False (counted) if the buffer is full."""
    cdef Head head = Head(s.now.us + WAIT_US, srp.handle_of(&s.peers, p), size)
    cdef uint8_t *end = s.awaited.lists + s.awaited.used
    if s.awaited.used + sizeof(head) + size > state.AWAITING_BYTES:
        s.counter[counters.LISTS_UNAWAITED] += 1
        return False
    srp.memcpy(end, &head, sizeof(head))
    srp.memcpy(end + sizeof(head), items, size)
    s.awaited.used += sizeof(head) + size
    state.wake(s, state.END_AWAITING, head.due_us)
    return True

cdef inline int64_t respond_to_due(State *s) noexcept nogil:
    """Runs after each commit, and when the time of the oldest list is over."""
    cdef int64_t next_us = s.now.us + state.MINUTE_US
    cdef uint32_t at = 0, kept = 0, total
    cdef uint8_t *items
    cdef srp.Peer *p
    cdef Head head
    while at < s.awaited.used:
        srp.memcpy(&head, s.awaited.lists + at, sizeof(head))
        items = s.awaited.lists + at + sizeof(head)
        total = sizeof(head) + head.size
        if head.due_us <= s.now.us or are_saved(s, items, head.size):
            p = srp.peer_of(&s.peers, head.peer)
            if p != NULL and validation.is_validated(s, p):
                outbox_lists.respond(s, p, items, head.size)
        else:
            memmove(s.awaited.lists + kept, s.awaited.lists + at, total)
            kept += total
            next_us = min(next_us, head.due_us)
        at += total
    s.awaited.used = kept
    return max(next_us, s.now.us + PAUSE_US)

cdef inline void on_list(State *s, Packet *packet) noexcept nogil:
    cdef const uint8_t *items = packet.data + packet.frame.field[srp.MESSAGE].at
    cdef uint32_t size = outbox_lists.check_list(s, packet)
    if size == 0:
        return
    if not outbox_lists.awaits_commit(packet.sender, items):
        outbox_lists.respond_in_turn(s, packet.sender, items, size)
    elif not s.archive.is_attached or are_saved(s, items, size) \
            or not add(s, packet.sender, items, size):
        outbox_lists.respond(s, packet.sender, items, size)
