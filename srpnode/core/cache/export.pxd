"""Exports the cache for its file (daemon/state/cache_file.py), as records of cache_records.pxd.

The file is a log in order of arrival. export_packets() yields what the log still lacks.
refresh_records() turns old records into current ones when the log is rewritten.
"""
from libc.stdint cimport int32_t, uint8_t, uint32_t

from srpnode.core cimport srp
from srpnode.core.cache cimport cache_records, reach, retention
from srpnode.core.cache.cache_records cimport HEADER_BYTES, RECORD_MAX
from srpnode.core.cache.retention cimport Served
from srpnode.core.state cimport Packet, State

cdef enum:
    CURSOR_BYTES = 4
    PASS_PACKETS_MAX = 0x10000000  # fewer arrive during one pass

# The place of an export, zero at first. A pass exports the packets that have arrived since the last
# pass began: first those of the shared cache, and then those of each reservation.
ctypedef struct Place:
    uint32_t has_passed         # 0: the first pass exports everything
    uint32_t since              # the pass exports the serials from this one …
    uint32_t until              # … to the one before this
    uint32_t is_in_pass
    uint32_t slot               # of the reservation
    uint32_t entry              # the next packet …
    uint32_t serial             # … and its serial, in case it is evicted meanwhile
    uint32_t reorderings        # of the cache, when the last pass ended

cdef inline bint is_before(uint32_t serial, uint32_t other) noexcept nogil:
    return <int32_t>(serial - other) < 0

cdef inline uint32_t find_oldest(const State *s, uint32_t slot) noexcept nogil:
    return s.cache.oldest if slot == srp.OTHER else s.cache.applications.slot[slot].oldest

cdef inline uint32_t find_since(const State *s, uint32_t slot, uint32_t serial) noexcept nogil:
    """The oldest packet of a slot from this serial on. Looks only at the newer ones."""
    cdef uint32_t found = srp.NONE
    cdef uint32_t at = s.cache.newest
    if slot != srp.OTHER:
        at = s.cache.applications.slot[slot].newest
    while at != srp.NONE and not is_before(s.cache.entry[at].serial, serial):
        found = at
        at = s.cache.entry[at].older
    return found

cdef inline uint32_t find_next(const State *s, const Place *place) noexcept nogil:
    """Where the pass continues. A change of the reservations mixes up the order of serials."""
    if place.entry == srp.NONE:
        if not place.has_passed or place.reorderings != s.cache.reorderings:
            return find_oldest(s, place.slot)
        return find_since(s, place.slot, place.since)
    if srp.store_is_in_place(&s.cache, place.entry, place.serial):
        return place.entry
    return find_since(s, place.slot, place.serial)

cdef inline bint is_in_pass(const Place *place, uint32_t serial) noexcept nogil:
    if place.has_passed:
        return serial - place.since < place.until - place.since
    return serial - place.until >= PASS_PACKETS_MAX

cdef inline uint32_t continue_pass(State *s, Place *place, uint8_t *data,
                                   uint32_t size) noexcept nogil:
    """Writes records until the buffer is full or the pass has none left. Returns their size."""
    cdef uint32_t entry, used = 0
    cdef uint32_t reservations = s.cache.applications.count if s.cache.applications else 0
    while place.slot <= reservations:
        entry = find_next(s, place)
        while entry != srp.NONE:
            place.entry = entry
            place.serial = s.cache.entry[entry].serial
            if size - used < RECORD_MAX:
                return used
            if is_in_pass(place, place.serial):
                used += cache_records.write_packet(s, entry, data + used)
            entry = s.cache.entry[entry].newer
        place.slot += 1
        place.entry = srp.NONE
    return used

cdef inline int32_t export_packets(State *s, uint8_t *data, uint32_t size) noexcept nogil:
    """Writes the next records, and returns their size. The buffer ends with a Place.

    0 ends the pass, and a further call begins the next one.
    """
    cdef Place place
    cdef uint32_t used
    if size < sizeof(Place) + RECORD_MAX:
        return -srp.EINVAL
    size -= sizeof(Place)
    srp.memcpy(&place, data + size, sizeof(Place))
    if not place.is_in_pass:
        place.is_in_pass = True
        place.until = s.cache.serial
        place.slot = srp.OTHER
        place.entry = srp.NONE
    used = continue_pass(s, &place, data, size)
    if used == 0:
        place.is_in_pass = False
        place.has_passed = True
        place.since = place.until
        place.reorderings = s.cache.reorderings
    srp.memcpy(data + size, &place, sizeof(Place))
    return <int32_t>used

cdef inline void note_saved(State *s, const Place *place) noexcept nogil:
    """The passes that have ended are on the disk. NULL: no more will follow for now."""
    s.file.is_written = place != NULL and place.has_passed
    if s.file.is_written:
        s.file.unsaved_serial = place.since

cdef inline uint32_t refresh_record(State *s, uint8_t *record, uint8_t *out) noexcept nogil:
    """Writes what the cache now knows in place of a record. Returns the size: 0 if nothing."""
    cdef Packet packet
    cdef uint32_t entry = srp.NONE, length = srp.get32(record + 4)
    if srp.get32(record) != 0:
        if cache_records.read_publish(s, &packet, NULL, record + HEADER_BYTES, length):
            entry = packet.entry
    elif length == sizeof(cache_records.KnownId):
        entry = cache_records.find_id(s, record + HEADER_BYTES)
    elif length == sizeof(reach.Saved) and srp.get32(record + HEADER_BYTES) == 0:
        return cache_records.write_reach(s, out)  # a blank one begins each new file
    if entry == srp.NONE:
        return 0
    if srp.store_holds(&s.cache, entry):
        return cache_records.write_packet(s, entry, out)
    return cache_records.write_id(s, entry, out)

cdef inline int32_t refresh_records(State *s, uint8_t *data, uint32_t size) noexcept nogil:
    """Refreshes records in place, and returns their new size. No record grows."""
    cdef uint8_t fresh[RECORD_MAX]
    cdef uint32_t length, read = 0, used = 0
    while cache_records.is_whole(data + read, size - read):
        length = refresh_record(s, data + read, fresh)
        read += HEADER_BYTES + srp.get32(data + read + 4)
        if used + length <= read:
            srp.memcpy(data + used, fresh, length)
            used += length
    return <int32_t>used

cdef inline int32_t export_served(State *s, uint8_t *data, uint32_t size) noexcept nogil:
    """Writes the next members that have had their room's retained packets. Returns the size.

    The buffer ends with a cursor, zero at first. The peers must not change between two calls.
    """
    cdef uint32_t at, position, used = 0
    cdef uint32_t length = sizeof(Served)
    cdef const srp.Peer *p
    cdef const srp.Member *m
    if size < CURSOR_BYTES:
        return -srp.EINVAL
    size -= CURSOR_BYTES
    for position in range(srp.get32(data + size), s.peers.live_count):
        p = &s.peers.peer[s.peers.live[position]]
        if size - used < p.memberships * (HEADER_BYTES + length):
            break
        at = p.members
        while at != srp.NONE:
            m = &s.peers.member[at]
            if retention.has_had_packets(s, p, m):
                cache_records.write_header(data + used, 0, length)
                retention.describe(s, p, m, <Served *>(data + used + HEADER_BYTES))
                used += HEADER_BYTES + length
            at = m.peer_next
        srp.put32(data + size, position + 1)
    return <int32_t>used
