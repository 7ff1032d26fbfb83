"""Finds the operator's rule for a cluster, in an index with open addressing.

A rule names a whole cluster ID, or only its first bytes. Such a short rule also matches a room,
because the list of peers shows both kinds of IDs alike. The first matching rule decides.
"""
from libc.stdint cimport uint8_t, uint16_t, uint32_t

from srpnode.core cimport srp, state
from srpnode.core.state cimport Rules

cdef enum:
    SHORT_ID_BYTES = 8
    NO_RULE = 0xffff            # in a free cell; it sorts after all rules

cdef inline uint32_t cell_of(const Rules *rules, const uint8_t *id, uint32_t size) noexcept nogil:
    """The cell of the rule with this ID and size, or the free cell where it belongs."""
    cdef uint32_t cell = srp.hash_listed_id(id, size, state.RULE_CELL_BITS)
    cdef uint32_t i = rules.index[cell]
    while i != NO_RULE:
        if rules.cluster_is_short[i] == (size == SHORT_ID_BYTES) \
                and srp.memcmp(rules.cluster[i], id, size) == 0:
            break
        cell = (cell + 1) % state.RULE_CELLS
        i = rules.index[cell]
    return cell

cdef inline void write_index(Rules *rules) noexcept nogil:
    cdef uint32_t i, size
    srp.memset(rules.index, 0xff, sizeof(rules.index))
    for i in reversed(range(rules.clusters)):
        size = SHORT_ID_BYTES if rules.cluster_is_short[i] else 32
        rules.index[cell_of(rules, rules.cluster[i], size)] = <uint16_t>i
        rules.short_rules += rules.cluster_is_short[i]

cdef inline uint32_t find(const Rules *rules, const uint8_t *cluster,
                          const uint8_t *room) noexcept nogil:
    """The position of the deciding rule, or NO_RULE. The IDs have 32 bytes; room may be NULL."""
    cdef uint16_t first = NO_RULE
    if rules.clusters > rules.short_rules:
        first = rules.index[cell_of(rules, cluster, 32)]
    if rules.short_rules == 0:
        return first
    first = min(first, rules.index[cell_of(rules, cluster, SHORT_ID_BYTES)])
    if room != NULL:
        first = min(first, rules.index[cell_of(rules, room, SHORT_ID_BYTES)])
    return first
