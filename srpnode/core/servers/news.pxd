"""Follows the cache of a sibling, or of a linked identity after its refill.

However long a link was cut, we get each packet that the source still holds, with its true age.
A reading of the news (fetch.pxd) begins at the cursor where the last complete reading ended. So

* every packet that the source had at Link.read_us has been offered to our cache, and
* only a complete reading changes Link.cursor and Link.read_us. The next one repeats any other.

Identities that follow each other compare no summaries (links.holds_summaries).
"""
from libc.stdint cimport int64_t

from srpnode.core cimport state
from srpnode.core.access cimport verdicts
from srpnode.core.contact cimport validation
from srpnode.core.servers cimport links
from srpnode.core.state cimport Link, Packet, State

cdef enum:
    EVERY_US = 15000000
    UNLISTED_US = 120000000     # a server that still lists us has validated us again by then

cdef inline void note_pong(State *s, Link *link, const Packet *pong) noexcept nogil:
    """We follow a source that lists its news, until it has removed us from its [[peer]]."""
    if verdicts.mark_of(pong) & verdicts.MARK_LISTED:
        link.unlisted_us = 0
    elif link.unlisted_us == 0:
        link.unlisted_us = s.now.us
    link.is_followed = verdicts.features_of(pong) & verdicts.LISTS_NEWS != 0 \
        and (link.unlisted_us == 0 or s.now.us - link.unlisted_us < UNLISTED_US)
    if links.has_news(link):
        state.wake(s, state.REFILL, max(link.due_us, s.now.us))

cdef inline void review_silence(State *s, Link *link) noexcept nogil:
    """A source cannot validate us during a cut, so its time for that begins anew."""
    if link.is_followed and not validation.is_responsive(s, links.peer_of(s, link)):
        link.unlisted_us = 0

cdef inline void note_complete(State *s, Link *link) noexcept nogil:
    """A reading has reached the end, and has skipped no packet."""
    link.cursor = s.refill.fetch.cursor
    link.read_us = s.refill.fetch.began_us
    link.is_lossy = False
    link.due_us = s.now.us + <int64_t>EVERY_US
