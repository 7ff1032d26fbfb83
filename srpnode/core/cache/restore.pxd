"""Caches current packets of the archive: after a start, or when a linked server has supplied them.

Plain peers get their packets from the cache, and the cache recognises their copies.
"""
from libc.stdint cimport int32_t, uint8_t, uint32_t

from srpnode.core cimport output, selection, srp
from srpnode.core.cache cimport changes, deadlines, publish, pulls
from srpnode.core.cache.backlog cimport Record
from srpnode.core.state cimport Choice, Packet, State

cdef inline void relay_to_members(State *s, uint32_t entry) noexcept nogil:
    """Passes on a packet that a link had lost. Other servers read it from our archive."""
    cdef const Choice *choice
    cdef Packet copy
    cdef uint32_t i
    if s.cache.entry[entry].hops >= srp.HOPS_MAX or not publish.read_entry(s, entry, &copy):
        return
    srp.memset(&copy.source, 0, sizeof(copy.source))
    choice = selection.choose_for_publish(s, &copy, output.LIVE)
    output.add_hop(&copy)
    for i in range(choice.members):
        if not pulls.is_left_to(choice.peer[i], &copy):
            output.send_replicated(s, choice.peer[i], copy.data, copy.frame.size, output.LIVE)

cdef inline void backdate(State *s, uint32_t entry, uint32_t age_s, uint32_t ttl_ms) noexcept nogil:
    """A client's copy has lost its age. With the true one, its ttl stays a deadline."""
    cdef srp.Entry *e = &s.cache.entry[entry]
    cdef uint32_t lifetime_s = publish.lifetime_s(s, ttl_ms)
    if not srp.store_holds(&s.cache, entry) or age_s <= deadlines.age_s(s, entry):
        return
    srp.put32(srp.store_head(&s.cache, entry) + srp.TTL_OFFSET, ttl_ms)
    e.arrived_s = s.now.s - age_s
    e.expires_s = min(e.expires_s, s.now.s + lifetime_s - min(age_s, lifetime_s))

cdef inline uint32_t add_packet(State *s, const Record *record, uint8_t *data,
                                bint is_news) noexcept nogil:
    """Returns the new entry, or NONE if the packet is known or no longer current."""
    cdef Packet packet
    cdef uint32_t entry
    if not publish.read_archived(s, &packet, NULL, data, record.size):
        return srp.NONE
    if is_news:
        changes.note_arrival(s, &packet)
    entry = publish.find_same(s, &packet)
    if entry != srp.NONE:
        backdate(s, entry, record.age_s, packet.frame.ttl)
        return srp.NONE
    if record.age_s >= publish.lifetime_s(s, packet.frame.ttl):
        return srp.NONE
    entry = publish.store(s, &packet, record.payer)
    if entry != srp.NONE:
        s.cache.entry[entry].custody = srp.SAVED
        s.cache.entry[entry].arrived_s -= record.age_s
        s.cache.entry[entry].expires_s -= record.age_s
    return entry

cdef inline int32_t add_records(State *s, uint8_t *data, uint32_t size,
                                bint are_news) noexcept nogil:
    cdef Record record
    cdef uint32_t entry, at = 0
    while size - at >= sizeof(record):
        srp.memcpy(&record, data + at, sizeof(record))
        at += sizeof(record)
        if record.size > size - at:
            return -srp.EINVAL
        entry = add_packet(s, &record, data + at, are_news)
        if are_news and entry != srp.NONE:
            relay_to_members(s, entry)
        at += record.size
    return 0
