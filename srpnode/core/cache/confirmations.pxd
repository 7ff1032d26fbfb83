"""Decides when the outbox of socket-relay.js may drop a packet: once it is in the cache's file.

The outbox asks with a summary that covers only this packet (web/socket/outbox.js). Our response

    lacks the packet    if the cache does not know it. The outbox then sends it.
    is withheld         until the daemon has saved it. The outbox asks again.
    has the packet      from then on, also after its expiry or eviction.

The node confirms from memory if it keeps no file, if it cannot write, and after WAIT_S.
"""
from libc.stdint cimport int32_t, uint32_t

from srpnode.core cimport srp
from srpnode.core.state cimport State

cdef enum:
    QUESTION_DIGITS = 12        # of the packet ID
    WAIT_S = 20                 # for a stalled disk; an outbox gives up after a minute

cdef inline uint32_t find_asked(const State *s, const srp.Prefix *prefix) noexcept nogil:
    """The entry that an outbox asks about. NONE for an unknown packet, or another summary."""
    if prefix.len < QUESTION_DIGITS:
        return srp.NONE
    return srp.store_after(&s.cache, prefix, NULL, 0)

cdef inline bint is_withheld(const State *s, uint32_t entry) noexcept nogil:
    if entry == srp.NONE or not s.file.is_written or not srp.store_holds(&s.cache, entry):
        return False
    return <int32_t>(s.cache.entry[entry].serial - s.file.unsaved_serial) >= 0 \
        and s.now.s - s.cache.entry[entry].arrived_s < WAIT_S
