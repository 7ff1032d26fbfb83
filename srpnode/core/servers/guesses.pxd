"""Guesses when a node that only compares summaries has sent us its cache.

A node is synced when it has reported the end of a comparison (sync.finish), as a server does that
has not listed us, or when the ping of a reference peer has the hash of our cache.
"""
from libc.stdint cimport uint64_t

from srpnode.core cimport counters, dedup, srp
from srpnode.core.cache cimport jobs, summary, sync
from srpnode.core.control cimport events
from srpnode.core.servers cimport links
from srpnode.core.state cimport Link, State

cdef enum:
    END_COPIES_MS = 500         # an end within this time of another is its copy
    PATIENCE_US = 15000000      # besides one keep-alive, which repeats a lost start
    PROGRESS_PACKETS = 500      # a comparison brings several hundred a second

cdef inline bint is_needed_for(const State *s, const srp.Peer *p) noexcept nogil:
    cdef const Link *link
    if not p.flags & srp.PEER_INDEXED or p.is_synced:
        return False
    link = links.find(s, p)
    return link == NULL or not link.supplies

cdef inline bint watch_arrivals(State *s) noexcept nogil:
    """Returns whether few packets have arrived for a while. All links share one timer."""
    cdef uint64_t inserted = s.counter[counters.CACHE_INSERTED]
    cdef bint is_timer_running = s.refill.quiet_us != 0
    if is_timer_running and s.now.us >= s.refill.quiet_us:
        return True
    if not is_timer_running or inserted >= s.refill.inserted + PROGRESS_PACKETS:
        s.refill.inserted = inserted
        s.refill.quiet_us = s.now.us + s.keep_alive_us + PATIENCE_US
    return False

cdef inline void note_synced(State *s, srp.Peer *p) noexcept nogil:
    p.is_synced = True
    events.log(s, events.CACHE_SYNCED, 0, p.endpoint, p.id)

cdef inline void note_equal(State *s, srp.Peer *p) noexcept nogil:
    """A ping has the hash of our cache. It may be stale, so a current node has to confirm it."""
    p.sync_pauses = 0
    if not is_needed_for(s, p):
        return
    if not sync.is_current_node(p):
        note_synced(s, p)
    elif not s.is_client:
        sync.offer(s, p)

cdef inline void on_end(State *s, srp.Peer *p) noexcept nogil:
    """Another node has sent what a comparison showed.

    That comparison may have covered only one digit, and packets may have been lost. Unless the
    hashes agree, we therefore compare the whole caches again, and wait for that end. A node that is
    still sending does not, because it would send its remaining packets twice.
    """
    cdef bint is_sending = p.sync_job != 0 and jobs.has_packets_left(&s.sync.job[p.sync_job - 1])
    if not is_needed_for(s, p) \
            or not dedup.remember(s, &s.dedup.others, srp.hash(&s.key, p.id, 32), END_COPIES_MS):
        return
    if summary.is_same_at(s, p) or is_sending or p.is_rechecked:
        note_synced(s, p)
        return
    p.is_rechecked = True
    p.next_sync_us = 0
    sync.offer(s, p)
