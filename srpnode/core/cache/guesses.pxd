"""Guesses when a node that only compares summaries has sent us its cache."""
from srpnode.core cimport dedup, srp
from srpnode.core.cache cimport jobs, summary, sync
from srpnode.core.control cimport events
from srpnode.core.state cimport State

cdef enum:
    END_COPIES_MS = 500         # an end within this time of another is its copy

cdef inline void note_synced(State *s, srp.Peer *p) noexcept nogil:
    if p.flags & srp.PEER_INDEXED and not p.is_synced:
        p.is_synced = True
        events.log(s, events.CACHE_SYNCED, 0, p.endpoint, p.id)

cdef inline void note_equal(State *s, srp.Peer *p) noexcept nogil:
    """A ping has the hash of our cache. It may be stale, so a current node has to confirm it."""
    p.sync_pauses = 0
    if not sync.is_current_node(p):
        note_synced(s, p)
    elif not p.is_synced and not s.is_client:
        sync.offer(s, p)

cdef inline void on_end(State *s, srp.Peer *p) noexcept nogil:
    """Another node has sent what a comparison showed.

    That comparison may have covered only one digit, and packets may have been lost. Unless the
    hashes agree, we therefore compare the whole caches again, and wait for that end. A node that is
    still sending does not, because it would send its remaining packets twice.
    """
    cdef bint is_sending = p.sync_job != 0 and jobs.has_packets_left(&s.sync.job[p.sync_job - 1])
    if p.is_synced or not p.flags & srp.PEER_INDEXED \
            or not dedup.remember(s, &s.dedup.others, srp.hash(&s.key, p.id, 32), END_COPIES_MS):
        return
    if summary.is_same_at(s, p) or is_sending or p.is_rechecked:
        note_synced(s, p)
        return
    p.is_rechecked = True
    p.next_sync_us = 0
    sync.offer(s, p)
