"""Sends peers the packets that they lack (draft STATE_6).

A summary has sixteen hashes for the packetIds that start with a prefix, one for each next digit.
Two peers compare their summaries. If one has no packet for a digit, the other sends its packets. If
the hashes differ, they compare summaries with a prefix that is longer by this digit.

Each peer has at most one job. It sends summaries, then packets of the peer's own rooms, then all
others, then retained ones (retention.pxd), at a rate that a peer can handle. Current clients mostly
use catchup.pxd instead.
"""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from srpnode.core cimport counters, dedup, membership, output, selection, srp, state
from srpnode.core.access cimport permissions, rate
from srpnode.core.cache cimport labels, pages, publish, retention, summary
from srpnode.core.contact cimport traits, validation
from srpnode.core.control cimport events
from srpnode.core.state cimport Cells, Packet, Range, State, SyncJob

cdef enum:
    STEP_PACKETS = 4            # packets in a step; the reference peer handles 700 a second
    GATHER_US = 20000           # a new job waits for further summaries of its peer
    NO_SHARE_US = 1000000       # pause when the peer's limit is used up
    AT_ONCE = 8                 # up to so many packets are sent without a job
    WALK = 64                   # entries looked at in one step
    SEARCH = 32                 # jobs looked at when one has to end for a newcomer
    SMALL = 5000                # a cache with fewer packetIds is hashed before it is compared …
    FRESH_WITHIN_US = 300000    # … if that takes no longer than this
    OFFER_US = 6000000          # least time between two offers to a peer; it doubles …
    OFFER_PAUSES = 7            # … up to this number of times, less one
    SEEN_MS = 1000
    REFILL_US = 600000000       # a configured peer gets all our packets once in this time
    REFILL_LEAST = 1024         # packets for it in this time, however few we have
    NS_PER_US = 1000
    REFILL_KEEP_ALIVES = 6      # a client offers its cache to the nodes so long after an outage
    QUIET_US = 1000000          # a comparison has ended after this time without a summary
    END_COPIES = 2
    END_COPIES_MS = 500         # an end within this time of another is its copy
    CELL_DIGITS = 3
    CELLS = 4096

# Member.owed: which cached packets of a room the member still gets.
cdef enum:
    LACKING = 1
    WHOLE = 2

# --- ranges of ids ---

cdef inline bint covers(const Cells *cells, const uint8_t *id) noexcept nogil:
    cdef uint32_t cell = srp.get32(id) >> (32 - 4 * CELL_DIGITS)
    return cells.word[cell // 64] >> cell % 64 & 1

cdef inline void mark(Cells *cells, const srp.Prefix *bucket, const Cells *unless) noexcept nogil:
    """Adds the cells that a bucket touches."""
    cdef uint32_t i
    cdef uint32_t first = 0
    cdef uint32_t count = CELLS
    cdef uint64_t bits
    for i in range(min(<uint32_t>bucket.len, <uint32_t>CELL_DIGITS)):
        count //= 16
        first += bucket.digit[i] * count
    bits = ((<uint64_t>1 << count) - 1) << first % 64 if count < 64 else ~<uint64_t>0
    for i in range(first // 64, (first + count + 63) // 64):
        cells.word[i] |= bits & ~unless.word[i]

cdef inline uint32_t first_cell(const Cells *cells) noexcept nogil:
    """CELLS if the set is empty."""
    cdef uint32_t i
    for i in range(CELLS // 64):
        if cells.word[i] != 0:
            return 64 * i + srp.bits_of(~cells.word[i] & (cells.word[i] - 1))
    return CELLS

cdef inline bint first_bucket(const Range *r, srp.Prefix *bucket) noexcept nogil:
    """Finds the lowest bucket of a range. Returns False if the range is empty."""
    cdef uint8_t digit = 0
    if r.digits == 0:
        return False
    while not (r.digits >> digit) & 1:
        digit += 1
    bucket[0] = r.prefix
    bucket.digit[bucket.len] = digit
    bucket.len += 1
    return True

# --- jobs ---

cdef inline bint has_packets_left(const SyncJob *job) noexcept nogil:
    return job.in_pass or job.has_reported or first_cell(&job.others) != CELLS

cdef inline void end_job(State *s, SyncJob *job) noexcept nogil:
    cdef srp.Peer *p = srp.peer_of(&s.peers, job.peer)
    if p != NULL:
        p.sync_job = 0
    job.peer = 0
    s.sync.active -= 1

cdef inline bint awaits_rooms(State *s, const SyncJob *job, const srp.Peer *p) noexcept nogil:
    """Whether a job may still send packets of its peer's own rooms. Looks at a few of them."""
    cdef uint32_t _, m = p.members if job.in_pass or job.has_reported else srp.NONE
    for _ in range(SEARCH):
        if m == srp.NONE \
                or srp.store_room(&s.cache, s.peers.cluster[s.peers.member[m].cluster].key) != NULL:
            break
        m = s.peers.member[m].peer_next
    return m != srp.NONE or job.retained_room != 0

cdef inline bint gives_way(State *s, const SyncJob *job, const SyncJob *next_job,
                           const srp.Peer *newcomer) noexcept nogil:
    """Whether a job may end for a newcomer.

    It may if its peer already has the packets of its rooms, or has to wait for its limit. It
    also may if the next job is of the same /24, and the newcomer is of another one.
    """
    cdef srp.Peer *p = srp.peer_of(&s.peers, job.peer)
    cdef srp.Peer *other = srp.peer_of(&s.peers, next_job.peer)
    cdef uint32_t network
    if p == NULL or (not job.offers and job.compare.digits == 0
                     and (not awaits_rooms(s, job, p)
                          or job.next_us - s.now.us > GATHER_US)):
        return True
    network = srp.network_of(p.endpoint.addr)
    return other != NULL and p != other and srp.network_of(other.endpoint.addr) == network \
        and srp.network_of(newcomer.endpoint.addr) != network

cdef inline void make_room(State *s, const srp.Peer *newcomer) noexcept nogil:
    """Ends a job for a newcomer. Looks at some jobs, and continues there the next time."""
    cdef uint32_t i, at
    for i in range(min(s.sync.capacity, <uint32_t>SEARCH)):
        at = (s.sync.next + i) % s.sync.capacity
        if gives_way(s, &s.sync.job[at], &s.sync.job[(at + 1) % s.sync.capacity], newcomer):
            s.sync.next = at
            end_job(s, &s.sync.job[at])
            return
    s.sync.next = (s.sync.next + SEARCH) % s.sync.capacity

cdef inline SyncJob *job_of(State *s, srp.Peer *p) noexcept nogil:
    """The job of a peer, perhaps a new one. Returns NULL (counted) if there is no free place."""
    cdef uint32_t i, at
    if p.sync_job != 0:
        return &s.sync.job[p.sync_job - 1]
    if s.sync.active == s.sync.capacity:
        make_room(s, p)
    if s.sync.active < s.sync.capacity:
        for i in range(s.sync.capacity):
            at = (s.sync.next + i) % s.sync.capacity
            if s.sync.job[at].peer == 0:
                srp.memset(&s.sync.job[at], 0, sizeof(SyncJob))
                s.sync.next = (at + 1) % s.sync.capacity
                s.sync.job[at].peer = srp.handle_of(&s.peers, p)
                s.sync.job[at].since_us = s.now.us
                s.sync.job[at].next_us = s.now.us + GATHER_US
                s.sync.active += 1
                p.sync_job = <uint16_t>(at + 1)
                state.wake(s, state.SYNC, s.now.us)
                return &s.sync.job[at]
    state.drop(s, counters.DROP_SYNC_JOBS)
    return NULL

cdef inline bint is_current_node(const srp.Peer *p) noexcept nogil:
    return p.flags & srp.PEER_INDEXED and p.traits & traits.SERVES_ROOMS

cdef inline bint may_start(const State *s, const srp.Peer *p) noexcept nogil:
    """A node leaves it to current clients to start a comparison."""
    if s.is_client:
        return summary.is_exchanged_with(s, p)
    return not p.traits & traits.FETCHES_ROOMS

cdef inline void offer(State *s, srp.Peer *p) noexcept nogil:
    """Lets a job send our summary to a peer that connects.

    The time between two offers doubles, because some caches always differ: each peer keeps packets
    of other clusters.
    """
    cdef SyncJob *job
    if s.now.us < p.next_sync_us or not may_start(s, p) or permissions.is_shut_out(s, p) \
            or (p.flags & srp.PEER_METERED and p.members == srp.NONE):
        return
    job = job_of(s, p)
    if job == NULL:
        return
    job.offers = True
    p.next_sync_us = s.now.us + (<int64_t>OFFER_US << max(p.sync_pauses - 1, 0))
    if p.sync_pauses < OFFER_PAUSES:
        p.sync_pauses += 1
    s.counter[counters.SYNCS_STARTED] += 1

cdef inline void begin_refill(State *s) noexcept nogil:
    """We were cut off, or a node has restarted, so the nodes may lack packets that we hold."""
    cdef uint32_t i
    if s.cache.held != 0:
        s.sync.refill_until_us = s.now.us + REFILL_KEEP_ALIVES * s.keep_alive_us
        for i in range(s.peers.indexed_count):
            s.peers.peer[s.peers.indexed[i]].next_sync_us = 0

cdef inline void offer_to_nodes(State *s) noexcept nogil:
    cdef uint32_t i
    if s.now.us < s.sync.refill_until_us:
        for i in range(s.peers.indexed_count):
            offer(s, &s.peers.peer[s.peers.indexed[i]])

cdef inline void note_synced(State *s, srp.Peer *p) noexcept nogil:
    if p.flags & srp.PEER_INDEXED and not p.is_synced:
        p.is_synced = True
        events.log(s, events.CACHE_SYNCED, 0, p.endpoint, p.id)

cdef inline void note_equal(State *s, srp.Peer *p) noexcept nogil:
    """A ping has the hash of our cache. It may be stale, so a current node has to confirm it."""
    p.sync_pauses = 0
    if not is_current_node(p):
        note_synced(s, p)
    elif not p.is_synced and not s.is_client:
        offer(s, p)

cdef inline void on_end(State *s, srp.Peer *p) noexcept nogil:
    """Another node has sent what a comparison showed.

    That comparison may have covered only one digit, and packets may have been lost. Unless the
    hashes agree, we therefore compare the whole caches again, and wait for that end. A node that is
    still sending does not, because it would send its remaining packets twice.
    """
    cdef bint is_sending = p.sync_job != 0 and has_packets_left(&s.sync.job[p.sync_job - 1])
    cdef bint is_equal = p.summary != 0 \
        and srp.memcmp(&p.summary, s.cache.top, sizeof(p.summary)) == 0
    if p.is_synced or not p.flags & srp.PEER_INDEXED \
            or not dedup.remember(s, &s.dedup.others, srp.hash(&s.key, p.id, 32), END_COPIES_MS):
        return
    if is_equal or is_sending or p.is_rechecked:
        note_synced(s, p)
        return
    p.is_rechecked = True
    p.next_sync_us = 0
    offer(s, p)

cdef inline void offer_retained(State *s, srp.Peer *p) noexcept nogil:
    """Starts a job for a new member's retained packets. Each heartbeat tries again.

    Such a job is long, and starts over if it gives way. So it leaves half of the places free.
    """
    if retention.review_members(s, p) != NULL and 2 * s.sync.active < s.sync.capacity:
        job_of(s, p)

cdef inline void send_room(State *s, srp.Peer *p, uint64_t room) noexcept nogil:
    """Sends a room's packets to a new member that does not request them itself.

    Its older rooms keep their turn, because the join may be forged.
    """
    cdef srp.Member *m
    cdef SyncJob *job
    if retention.has_packets(s, room):
        offer_retained(s, p)
    if p.traits & traits.FETCHES_ROOMS or srp.store_room(&s.cache, room) == NULL:
        return
    m = srp.membership(&s.peers, p, srp.find_cluster(&s.peers, room))
    if m == NULL:
        return
    m.owed = WHOLE  # without a job now, the peer's next one sends it
    job = job_of(s, p)
    if job != NULL:
        job.in_pass = True
        job.next_us = min(job.next_us, s.now.us + GATHER_US)

cdef inline bint add_lacking(State *s, srp.Peer *p, const srp.Prefix *bucket) noexcept nogil:
    """Lets the peer's job send a bucket, unless it does so already. False if it gets no job."""
    cdef SyncJob *job = job_of(s, p)
    if job != NULL:
        mark(&job.reported, bucket, &job.lacks)
        job.has_reported = True
    return job != NULL

cdef inline bint takes_other_rooms(const State *s, const srp.Peer *p) noexcept nogil:
    """A member that is not entitled yet loses nothing, because its join brings its room."""
    return not p.flags & srp.PEER_METERED and permissions.is_entitled(s, p)

cdef inline void begin_pass(State *s, SyncJob *job, const srp.Peer *p) noexcept nogil:
    """Starts a pass through the peer's rooms, for the packets that it has reported as lacking."""
    cdef uint32_t i, m = p.members
    job.lacks = job.reported
    srp.memset(&job.reported, 0, sizeof(Cells))
    job.has_reported = False
    job.in_pass = True
    if takes_other_rooms(s, p):
        for i in range(CELLS // 64):
            job.others.word[i] |= job.lacks.word[i] & ~job.taken.word[i]
            job.taken.word[i] |= job.lacks.word[i]
    while m != srp.NONE:
        s.peers.member[m].owed = max(s.peers.member[m].owed, <uint16_t>LACKING)
        m = s.peers.member[m].peer_next

cdef inline void begin_room(State *s, SyncJob *job, const srp.Peer *p) noexcept nogil:
    """Turns to the peer's oldest room that is owed packets, or ends the pass."""
    cdef uint32_t m = p.members
    cdef srp.Member *oldest = NULL
    while m != srp.NONE:
        if s.peers.member[m].owed != 0:
            oldest = &s.peers.member[m]
        m = s.peers.member[m].peer_next
    if oldest == NULL:
        job.in_pass = False
        srp.memset(&job.lacks, 0, sizeof(Cells))
        return
    job.room = s.peers.cluster[oldest.cluster].key
    job.owed = oldest.owed
    job.cursor = 0
    job.until = s.cache.serial
    oldest.owed = 0

# --- sending packets ---

cdef inline bint allow_refill(State *s, const srp.Peer *p) noexcept nogil:
    """Whether a configured peer gets one more packet from the cache (counted if not).

    Its other limits are high, and anybody can ask for all packets in its name. A restart renews
    this limit (ping.note_introducer).
    """
    cdef srp.Rate whole_cache = srp.rate_of(max(s.cache.count, <uint32_t>REFILL_LEAST),
                                            REFILL_US * <int64_t>NS_PER_US)
    if rate.take(s, rate.of_endpoint(s, p.endpoint, rate.REFILLS), &whole_cache, 1, rate.ALL):
        return True
    state.drop(s, counters.DROP_SYNC_SHARE)
    return False

cdef inline bint is_of_member(State *s, const srp.Peer *p, uint32_t entry) noexcept nogil:
    return membership.is_member(s, p, srp.store_room_of(&s.cache, entry))

cdef inline bint send_entry(State *s, srp.Peer *p, uint32_t entry) noexcept nogil:
    """Sends one packet. Returns False if there is no room or a limit is used up."""
    cdef uint32_t share = output.STORED, size
    cdef uint8_t *at
    if p.flags & srp.PEER_INDEXED:
        if not allow_refill(s, p):
            return False
    elif not is_of_member(s, p, entry):
        if not takes_other_rooms(s, p):
            return True
        share = output.FOREIGN
        if not selection.allow_stored_crossing(s, entry, False):
            return False
    at = output.reserve(s)
    if at == NULL:
        return False
    size = publish.copy_entry(s, entry, at)
    if not output.send_replicated(s, p, at, size, share):
        return False
    s.counter[counters.SYNC_PACKETS] += 1
    return True

cdef inline bint send_history(State *s, srp.Peer *p, uint32_t entry) noexcept nogil:
    """Sends a packet to a new member of its room.

    A join with our cookie is not forged, so a node waives sync_per_minute. The other members have
    the packet already, so the copy has the last hop.
    """
    cdef uint8_t *at
    cdef uint32_t size = s.cache.entry[entry].size
    if s.is_client or not p.flags & srp.PEER_SENDS_COOKIE:
        return send_entry(s, p, entry)
    at = output.reserve(s)
    if at == NULL or not output.has_bandwidth(s, p, size):
        return False
    publish.copy_entry(s, entry, at)
    srp.put32(at + srp.HOPS_OFFSET, srp.HOPS_MAX)
    s.counter[counters.SYNC_PACKETS] += 1
    return output.send(s, p, at, size, output.BULK)

cdef inline uint32_t serve_rooms(State *s, SyncJob *job, srp.Peer *p,
                                 uint32_t packets) noexcept nogil:
    """Sends packets of the peer's own rooms.

    Returns the number of packets that may still be sent in this step, or 0 if the job has to wait.
    """
    cdef uint32_t entry, _
    cdef bint is_sent
    for _ in range(WALK):
        if job.has_reported and not job.in_pass:
            begin_pass(s, job, p)
        if packets == 0 or not job.in_pass:
            return packets
        if job.owed == 0:
            begin_room(s, job, p)
            continue
        entry = srp.store_following(&s.cache, job.room, job.cursor)
        if entry == srp.NONE or <int>(s.cache.entry[entry].serial - job.until) >= 0:
            job.owed = 0
            continue
        if job.owed == WHOLE or covers(&job.lacks, s.cache.entry[entry].id):
            if job.owed == WHOLE:
                is_sent = send_history(s, p, entry)
            else:
                is_sent = send_entry(s, p, entry)
            if not is_sent:
                job.next_us = s.now.us + NO_SHARE_US
                return 0
            packets -= 1
        job.cursor = srp.store_cursor(&s.cache, entry)
    return 0

cdef inline void serve_others(State *s, SyncJob *job, srp.Peer *p, uint32_t packets) noexcept nogil:
    """Sends packets of other rooms in the order of packetIds. Only a node waits for its limit."""
    cdef uint32_t entry, i, _
    cdef srp.Prefix bucket
    bucket.len = CELL_DIGITS
    for _ in range(4 * WALK):
        if not job.started:
            job.cell = first_cell(&job.others)
        if packets == 0 or job.cell == CELLS:
            return
        for i in range(CELL_DIGITS):
            bucket.digit[i] = job.cell >> 4 * (CELL_DIGITS - 1 - i) & 15
        entry = srp.store_after(&s.cache, &bucket, job.last_id if job.started else NULL,
                                job.last_content)
        if entry == srp.NONE:
            job.others.word[job.cell // 64] &= ~(<uint64_t>1 << job.cell % 64)
            job.started = False
            continue
        if srp.store_is_current(&s.cache, entry) and not is_of_member(s, p, entry):
            if not send_entry(s, p, entry):
                job.next_us = s.now.us + NO_SHARE_US
                if not p.flags & srp.PEER_INDEXED:
                    srp.memset(&job.others, 0, sizeof(Cells))
                    job.started = False
                return
            packets -= 1
        job.started = True
        srp.copy_id(job.last_id, s.cache.entry[entry].id)
        job.last_content = s.cache.entry[entry].content

cdef inline bint serve_retained(State *s, SyncJob *job, srp.Peer *p) noexcept nogil:
    """Sends retained packets of a room that the peer has newly joined. False if none are left."""
    cdef srp.Member *m = retention.review_members(s, p)
    cdef uint64_t room
    cdef uint32_t entry, _
    if m == NULL:
        return False
    room = srp.retained_room(s.peers.cluster[m.cluster].key)
    if room != job.retained_room:
        job.retained_room = room
        job.retained_cursor = 0
    for _ in range(STEP_PACKETS):
        entry = srp.store_following(&s.cache, room, job.retained_cursor)
        if entry == srp.NONE:
            m.is_new = False
            break
        if not send_history(s, p, entry):
            job.next_us = s.now.us + NO_SHARE_US
            break
        job.retained_cursor = srp.store_cursor(&s.cache, entry)
    return True

# --- working on jobs ---

cdef inline bint wait_for_another(State *s, srp.Peer *p) noexcept nogil:
    """Has a peer wait while another one sends us its packets. Returns False if none does.

    A new peer connects to about twenty others within a second. If it asked all of them, it would
    get each packet twenty times.
    """
    cdef uint32_t handle = srp.handle_of(&s.peers, p)
    if s.subscriptions.count == 0 or s.now.us >= s.backfill.until_us \
            or s.backfill.source == handle \
            or srp.peer_of(&s.peers, s.backfill.source) == NULL or summary.takes_all_from(s, p):
        return False
    s.backfill.next = handle
    state.wake(s, state.TAKE_UP_OFFER, s.backfill.until_us)
    return True

cdef inline void compare_below(State *s, srp.Peer *p, const srp.Prefix *bucket) noexcept nogil:
    """Sends our summary of a bucket in which two caches differ.

    After a start, the first peer that gets one has some time to send its packets before we ask
    others. It gets this time only once, or it could keep us from asking others.
    """
    if summary.send(s, p, bucket) and s.subscriptions.count != 0 and s.backfill.source == 0:
        s.backfill.source = srp.handle_of(&s.peers, p)
        s.backfill.until_us = s.now.us + 3 * state.SECOND_US // 2

cdef inline void serve_summaries(State *s, SyncJob *job, srp.Peer *p) noexcept nogil:
    """Sends the summaries of a job, as many as this step has time for."""
    cdef srp.Prefix bucket
    if job.offers:
        # If new packets keep coming, the summary is never up to date. The offer is sent anyway: the
        # summaries with longer prefixes that follow are exact.
        if summary.is_stale(s) and s.cache.count < SMALL \
                and s.now.us - job.since_us < FRESH_WITHIN_US:
            s.sync.refresh_us = 0
            state.wake(s, state.REFRESH_SUMMARY, s.now.us)
            return
        bucket.len = 0
        if not wait_for_another(s, p):
            summary.send(s, p, &bucket)
        job.offers = False
    while first_bucket(&job.compare, &bucket) and summary.allow_in_step(s, &bucket):
        compare_below(s, p, &bucket)
        job.compare.digits &= ~(<uint16_t>1 << bucket.digit[bucket.len - 1])

cdef inline void finish(State *s, SyncJob *job, srp.Peer *p) noexcept nogil:
    """Ends a job that has sent everything. Another node is told once it has stopped comparing."""
    cdef output.Writer w
    cdef uint32_t _
    if job.compared_us != 0:
        if s.now.us - job.compared_us < QUIET_US and s.now.us - job.since_us < state.MINUTE_US:
            return
        output.start(&w, srp.SYNC)
        for _ in range(END_COPIES):
            pages.send(s, p, &w, labels.END)
    end_job(s, job)

cdef inline void serve(State *s, SyncJob *job, srp.Peer *p) noexcept nogil:
    """Does one step of a job."""
    cdef uint32_t left
    job.next_us = s.now.us + summary.STEP_US
    serve_summaries(s, job, p)
    left = serve_rooms(s, job, p, STEP_PACKETS)
    if left != 0:
        serve_others(s, job, p, left)
    if job.offers or job.compare.digits != 0 or has_packets_left(job):
        return
    if not serve_retained(s, job, p):
        finish(s, job, p)

cdef inline int64_t work_on_jobs(State *s) noexcept nogil:
    cdef uint32_t i
    cdef uint32_t seen = 0
    cdef uint32_t active = s.sync.active
    cdef SyncJob *job
    cdef srp.Peer *p
    for i in range(s.sync.capacity):
        if seen == active:
            break
        job = &s.sync.job[i]
        if job.peer == 0:
            continue
        seen += 1
        p = srp.peer_of(&s.peers, job.peer)
        if p == NULL or not validation.is_validated(s, p):
            end_job(s, job)
        elif job.next_us <= s.now.us:
            serve(s, job, p)
    return s.now.us + (summary.STEP_US if s.sync.active != 0 else state.MINUTE_US)

# --- receiving ---

ctypedef struct Summary:
    srp.Prefix prefix
    uint8_t hash[20]
    uint32_t mask
    uint8_t bucket[16][20]

cdef inline bint read_summary(State *s, Packet *packet, Summary *theirs) noexcept nogil:
    """Reads a peer's summary.

    Returns False (counted) if it is repeated or invalid, or if a limit forbids to compute ours.
    """
    cdef srp.Span id = packet.frame.field[srp.PACKET_ID]
    cdef srp.Span m = packet.frame.field[srp.MESSAGE]
    # The key has the sender, because all new peers send the same summary.
    cdef uint64_t key = srp.hash(&s.key, packet.data + id.at, id.len) ^ srp.handle_of(&s.peers,
                                                                                      packet.sender)
    if not dedup.remember(s, &s.dedup.others, key, SEEN_MS):
        state.drop(s, counters.DROP_DUPLICATE)
        return False
    if srp.read_summary(packet.data + m.at, m.len, &theirs.prefix, theirs.hash, &theirs.mask,
                        theirs.bucket) != 0:
        state.drop(s, counters.DROP_SUMMARY)
        return False
    if not summary.allow_hashing(s, packet.sender,
                                 srp.store_summary_work(&s.cache, &theirs.prefix)):
        return False
    if theirs.prefix.len == 0 and summary.is_stale(s) and s.cache.count < SMALL \
            and summary.allow_hashing(s, packet.sender, s.cache.count):
        while not srp.store_refresh(&s.cache, summary.REFRESH_IDS):
            pass
    return True

cdef inline bint send_bucket(State *s, srp.Peer *p, const srp.Prefix *bucket) noexcept nogil:
    """Sends all packets of a small bucket. Returns False if a job has to send the rest.

    Two nodes that start to compare at once report each large gap twice. Their job sends it once.
    """
    cdef uint32_t entry = srp.store_after(&s.cache, bucket, NULL, 0)
    if srp.store_below(&s.cache, bucket) > AT_ONCE \
            or (is_current_node(p) and bucket.len <= CELL_DIGITS):
        return False
    while entry != srp.NONE:
        if srp.store_is_current(&s.cache, entry) and not send_entry(s, p, entry) \
                and (p.flags & srp.PEER_INDEXED or is_of_member(s, p, entry)):
            return False
        entry = srp.store_after(&s.cache, bucket, s.cache.entry[entry].id,
                                s.cache.entry[entry].content)
    return True

cdef inline void on_sync(State *s, Packet *packet) noexcept nogil:
    """Compares a peer's summary with ours.

    Sends packets that the peer lacks, and longer summaries where the hashes differ.
    """
    cdef Summary theirs, ours
    cdef Range later
    cdef bint has_job = True
    cdef bint is_node = is_current_node(packet.sender)
    cdef srp.Prefix bucket
    cdef SyncJob *job
    cdef uint32_t i
    if not validation.require_cookie(s, packet) \
            or not summary.is_exchanged_with(s, packet.sender) \
            or not read_summary(s, packet, &theirs):
        return
    job = job_of(s, packet.sender) if is_node and not s.is_client else NULL
    if job != NULL:
        job.compared_us = s.now.us
    ours.mask = summary.summarize(s, packet.sender, &theirs.prefix, ours.bucket, ours.hash)
    if srp.memcmp(ours.hash, theirs.hash, 20) == 0 or theirs.prefix.len >= 64 \
            or (theirs.prefix.len == 0 and wait_for_another(s, packet.sender)):
        return
    bucket = theirs.prefix
    later.prefix = theirs.prefix
    later.digits = 0
    bucket.len += 1
    for i in range(16):
        bucket.digit[theirs.prefix.len] = <uint8_t>i
        if not (theirs.mask >> i) & 1:
            if (ours.mask >> i) & 1 and not send_bucket(s, packet.sender, &bucket):
                has_job = has_job and add_lacking(s, packet.sender, &bucket)
        elif not (ours.mask >> i) & 1 and is_node and s.is_client:
            continue  # we only give: our own rooms come page by page
        elif not (ours.mask >> i) & 1 or srp.memcmp(ours.bucket[i], theirs.bucket[i], 20) != 0:
            if summary.allow_in_step(s, &bucket):
                compare_below(s, packet.sender, &bucket)
            else:
                later.digits |= <uint16_t>1 << i
    if later.digits != 0:
        job = job_of(s, packet.sender)
        if job != NULL and job.compare.digits == 0:
            job.compare = later

# --- backfill ---
# A client holds the newest packets, and older ones whose packetId is near to its peerId.
# So no peer has all packets that we missed while we were away. A round asks one peer for each first
# digit of packetIds, a peer whose peerId is near to it. The next round comes soon if many packets
# came, and later if not.

cdef enum:
    FIRST_ROUND_US = 2000000    # after the start, or after a time without datagrams
    DIGIT_US = 250000           # from one digit to the next
    PAUSE_US = 4000000          # after a round with many packets …
    PAUSE_MAX_US = 600000000    # … doubles after each other round, up to this
    MUCH = 16                   # a round with so many packets has many
    FLOWING_US = 3000000        # time without packets after which a digit is asked for again
    SAMPLE = 24                 # peers looked at for one digit

cdef inline srp.Peer *find_holder(State *s, uint32_t digit) noexcept nogil:
    """Looks at some random peers for the one whose peerId is nearest to a digit.

    Returns NULL if none of them has another cache than we.
    """
    cdef uint32_t _, at, far
    cdef uint32_t n = s.peers.live_count + s.peers.indexed_count
    cdef uint32_t best_far = 16
    cdef srp.Peer *p
    cdef srp.Peer *best = NULL
    cdef uint16_t ours
    srp.memcpy(&ours, s.cache.top, 2)
    if n == 0:
        return NULL
    for _ in range(SAMPLE):
        at = state.draw_below(s, n)
        p = &s.peers.peer[s.peers.live[at] if at < s.peers.live_count
                          else s.peers.indexed[at - s.peers.live_count]]
        far = (p.id[0] >> 4) ^ digit
        if far < best_far and p.summary != ours and p.summary != 0 \
                and validation.is_validated(s, p) and may_start(s, p) \
                and not validation.is_silent(s, p):
            best = p
            best_far = far
    return best

cdef inline void begin_rounds(State *s) noexcept nogil:
    """Starts a round soon, because we may have missed packets."""
    s.backfill.pause_us = PAUSE_US
    s.backfill.digit = 0
    s.backfill.came = 0
    s.backfill.source = 0
    state.wake(s, state.BACKFILL, s.now.us + FIRST_ROUND_US)

cdef inline int64_t take_up_offer(State *s) noexcept nogil:
    """Compares caches with the last peer that offered while another peer sent us its packets."""
    cdef srp.Peer *p = srp.peer_of(&s.peers, s.backfill.next)
    if s.now.us < s.backfill.until_us:
        return s.backfill.until_us
    s.backfill.next = 0
    if p != NULL and validation.is_validated(s, p):
        p.next_sync_us = 0
        offer(s, p)
    return s.now.us + state.MINUTE_US

cdef inline int64_t backfill(State *s) noexcept nogil:
    """Asks a peer for the packets of the next digit."""
    cdef uint32_t digit = (s.backfill.digit + s.me.peer_id[0]) & 15
    cdef srp.Prefix prefix
    cdef srp.Peer *p
    if s.peers.live_count + s.peers.indexed_count == 0:
        return s.now.us + PAUSE_MAX_US  # the first datagram of a peer starts a round
    if s.backfill.asked[digit].came == 0 or s.now.us - s.backfill.asked[digit].at_us > FLOWING_US:
        s.backfill.asked[digit].came = 0
        prefix.len = 1
        prefix.digit[0] = <uint8_t>digit
        p = find_holder(s, digit)
        if p != NULL and summary.send(s, p, &prefix):
            s.backfill.asked[digit].peer = srp.handle_of(&s.peers, p)
            s.backfill.asked[digit].at_us = s.now.us
    s.backfill.digit += 1
    if s.backfill.digit < 16:
        return s.now.us + DIGIT_US
    s.counter[counters.SYNC_ROUNDS] += 1
    s.backfill.pause_us = PAUSE_US if s.backfill.came >= MUCH else min(2 * s.backfill.pause_us,
                                                                       <int64_t>PAUSE_MAX_US)
    s.backfill.digit = 0
    s.backfill.came = 0
    return s.now.us + s.backfill.pause_us
