"""Serves the cached packets of one room, page by page. catchup.pxd is the other end.

A page is the next 64 packets of a room after a cursor, in order of arrival.

    request     token (8), cursor (8), the packets of the page to send (8, a bit each), digest (4)
    packets     ordinary publishes
    listing     token (8), next cursor (8), whether more follows (1), number of packets sent (1),
                and the first eight bytes of each packet ID of the page

Requests and listings are sync packets with a label in usr1. They go only to peers whose traits
announce them. The server keeps no state, and the requester sets the pace.
"""
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from srpnode.core cimport counters, output, srp, state
from srpnode.core.cache cimport labels, publish, summary
from srpnode.core.contact cimport validation
from srpnode.core.control cimport traffic
from srpnode.core.state cimport Packet, State

cdef enum:
    CURSOR_AT = 8
    WANTED_AT = 16
    DIGEST_AT = 24
    REQUEST_BYTES = 28
    MORE_AT = 16
    SENT_AT = 17
    TAGS_AT = 18
    PACKET_WORK = 32            # cost of sending a packet, in hashed packet IDs

cdef inline uint64_t get64(const uint8_t *at) noexcept nogil:
    return <uint64_t>srp.get32(at) << 32 | srp.get32(at + 4)

cdef inline void put64(uint8_t *at, uint64_t value) noexcept nogil:
    srp.put32(at, <uint32_t>(value >> 32))
    srp.put32(at + 4, <uint32_t>value)

cdef inline uint8_t label_of(const Packet *packet) noexcept nogil:
    cdef srp.Span label = packet.frame.field[srp.USR1]
    return packet.data[label.at] if label.len == 1 else labels.SUMMARY

cdef inline void send(State *s, srp.Peer *p, output.Writer *w, uint8_t label) noexcept nogil:
    cdef uint8_t *at = output.reserve(s)
    output.set_new_id(s, w)
    output.set_field(w, srp.USR1, &label, 1)
    if at != NULL:
        output.send_with_cookie(s, p, at, srp.encode(&w.draft, at, srp.DATAGRAM_MAX), output.COMMON)

cdef inline bint send_packet(State *s, srp.Peer *p, uint32_t entry) noexcept nogil:
    """A node sends within the bandwidth of the address, a client within sync_per_minute."""
    cdef uint8_t *at = output.reserve(s)
    cdef uint32_t size
    if at == NULL or not summary.take_work(s, p, PACKET_WORK):
        return False
    size = publish.copy_entry(s, entry, at)
    if s.is_client:
        return output.send_replicated(s, p, at, size, output.STORED)
    return output.has_bandwidth(s, p, size) and output.send(s, p, at, size, output.BULK)

cdef inline uint32_t send_page(State *s, srp.Peer *p, uint64_t room, uint64_t wanted,
                               uint8_t *listing) noexcept nogil:
    """Sends the wanted packets after the listing's cursor, and completes it. Returns its size."""
    cdef uint32_t entry = srp.store_following(&s.cache, room, get64(listing + CURSOR_AT))
    cdef uint32_t count = 0
    listing[SENT_AT] = 0
    while entry != srp.NONE and count < state.PAGE_PACKETS:
        if wanted >> count & 1:
            if send_packet(s, p, entry):
                listing[SENT_AT] += 1
                traffic.count_cached(s, p, s.cache.entry[entry].size)
            else:
                wanted = 0
        srp.memcpy(listing + TAGS_AT + count * srp.TAG_BYTES, s.cache.entry[entry].id,
                   srp.TAG_BYTES)
        put64(listing + CURSOR_AT, srp.store_cursor(&s.cache, entry))
        entry = s.cache.entry[entry].room_newer
        count += 1
    listing[MORE_AT] = entry != srp.NONE
    s.counter[counters.SYNC_PACKETS] += listing[SENT_AT]
    return TAGS_AT + count * srp.TAG_BYTES

cdef inline void on_request(State *s, Packet *packet) noexcept nogil:
    """The response is far larger than the request, so the request always needs our cookie."""
    cdef const uint8_t *request = packet.data + packet.frame.field[srp.MESSAGE].at
    cdef const srp.Share *room = srp.store_room(&s.cache, packet.subcluster)
    cdef uint8_t listing[srp.DATAGRAM_MAX]
    cdef output.Writer w
    if packet.frame.field[srp.MESSAGE].len < REQUEST_BYTES or packet.subcluster == 0:
        state.drop(s, counters.DROP_SUMMARY)
        return
    if not validation.check_cookie(s, packet):
        state.drop(s, counters.DROP_FORGED)
        return
    if not summary.allow_hashing(s, packet.sender, 0):
        return
    srp.memcpy(listing, request, WANTED_AT)
    if room != NULL and get64(request + CURSOR_AT) == 0 \
            and 0 != room.digest == srp.get32(request + DIGEST_AT):
        put64(listing + CURSOR_AT, srp.store_cursor(&s.cache, room.newest))  # it lacks nothing
    output.start(&w, srp.SYNC)
    output.set_field(&w, srp.MESSAGE, listing,
                     send_page(s, packet.sender, packet.subcluster, get64(request + WANTED_AT),
                               listing))
    send(s, packet.sender, &w, labels.LISTING)
    s.counter[counters.SYNC_PAGES] += 1
