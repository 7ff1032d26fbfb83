"""Sends peers the packets that they lack (draft STATE_6).

A summary has sixteen hashes for the packetIds that start with a prefix, one for each next digit.
Two peers compare their summaries. If one has no packet for a digit, the other sends its packets. If
the hashes differ, they compare summaries with a prefix that is longer by this digit.

Each peer has at most one job. It sends summaries, then packets of the peer's own clusters, then all
others, at a rate that a peer can handle.
"""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from srpnode.core cimport counters, dedup, output, publish, rate, selection, srp, state, validation
from srpnode.core.state cimport Packet, Range, State, SyncJob

cdef enum:
    STEP_US = 10000             # time between two steps of a job
    STEP_PACKETS = 4            # packets in a step; the reference peer handles 700 a second
    GATHER_US = 20000           # a new job waits for further summaries of its peer
    NO_SHARE_US = 1000000       # pause when the peer's limit is used up
    AT_ONCE = 8                 # up to so many packets are sent without a job
    WALK = 64                   # entries looked at in one step
    SEARCH = 32                 # jobs looked at when one has to end for a newcomer
    REFRESH_US = 250000         # time until a changed cache is hashed again …
    REFRESH_ID_US = 40          # … longer by this for each packetId (each costs 0.1 us) …
    REFRESH_MAX_US = 3000000    # … but not longer than this
    REFRESH_IDS = 512           # packetIds hashed in one slice
    SMALL = 5000                # a cache with fewer packetIds is hashed before it is compared …
    FRESH_WITHIN_US = 300000    # … if that takes no longer than this
    OFFER_US = 6000000          # least time between two offers to a peer; it doubles …
    OFFER_PAUSES = 7            # … up to this number of times, less one
    SEEN_MS = 1000
    WORK_AT_ONCE = 125000       # packetIds hashed for summaries; eight times as many in a second
    BASE_WORK = 32              # cost of a summary without packetIds
    STEP_WORK = 2048            # packetIds hashed in one step (0.3 ms)
    LITTLE = 64                 # a summary of fewer packetIds never waits for the next step
    SINCE_MS = 21600000
    REFILL_US = 600000000       # a configured peer gets all our packets once in this time
    REFILL_LEAST = 1024         # packets for it in this time, however few we have
    NS_PER_US = 1000

# --- our summary ---

cdef inline bint is_stale(State *s) noexcept nogil:
    return s.cache.top_dirty or s.cache.refreshing

cdef inline int64_t refresh_summary(State *s) noexcept nogil:
    """Hashes a changed cache again after a while, in slices. Pongs carry this summary."""
    if not is_stale(s):
        return s.now.us + state.MINUTE_US  # a change of the cache wakes this task
    if s.now.us >= s.sync.refresh_us:
        if not srp.store_refresh(&s.cache, REFRESH_IDS + s.cache.count // 256) \
                and s.cache.refreshing:
            return s.now.us + state.SECOND_US // 1000
        s.sync.refresh_us = s.now.us + min(REFRESH_US + REFRESH_ID_US * <int64_t>s.cache.count,
                                           <int64_t>REFRESH_MAX_US)
    return s.sync.refresh_us

cdef inline bint allow_hashing(State *s, srp.Peer *p, uint32_t ids) noexcept nogil:
    """Limits the packetIds that are hashed for one peer, and for all peers."""
    cdef srp.Rate limit = srp.rate_of(WORK_AT_ONCE, state.SECOND_US * NS_PER_US // 8)
    cdef uint32_t units = min(ids + BASE_WORK, <uint32_t>WORK_AT_ONCE)
    if rate.take_share(s, &s.sync.work, &p.sync_work, &limit, units, rate.ALL):
        return True
    state.drop(s, counters.DROP_SYNC_WORK)
    return False

cdef inline bint allow_in_step(State *s, const srp.Prefix *prefix) noexcept nogil:
    """Whether a summary may be made in this step. Other peers wait while it is made."""
    cdef srp.Rate step = srp.rate_of(STEP_WORK, STEP_US * NS_PER_US)
    cdef uint32_t ids = srp.store_summary_work(&s.cache, prefix)
    if ids <= LITTLE:
        return True
    return rate.take(s, &s.sync.step, &step, min(ids, <uint32_t>STEP_WORK), rate.ALL)

cdef inline bint takes_all_from(State *s, const srp.Peer *p) noexcept nogil:
    """Whether a peer sends us all its packets now. The first configured peer does, once.

    Caches are compared by packetId, and anybody can send a newcomer invented packets with the
    packetIds of all that it lacks. So we tell this peer that we have nothing.
    """
    if s.subscriptions.count == 0 or not p.flags & srp.PEER_INDEXED:
        return False
    if s.backfill.giver == 0:
        s.backfill.giver = srp.handle_of(&s.peers, p)
        s.backfill.giver_until_us = s.now.us + state.SECOND_US
    return s.backfill.giver == srp.handle_of(&s.peers, p) and s.now.us < s.backfill.giver_until_us

cdef inline uint32_t summarize(State *s, const srp.Peer *p, const srp.Prefix *prefix,
                               uint8_t (*bucket)[20], uint8_t *digest) noexcept nogil:
    """Computes our summary for a peer. Returns the mask of the buckets that are not empty."""
    cdef uint32_t work = 0
    if takes_all_from(s, p):
        srp.memset(digest, 0, 20)
        return 0
    return srp.store_summary(&s.cache, prefix, bucket, digest, &work)

cdef inline bint send_summary(State *s, srp.Peer *p, const srp.Prefix *prefix) noexcept nogil:
    """Sends our summary for a prefix. The peer answers with packets that we lack."""
    cdef uint8_t bucket[16][20]
    cdef uint8_t digest[20]
    cdef uint8_t since[20]
    cdef uint32_t mask, at
    cdef output.Writer w
    if not rate.take(s, &p.summaries, &s.limits.sync_summaries_per_minute, 1, rate.ALL):
        state.drop(s, counters.DROP_SYNC_SUMMARIES)
        return False
    if not allow_hashing(s, p, srp.store_summary_work(&s.cache, prefix)):
        return False
    w.data = output.reserve(s)
    if w.data == NULL:
        return False
    mask = summarize(s, p, prefix, bucket, digest)
    output.start(&w, srp.SYNC)
    output.set_field(&w, srp.USR4, since, srp.write_decimal(s.now.wall_ms - SINCE_MS, since))
    at = srp.message_offset(&w.draft)
    output.set_field(&w, srp.MESSAGE, w.data + at,
                     srp.write_summary(prefix, digest, mask, <const uint8_t (*)[20]>bucket,
                                       w.data + at))
    w.size = srp.encode(&w.draft, w.data, srp.DATAGRAM_MAX)
    if w.size == 0 or not output.send_with_cookie(s, p, w.data, w.size, output.BULK):
        return False
    s.counter[counters.SYNC_SUMMARIES] += 1
    return True

# --- ranges of ids ---

cdef inline bint covers(const Range *r, const uint8_t *id) noexcept nogil:
    cdef uint32_t i, digit
    for i in range(r.prefix.len + <uint32_t>1):
        digit = (id[i // 2] & 15) if i & 1 else (id[i // 2] >> 4)
        if i == r.prefix.len:
            return (r.digits >> digit) & 1
        if digit != r.prefix.digit[i]:
            return False
    return False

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

cdef inline void end_job(State *s, SyncJob *job) noexcept nogil:
    cdef srp.Peer *p = srp.peer_of(&s.peers, job.peer)
    if p != NULL:
        p.sync_job = 0
    job.peer = 0
    s.sync.active -= 1

cdef inline bint gives_way(State *s, const SyncJob *job, const SyncJob *next_job,
                           const srp.Peer *newcomer) noexcept nogil:
    """Whether a job may end for a newcomer.

    It may if its peer already has the packets of its clusters, or has to wait for its limit. It
    also may if the next job is of the same /24, and the newcomer is of another one.
    """
    cdef srp.Peer *p = srp.peer_of(&s.peers, job.peer)
    cdef srp.Peer *other = srp.peer_of(&s.peers, next_job.peer)
    cdef uint32_t network
    if p == NULL or (not job.offers and job.compare.digits == 0
                     and (job.members_sent == job.ranges or job.next_us - s.now.us > GATHER_US)):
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
    for i in range(s.sync.capacity if s.sync.active < s.sync.capacity else 0):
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

cdef inline void offer(State *s, srp.Peer *p) noexcept nogil:
    """Lets a job send our summary to a peer that connects.

    The time between two offers doubles, because some caches always differ: each peer keeps packets
    of other clusters.
    """
    cdef SyncJob *job
    if s.now.us < p.next_sync_us or (p.flags & srp.PEER_METERED and p.members == srp.NONE):
        return
    job = job_of(s, p)
    if job == NULL:
        return
    job.offers = True
    p.next_sync_us = s.now.us + (<int64_t>OFFER_US << max(p.sync_pauses - 1, 0))
    if p.sync_pauses < OFFER_PAUSES:
        p.sync_pauses += 1
    s.counter[counters.SYNCS_STARTED] += 1

cdef inline void begin_members(State *s, SyncJob *job, const srp.Peer *p) noexcept nogil:
    """Starts a walk through the packets of the peer's clusters, for all ranges without one."""
    cdef uint32_t m = p.members, found = 0
    cdef srp.Cluster *c
    job.members_covered = job.ranges
    job.cluster = 0
    job.last.entry = srp.NONE
    while m != srp.NONE:  # the newest first
        c = &s.peers.cluster[s.peers.member[m].cluster]
        if c.oldest != srp.NONE:
            job.cluster_key[found % state.JOB_CLUSTERS] = c.key
            found += 1
        m = s.peers.member[m].peer_next
    job.clusters = min(found, <uint32_t>state.JOB_CLUSTERS)
    if job.clusters == 0:
        job.members_sent = job.ranges

cdef inline bint is_of_members(const SyncJob *job, uint64_t cluster) noexcept nogil:
    """Whether serve_members() sends the packets of this cluster."""
    cdef uint32_t i
    for i in range(job.clusters):
        if job.cluster_key[i] == cluster:
            return True
    return False

cdef inline void send_members_first(State *s, srp.Peer *p, uint64_t cluster) noexcept nogil:
    """Adds a cluster that a peer has just joined to the clusters whose packets are sent first.

    The job continues otherwise, because the join may be forged.
    """
    cdef SyncJob *job
    if p.sync_job == 0:
        return
    job = &s.sync.job[p.sync_job - 1]
    if job.clusters == state.JOB_CLUSTERS or is_of_members(job, cluster):
        return
    if job.members_sent == job.ranges:
        job.members_sent = 0
        job.members_covered = job.ranges
        job.cluster = job.clusters
        job.last.entry = srp.NONE
    job.cluster_key[job.clusters] = cluster
    job.clusters += 1
    job.next_us = s.now.us

cdef inline uint16_t waiting_digits(const SyncJob *job, const srp.Prefix *prefix) noexcept nogil:
    """The digits after a prefix whose packets the job still has to send."""
    cdef uint32_t i
    cdef uint16_t digits = 0
    for i in range(job.ranges):
        if job.lacks[i].prefix.len == prefix.len \
                and srp.memcmp(job.lacks[i].prefix.digit, prefix.digit, prefix.len) == 0:
            digits |= job.lacks[i].digits
    return digits

cdef inline void add_lacking(State *s, srp.Peer *p, const srp.Prefix *prefix,
                             uint16_t digits) noexcept nogil:
    """Lets the peer's job send the packets whose packetId continues a prefix with these digits."""
    cdef SyncJob *job = job_of(s, p)
    if job == NULL:
        return
    digits &= ~waiting_digits(job, prefix)
    if digits == 0:
        return
    if job.ranges == state.JOB_RANGES:
        state.drop(s, counters.DROP_SYNC_JOBS)
        return
    job.lacks[job.ranges].prefix = prefix[0]
    job.lacks[job.ranges].digits = digits
    job.ranges += 1
    if job.members_covered == job.members_sent:
        begin_members(s, job, p)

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

cdef inline bint send_entry(State *s, srp.Peer *p, uint32_t entry) noexcept nogil:
    """Sends one packet. Returns False if there is no room or a limit is used up."""
    cdef uint32_t share = output.STORED, size
    cdef uint8_t *at
    if p.flags & srp.PEER_INDEXED:
        if not allow_refill(s, p):
            return False
    elif not srp.is_member(&s.peers, p, s.cache.entry[entry].cluster):
        if p.flags & srp.PEER_METERED:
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

cdef inline bint is_wanted(const SyncJob *job, const uint8_t *id) noexcept nogil:
    """Whether the present walk through the peer's clusters sends this packet."""
    cdef uint32_t i
    for i in range(job.members_sent, job.members_covered):
        if covers(&job.lacks[i], id):
            return True
    return False

cdef inline uint32_t serve_members(State *s, SyncJob *job, srp.Peer *p,
                                   uint32_t packets) noexcept nogil:
    """Sends packets of the peer's own clusters.

    Returns the number of packets that may still be sent in this step, or 0 if the job has to wait.
    """
    cdef uint32_t entry, _
    for _ in range(WALK):
        if packets == 0 or job.members_sent == job.ranges:
            return packets
        if job.cluster == job.clusters:
            job.members_sent = job.members_covered
            begin_members(s, job, p)  # for ranges that were added meanwhile
            continue
        entry = publish.next_of_cluster(s, job.cluster_key[job.cluster], &job.last)
        if entry == srp.NONE:
            job.cluster += 1
            job.last.entry = srp.NONE
            continue
        if is_wanted(job, s.cache.entry[entry].id):
            if not send_entry(s, p, entry):
                job.next_us = s.now.us + NO_SHARE_US
                return 0
            packets -= 1
        publish.step_to(s, entry, &job.last)
    return 0

cdef inline void serve_others(State *s, SyncJob *job, srp.Peer *p, uint32_t packets) noexcept nogil:
    """Sends packets of other clusters, range by range, in the order of packetIds."""
    cdef uint32_t entry, cluster, _
    cdef srp.Prefix bucket
    for _ in range(WALK):
        if packets == 0 or job.ranges == 0:
            return
        if not first_bucket(&job.lacks[0], &bucket):
            job.ranges -= 1
            job.members_sent = job.members_covered = job.ranges
            job.lacks[0] = job.lacks[job.ranges]
            continue
        entry = srp.store_after(&s.cache, &bucket, job.last_id if job.started else NULL,
                                job.last_content)
        if entry == srp.NONE:
            job.lacks[0].digits &= ~(<uint16_t>1 << bucket.digit[bucket.len - 1])
            job.started = False
            continue
        cluster = s.cache.entry[entry].cluster
        if srp.store_holds(&s.cache, entry) \
                and (cluster == srp.NONE
                     or not is_of_members(job, s.peers.cluster[cluster].key)):
            if not send_entry(s, p, entry):
                job.next_us = s.now.us + NO_SHARE_US
                return
            packets -= 1
        job.started = True
        srp.copy_id(job.last_id, s.cache.entry[entry].id)
        job.last_content = s.cache.entry[entry].content

# --- working on jobs ---

cdef inline bint wait_for_another(State *s, srp.Peer *p) noexcept nogil:
    """Has a peer wait while another one sends us its packets. Returns False if none does.

    A new peer connects to about twenty others within a second. If it asked all of them, it would
    get each packet twenty times.
    """
    cdef uint32_t handle = srp.handle_of(&s.peers, p)
    if s.subscriptions.count == 0 or s.now.us >= s.backfill.until_us \
            or s.backfill.source == handle \
            or srp.peer_of(&s.peers, s.backfill.source) == NULL or takes_all_from(s, p):
        return False
    s.backfill.next = handle
    state.wake(s, state.TAKE_UP_OFFER, s.backfill.until_us)
    return True

cdef inline void compare_below(State *s, srp.Peer *p, const srp.Prefix *bucket) noexcept nogil:
    """Sends our summary of a bucket in which two caches differ.

    After a start, the first peer that gets one has some time to send its packets before we ask
    others. It gets this time only once, or it could keep us from asking others.
    """
    if send_summary(s, p, bucket) and s.subscriptions.count != 0 and s.backfill.source == 0:
        s.backfill.source = srp.handle_of(&s.peers, p)
        s.backfill.until_us = s.now.us + 3 * state.SECOND_US // 2

cdef inline void serve_summaries(State *s, SyncJob *job, srp.Peer *p) noexcept nogil:
    """Sends the summaries of a job, as many as this step has time for."""
    cdef srp.Prefix bucket
    if job.offers:
        # If new packets keep coming, the summary is never up to date. The offer is sent anyway: the
        # summaries with longer prefixes that follow are exact.
        if is_stale(s) and s.cache.count < SMALL and s.now.us - job.since_us < FRESH_WITHIN_US:
            s.sync.refresh_us = 0
            state.wake(s, state.REFRESH_SUMMARY, s.now.us)
            return
        bucket.len = 0
        if not wait_for_another(s, p):
            send_summary(s, p, &bucket)
        job.offers = False
    while first_bucket(&job.compare, &bucket) and allow_in_step(s, &bucket):
        compare_below(s, p, &bucket)
        job.compare.digits &= ~(<uint16_t>1 << bucket.digit[bucket.len - 1])

cdef inline void serve(State *s, SyncJob *job, srp.Peer *p) noexcept nogil:
    """Does one step of a job."""
    cdef uint32_t left
    job.next_us = s.now.us + STEP_US
    serve_summaries(s, job, p)
    left = serve_members(s, job, p, STEP_PACKETS)
    if left != 0:
        serve_others(s, job, p, left)
    if not job.offers and job.compare.digits == 0 and job.ranges == 0:
        end_job(s, job)

cdef inline int64_t work_on_jobs(State *s) noexcept nogil:
    cdef uint32_t i, seen = 0, active = s.sync.active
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
    return s.now.us + (STEP_US if s.sync.active != 0 else state.MINUTE_US)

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
    cdef srp.Span id = packet.frame.field[srp.PACKET_ID], m = packet.frame.field[srp.MESSAGE]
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
    if not allow_hashing(s, packet.sender, srp.store_summary_work(&s.cache, &theirs.prefix)):
        return False
    if theirs.prefix.len == 0 and is_stale(s) and s.cache.count < SMALL \
            and allow_hashing(s, packet.sender, s.cache.count):
        while not srp.store_refresh(&s.cache, REFRESH_IDS):
            pass
    return True

cdef inline bint send_bucket(State *s, srp.Peer *p, const srp.Prefix *bucket) noexcept nogil:
    """Sends all packets of a small bucket. Returns False if a job has to send the rest."""
    cdef uint32_t entry = srp.store_after(&s.cache, bucket, NULL, 0)
    if srp.store_below(&s.cache, bucket) > AT_ONCE:
        return False
    while entry != srp.NONE:
        if srp.store_holds(&s.cache, entry) and not send_entry(s, p, entry):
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
    cdef uint16_t lacking = 0
    cdef srp.Prefix bucket
    cdef SyncJob *job
    cdef uint32_t i
    if not validation.require_cookie(s, packet) or not read_summary(s, packet, &theirs):
        return
    ours.mask = summarize(s, packet.sender, &theirs.prefix, ours.bucket, ours.hash)
    if srp.memcmp(ours.hash, theirs.hash, 20) == 0 or theirs.prefix.len >= 64 \
            or (theirs.prefix.len == 0 and wait_for_another(s, packet.sender)):
        return
    later.prefix = bucket = theirs.prefix
    later.digits = 0
    bucket.len += 1
    for i in range(16):
        bucket.digit[theirs.prefix.len] = <uint8_t>i
        if not (theirs.mask >> i) & 1:
            if (ours.mask >> i) & 1 and not send_bucket(s, packet.sender, &bucket):
                lacking |= <uint16_t>1 << i
        elif not (ours.mask >> i) & 1 or srp.memcmp(ours.bucket[i], theirs.bucket[i], 20) != 0:
            if allow_in_step(s, &bucket):
                compare_below(s, packet.sender, &bucket)
            else:
                later.digits |= <uint16_t>1 << i
    if lacking != 0:
        add_lacking(s, packet.sender, &theirs.prefix, lacking)
    if later.digits != 0:
        job = job_of(s, packet.sender)
        if job != NULL and job.compare.digits == 0:
            job.compare = later

# --- backfill ---
# Each cache holds the newest packets, and older ones whose packetId is near to its owner's peerId.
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
    cdef uint32_t n = s.peers.live_count + s.peers.indexed_count, _, at, far, best_far = 16
    cdef srp.Peer *p
    cdef srp.Peer *best = NULL
    cdef uint16_t ours
    srp.memcpy(&ours, s.cache.top, 2)
    for _ in range(SAMPLE if n != 0 else 0):
        at = state.draw_below(s, n)
        p = &s.peers.peer[s.peers.live[at] if at < s.peers.live_count
                          else s.peers.indexed[at - s.peers.live_count]]
        far = (p.id[0] >> 4) ^ digit
        if far < best_far and p.summary != ours and p.summary != 0 \
                and validation.is_validated(s, p) \
                and not validation.is_silent(s, p):
            best = p
            best_far = far
    return best

cdef inline void begin_rounds(State *s) noexcept nogil:
    """Starts a round soon, because we may have missed packets."""
    s.backfill.pause_us = PAUSE_US
    s.backfill.digit = s.backfill.came = s.backfill.source = 0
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
        if p != NULL and send_summary(s, p, &prefix):
            s.backfill.asked[digit].peer = srp.handle_of(&s.peers, p)
            s.backfill.asked[digit].at_us = s.now.us
    s.backfill.digit += 1
    if s.backfill.digit < 16:
        return s.now.us + DIGIT_US
    s.counter[counters.SYNC_ROUNDS] += 1
    s.backfill.pause_us = PAUSE_US if s.backfill.came >= MUCH else min(2 * s.backfill.pause_us,
                                                                       <int64_t>PAUSE_MAX_US)
    s.backfill.digit = s.backfill.came = 0
    return s.now.us + s.backfill.pause_us
