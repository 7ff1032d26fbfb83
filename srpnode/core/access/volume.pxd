"""Counts the traffic that the monthly quota leaves out (daemon/state/volume.py).

Otherwise someone whom the node refuses could exhaust the quota, and so shut out its users.
"""
from libc.stdint cimport uint32_t

from srpnode.core cimport counters, srp
from srpnode.core.state cimport Packet, State

cdef enum:
    HEADER_BYTES = 28           # IPv4 and UDP

cdef inline void exempt(State *s, uint32_t size) noexcept nogil:
    s.counter[counters.EXEMPT_BYTES] += size + HEADER_BYTES

cdef inline bint is_outsider(const State *s, const srp.Peer *p) noexcept nogil:
    """Whether a source has neither a token nor an allowed cluster, on a node that asks for one.

    p: its record if it is validated, else NULL
    """
    if p == NULL:
        return s.access.checks_tokens or s.rules.clusters_allow
    return s.rules.clusters_allow and p.issuer == 0 and p.members == srp.NONE \
        and not p.flags & srp.PEER_INDEXED

cdef inline void exempt_outsider(State *s, const srp.Peer *p, uint32_t size) noexcept nogil:
    if is_outsider(s, p):
        exempt(s, size)

cdef inline void exempt_sibling(State *s, const Packet *packet) noexcept nogil:
    """A datagram between two identities of this machine was counted by both."""
    if packet.sender.flags & srp.PEER_INDEXED \
            and (packet.sender.is_sibling
                 or packet.source.addr in (packet.source.local, s.me.address)):
        s.counter[counters.SIBLING_DATAGRAMS] += 1
        s.counter[counters.SIBLING_BYTES] += packet.size
        exempt(s, packet.size)
        exempt(s, packet.size)
