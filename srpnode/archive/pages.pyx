# cython: boundscheck=True
"""Responds to requests for a page of a room, or for fragments of one event.

docs/internals/protocol.md has the formats.

A cursor is the place of the last packet that a reader has, and a tag. A cursor with another tag is
unknown, so the reader goes by its time `since`.

Each user of socket-relay.js asks for a page every ten seconds, so this file is compiled.
"""

from collections import Counter
from operator import attrgetter

from srpnode.archive import chosen, cores, packets
from srpnode.archive.clock import OVERLAP_S, ROUNDING_S
from srpnode.archive.meta import DamageError
from srpnode.archive.payloads import Payloads

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from srpnode.archive cimport times
from srpnode.core cimport srp
from srpnode.core.cache cimport labels

SHORT_LOOKS = 512               # into the index, for any request
LONG_LOOKS = 16_384             # for a search, which passes two photos of 8 MB
SEARCHES_PER_SECOND = 32        # each takes up to 8 ms
SEARCHES_PER_ADDRESS = 16       # of those

cdef int64_t SECOND = packets.SECOND
cdef object PLACE_OF = attrgetter("place")

# A request has a token, a cursor, `wanted`, a digest, `since` and flags. A listing has the token,
# the next cursor, whether more follows, a byte that the core sets, the IDs, and the times.
cdef enum:
    TOKEN_BYTES = 8
    CURSOR_AT = 8
    WANTED_AT = 16
    DIGEST_AT = 24
    SINCE_AT = 28
    FLAGS_AT = 32
    NAMES_AT = 33               # a request that names events ends with their IDs
    EVENT_AT = 33               # a request for fragments goes on with these three
    FIRST_PART_AT = 41
    PARTS_AT = 45
    REQUEST_BYTES = 53
    MORE_AT = 16
    IDS_AT = 18
    ID_BYTES = 8
    TIMES_BYTES = 12

cdef enum:
    HAS_STATE = 1
    FIRST_VISIT = 2
    OMITS_BULK = 4
    OMITS_IDS = 8
    OMITS_PAYLOADS = 16
    WANTS_PARTS = 32
    NAMES_EVENTS = 64

# What a listing of fragments says in place of whether more follows.
cdef enum:
    CANNOT_TELL = 1
    HAS_HEAD = 2
    LACKS_HEAD = 3

cdef enum:
    TAG_BITS = 16
    FROM_MEMORY = 1             # as a cursor
    PAGE_PACKETS = 64
    COPY_TTL_MS = 60000         # of an expired packet; enough to put an event's fragments together

ctypedef struct Request:
    uint8_t token[TOKEN_BYTES]
    uint64_t cursor
    uint64_t wanted             # a bit for each packet of the page
    uint32_t digest             # of the reader's current packets, in a request without times
    uint32_t since              # on the wall clock
    uint8_t flags
    int64_t event               # the ID of a head
    uint32_t first_part
    uint64_t parts              # a bit for each fragment from `first_part` on
    bint has_times
    uint32_t name_end           # in the datagram
    srp.Span message            # likewise

ctypedef struct Listing:
    uint8_t data[IDS_AT + PAGE_PACKETS * ID_BYTES + TIMES_BYTES]
    uint32_t size


cdef class Pages:
    """The core limits the requests. This limits the long searches among them."""

    cdef int64_t second
    cdef object searches  # in that second, by address
    cdef object payloads

    def __init__(self):
        self.searches = Counter()
        self.payloads = Payloads()

    def answer(self, view, question, *, bint may_wait):
        """None: the page would end the room, whose newest packets the next commit brings."""
        cdef bytes data = question.data
        cdef Request request = read_request(data)
        cdef int64_t since_s = find_since_s(view, &request), unread
        cdef Listing listing
        room = view.find_room(data[srp.FIELDS_OFFSET:request.name_end])
        if request.flags & WANTS_PARTS:
            return answer_parts(view, &request, room, question.detail, may_wait)
        if request.flags & NAMES_EVENTS:
            page = self.find_named(view, question, &request, room)
        else:
            page = self.find_page(view, question.address, &request, room, since_s)
        if page is None:
            return []
        entries, unread = page
        entries = self.screen(view, entries)
        cdef bint has_unsaved = question.detail and not unread
        cdef uint64_t last = unread - 1 if unread else room.last  # that the page covers
        if has_unsaved and may_wait and not view.is_failing:
            return None
        if has_unsaved and view.is_failing:
            begin(&listing, &request, FROM_MEMORY, True)
        else:
            begin(&listing, &request, last << TAG_BITS | <uint64_t>view.progress.tag, unread != 0)
        if not request.flags & OMITS_IDS:
            add_ids(&listing, entries)
        if request.has_times:
            add_dates(&listing, find_dates(view, &request, room, since_s, unread // SECOND))
        answers = copy_wanted(view, &request, room.name, entries)
        answers.append((cores.LISTING, listing.data[:listing.size]))
        return answers

    cpdef list screen(self, view, list entries):
        """For stand_in.py, which leaves out more than the damaged file's tables know."""
        return entries

    cdef tuple find_page(self, view, address, const Request *request, room, int64_t since_s):
        """Returns its entries, and the place of the next packet, or 0 if the room ends here."""
        cdef int64_t first = max(since_s, <int64_t>room.first_s) * SECOND
        cdef int64_t after = max(read_cursor(view, request, room.last), first - 1)
        if after >= <int64_t>room.last:
            return [], 0
        if request.digest and not request.cursor:
            may_sum = room.packets <= SHORT_LOOKS or self.allow_search(view, address)
            if may_sum and view.find_digest(room, after, LONG_LOOKS) == request.digest:
                return [], 0  # the reader lacks nothing
        entries, unread = self.list_entries(view, request, room, after, SHORT_LOOKS)
        if unread and len(entries) < PAGE_PACKETS and self.allow_search(view, address):
            return self.list_entries(view, request, room, after, LONG_LOOKS)
        return entries, unread

    cdef tuple find_named(self, view, question, const Request *request, room):
        """As find_page(). None: that would take a search, so the reader must ask again later."""
        cdef srp.Span message = request.message
        prefixes = question.data[message.at + NAMES_AT:message.at + message.len]
        serials = chosen.find_serials(view, room, prefixes)
        if len(serials) > SHORT_LOOKS and not self.allow_search(view, question.address):
            return None
        after = read_cursor(view, request, room.last)
        return chosen.list_entries(view, room, serials, after, PAGE_PACKETS)

    cdef tuple list_entries(self, view, const Request *request, room, after, looks):
        cdef bint omits_bulk = request.flags & OMITS_BULK
        if request.flags & OMITS_PAYLOADS and not omits_bulk:
            return self.payloads.list_others(view, room, after, looks, PAGE_PACKETS)
        return view.list_entries(room, after, looks, PAGE_PACKETS, omits_bulk=omits_bulk)

    cdef bint allow_search(self, view, address) except -1:
        """Without a search the reader still advances, but it needs more pages."""
        if view.now_s != self.second:
            self.second = view.now_s
            self.searches.clear()
        is_busy = self.searches.total() >= SEARCHES_PER_SECOND
        if is_busy or self.searches[address] >= SEARCHES_PER_ADDRESS:
            return False
        self.searches[address] += 1
        return True


cdef list answer_parts(view, const Request *request, room, bint has_unsaved, bint may_wait):
    """Sends fragments of one event. In place of a cursor, the listing has those that we hold."""
    cdef Listing listing
    cdef uint64_t bit, held = 0
    wanted = []
    parts = view.list_parts(room, request.event, request.first_part, PAGE_PACKETS)
    for part, serial in parts.items():
        bit = <uint64_t>1 << <int>(part - request.first_part)
        held |= bit
        if request.parts & bit:
            wanted.append(serial)
    cdef bint may_be_in_cache = has_unsaved and not wanted
    if may_be_in_cache and may_wait and not view.is_failing:
        return None
    if may_be_in_cache and view.is_failing:
        begin(&listing, request, held, CANNOT_TELL)
    else:
        begin(&listing, request, held, judge_head(view, request, room, has_unsaved))
    add_dates(&listing, times.Dates(0, 0, 0))
    found = {stored.serial: stored for stored in select(view, room.name, wanted)}
    answers = [(cores.PAGED, copy_packet(view, found[n], True)) for n in wanted if n in found]
    answers.append((cores.LISTING, listing.data[:listing.size]))
    return answers


cdef uint8_t judge_head(view, const Request *request, room, bint has_unsaved) except 0:
    """A reader gives up an event whose head we lack, so we say that only if it cannot yet come."""
    if view.list_parts(room, request.event, 0, 1):
        return HAS_HEAD
    return CANNOT_TELL if has_unsaved or view.is_provisional else LACKS_HEAD


def is_listing(question):
    """Whether the request wants no packets of a page that an earlier one has listed."""
    return read_request(question.data).wanted == 0


def send_to_memory(question):
    """While the archive cannot be read, the cache has the newest packets."""
    cdef Request request = read_request(question.data)
    cdef Listing listing
    begin(&listing, &request, FROM_MEMORY, True)
    if request.has_times:
        add_dates(&listing, times.Dates(0, 0, 0))
    return [(cores.LISTING, listing.data[:listing.size])]


# --- the request ---

cdef uint64_t get64(const uint8_t *at) noexcept:
    return <uint64_t>srp.get32(at) << 32 | srp.get32(at + 4)


cdef Request read_request(bytes data) except *:
    cdef const uint8_t *datagram = data
    cdef uint8_t message[REQUEST_BYTES]
    cdef srp.Frame frame
    cdef Request request
    if srp.decode(datagram, <uint32_t>len(data), &frame) != srp.OK:
        raise ValueError("the core has passed on a malformed request")
    cdef srp.Span body = frame.field[srp.MESSAGE], label = frame.field[srp.USR1]
    cdef srp.Span room = frame.field[srp.SUBCLUSTER_ID]
    memset(message, 0, sizeof(message))
    memcpy(message, datagram + body.at, min(<size_t>body.len, sizeof(message)))
    memset(&request, 0, sizeof(request))
    memcpy(request.token, message, TOKEN_BYTES)
    request.cursor = get64(message + CURSOR_AT)
    request.wanted = get64(message + WANTED_AT)
    request.name_end = room.at + room.len
    request.message = body
    request.has_times = label.len == 1 and datagram[label.at] == labels.SOCKET_REQUEST
    if request.has_times:  # it has the cookie in place of a digest
        request.since = srp.get32(message + SINCE_AT)
        request.flags = message[FLAGS_AT]
        request.event = <int64_t>get64(message + EVENT_AT)
        request.first_part = srp.get32(message + FIRST_PART_AT)
        request.parts = get64(message + PARTS_AT)
    else:
        request.digest = srp.get32(message + DIGEST_AT)
    return request


cdef int64_t find_since_s(view, const Request *request) except? -1:
    cdef int64_t now_s = view.now_s, skew_s = view.skew_s
    if not request.has_times:
        return now_s - <int64_t>view.store.settings.current_s
    if not request.since:
        return 0
    # A time in the future is from a wrong clock. Its age wraps, so the page omits nothing.
    return now_s - <uint32_t>(now_s + skew_s - request.since)


cdef int64_t read_cursor(view, const Request *request, int64_t last) except -1:
    cdef int64_t place = request.cursor >> TAG_BITS, tag = request.cursor % (1 << TAG_BITS)
    # A place can be ahead after a return to a snapshot.
    cdef bint is_ahead = place > max(last, (<int64_t>view.now_s + 1) * SECOND)
    return place if tag == <int64_t>view.progress.tag and not is_ahead else 0


# --- the listing ---

cdef void add32(Listing *listing, uint32_t value) noexcept:
    srp.put32(listing.data + listing.size, value)
    listing.size += 4


cdef void add64(Listing *listing, uint64_t value) noexcept:
    add32(listing, <uint32_t>(value >> 32))
    add32(listing, <uint32_t>value)


cdef void begin(Listing *listing, const Request *request, uint64_t cursor, uint8_t more) noexcept:
    memset(listing.data, 0, IDS_AT)
    memcpy(listing.data, request.token, TOKEN_BYTES)
    listing.size = CURSOR_AT
    add64(listing, cursor)
    listing.data[MORE_AT] = more
    listing.size = IDS_AT


cdef void add_ids(Listing *listing, list entries) except *:
    for _, short_id, _ in entries[:PAGE_PACKETS]:
        if not isinstance(short_id, int):
            raise DamageError("its index has an ID that is no number")
        add64(listing, <uint64_t><int64_t>short_id)


cdef void add_dates(Listing *listing, times.Dates dates) noexcept:
    add32(listing, dates.read)
    add32(listing, dates.next_since)
    add32(listing, dates.reach)


cdef times.Dates find_dates(view, const Request *request, room, int64_t since_s,
                            int64_t unread_s) except *:
    store = view.store
    is_retained = bool(store.settings.own_retention_s.get(room.cluster))
    cdef times.Facts facts = times.Facts(
        now_s=view.now_s,
        skew_s=view.skew_s,
        linked_s=view.linked_s,
        saved_s=view.progress.saved_s,
        began_s=store.meta.began_s,
        misdated_s=store.clock.misdated_s,
        overaged_s=store.clock.overaged_s,
        overlap_s=OVERLAP_S,
        rounding_s=ROUNDING_S,
        keep_s=room.keep_s,
        oldest_s=room.oldest_s,
        lost_s=view.find_loss_s(room),
        since_s=since_s,
        unread_s=unread_s or view.now_s,
        is_provisional=view.is_provisional,
        is_first_visit=request.flags & FIRST_VISIT,
        rebuilds=is_retained and not request.flags & HAS_STATE,
    )
    return times.find_dates(&facts)


# --- the packets ---

cdef list copy_wanted(view, const Request *request, bytes name, list entries):
    cdef Py_ssize_t n
    if not request.wanted:
        return []
    serials = [entries[n][2] for n in range(len(entries)) if request.wanted >> n & 1]
    return [
        (cores.PAGED, copy_packet(view, stored, is_last_hop=request.has_times))
        for stored in sorted(select(view, name, serials), key=PLACE_OF)
    ]


cdef list select(view, bytes name, list serials):
    """An index can be damaged too, so this checks the room."""
    if not serials:
        return []
    found = view.select(f"serial IN ({', '.join('?' * len(serials))})", *serials)
    return [stored for stored in found if stored.data.startswith(name, srp.FIELDS_OFFSET)]


cpdef bytes copy_packet(view, stored, bint is_last_hop):
    """A copy has the time that is left. With its first ttl, the packet would never expire.

    is_last_hop: keeps the reference peer from passing the copy on
    """
    cdef int64_t place, deadline_s, now_s = view.now_s, left_ms
    cdef uint8_t copy[srp.DATAGRAM_MAX]
    cdef bytes data
    _, place, deadline_s, _, data = stored
    cdef size_t size = len(data)
    if not srp.FIELDS_OFFSET <= size <= sizeof(copy):
        raise DamageError("a packet has an impossible size")
    memcpy(copy, <const uint8_t *>data, size)
    cdef int64_t ttl_ms = srp.get32(copy + srp.TTL_OFFSET)
    cdef int64_t left_s = min(ttl_ms // 1000, <int64_t>view.store.settings.ttl_s)
    left_s -= now_s - place // SECOND
    if left_s < 0:
        left_ms = COPY_TTL_MS
    elif deadline_s:
        left_ms = packets.clamp_own_ttl_ms(min(1000 * (deadline_s - 1 - now_s), ttl_ms))
        if left_ms == COPY_TTL_MS:  # by which socket-relay.js knows an expired packet
            left_ms -= 1
    else:
        left_ms = max(1000 * left_s, 1)
    if is_last_hop or left_s < 0:
        srp.put32(copy + srp.HOPS_OFFSET, srp.HOPS_MAX)
    srp.put32(copy + srp.TTL_OFFSET, <uint32_t>left_ms)
    return copy[:size]
